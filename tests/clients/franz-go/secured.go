package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/url"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const saslHandshakeKey = 17

// A secured client gives up at the first connection or request that fails, which it would try again by itself.
type secured struct {
	*kgo.Client
	ctx  context.Context
	fail context.CancelCauseFunc
	// again is the number of logins less that of connections.
	again atomic.Int64
}

func (s *secured) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	s.again.Add(-1)
	if err != nil {
		s.fail(err)
	}
}

func (s *secured) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e2e kgo.BrokerE2E) {
	if key == saslHandshakeKey {
		s.again.Add(1)
	}
	if err := e2e.Err(); err != nil {
		s.fail(err)
	}
}

// obey does the orders of --secured: see the README.
func obey(authority string) {
	loads := map[string]*secured{}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if answer, err := carryOut(lines.Text(), authority, loads); err != nil {
			fmt.Printf("error %q\n", err)
		} else {
			fmt.Println("done", answer)
		}
	}
}

func carryOut(line, authority string, loads map[string]*secured) (string, error) {
	order, err := url.ParseQuery(line)
	if err != nil {
		return "", err
	}
	s := loads[order.Get("topic")]
	if s == nil {
		if s, err = newSecured(order, authority); err != nil {
			return "", err
		}
	}
	switch order.Get("action") {
	case "produce":
		defer s.Close()
		return "", s.write(order, 1)
	case "consume":
		defer s.Close()
		return s.read(1)
	}
	loads[order.Get("topic")] = s
	count, err := strconv.Atoi(order.Get("count"))
	if err == nil {
		err = s.write(order, count)
	}
	if err == nil {
		_, err = s.read(count)
	}
	return fmt.Sprint(max(0, s.again.Load()), 0), err
}

func newSecured(order url.Values, authority string) (*secured, error) {
	trusted, err := os.ReadFile(authority)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(trusted)
	s := &secured{}
	s.ctx, s.fail = context.WithCancelCause(context.Background())
	options := []kgo.Opt{seeds(order.Get("bootstrap")), kgo.DialTLSConfig(config), kgo.WithHooks(s)}
	if file := order.Get("certificate"); file != "" {
		own, err := tls.LoadX509KeyPair(file, file)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{own}
	} else {
		options = append(options, kgo.SASL(mechanismOf(order)))
	}
	if order.Get("action") != "produce" {
		options = append(options, kgo.ConsumerGroup(order.Get("group")), kgo.ConsumeTopics(order.Get("topic")))
	}
	s.Client, err = kgo.NewClient(options...)
	return s, err
}

func mechanismOf(order url.Values) sasl.Mechanism {
	login := scram.Auth{User: order.Get("user"), Pass: order.Get("password"), IsToken: order.Has("tokenauth")}
	return map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: login.User, Pass: login.Pass}.AsMechanism(),
		"SCRAM-SHA-256": login.AsSha256Mechanism(),
		"SCRAM-SHA-512": login.AsSha512Mechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: order.Get("jwt")}.AsMechanism(),
	}[order.Get("mechanism")]
}

func (s *secured) write(order url.Values, count int) error {
	answers := make(chan error, count)
	for key := range count {
		record := kgo.KeyStringRecord(strconv.Itoa(key), order.Get("value"))
		record.Topic = order.Get("topic")
		s.Produce(context.Background(), record, func(_ *kgo.Record, err error) { answers <- err })
	}
	for range count {
		select {
		case <-s.ctx.Done():
			return context.Cause(s.ctx)
		case err := <-answers:
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// read gives the value of the last of so many records, which are committed.
func (s *secured) read(count int) (string, error) {
	var records []*kgo.Record
	for len(records) < count {
		fetches := s.PollFetches(s.ctx)
		if err := cmp.Or(context.Cause(s.ctx), fetches.Err()); err != nil {
			return "", err
		}
		records = append(records, fetches.Records()...)
	}
	return string(records[count-1].Value), s.CommitUncommittedOffsets(s.ctx)
}
