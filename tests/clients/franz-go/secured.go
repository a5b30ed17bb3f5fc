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

// A secured client cancels its context at the first failed connection or request, which franz-go would otherwise retry.
type secured struct {
	*kgo.Client
	ctx  context.Context
	fail context.CancelCauseFunc
	// reauthentications is the number of SASL handshakes minus the number of connections.
	reauthentications atomic.Int64
}

func (s *secured) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	s.reauthentications.Add(-1)
	if err != nil {
		s.fail(err)
	}
}

func (s *secured) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e2e kgo.BrokerE2E) {
	if key == saslHandshakeKey {
		s.reauthentications.Add(1)
	}
	if err := e2e.Err(); err != nil {
		s.fail(err)
	}
}

// runCommands implements --secured: it runs each command from stdin and prints its result. See README.md.
func runCommands(caFile string) {
	loads := map[string]*secured{}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if result, err := execute(lines.Text(), caFile, loads); err != nil {
			fmt.Printf("error %q\n", err)
		} else {
			fmt.Println("done", result)
		}
	}
}

func execute(line, caFile string, loads map[string]*secured) (string, error) {
	command, err := url.ParseQuery(line)
	if err != nil {
		return "", err
	}
	s := loads[command.Get("topic")]
	if s == nil {
		if s, err = newSecured(command, caFile); err != nil {
			return "", err
		}
	}
	switch command.Get("action") {
	case "produce":
		defer s.Close()
		return "", s.write(command, 1)
	case "consume":
		defer s.Close()
		return s.read(1)
	}
	loads[command.Get("topic")] = s
	count, err := strconv.Atoi(command.Get("count"))
	if err == nil {
		err = s.write(command, count)
	}
	if err == nil {
		_, err = s.read(count)
	}
	return fmt.Sprint(max(0, s.reauthentications.Load()), 0), err
}

func newSecured(command url.Values, caFile string) (*secured, error) {
	trusted, err := os.ReadFile(caFile)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(trusted)
	s := &secured{}
	s.ctx, s.fail = context.WithCancelCause(context.Background())
	options := []kgo.Opt{seeds(command.Get("bootstrap")), kgo.DialTLSConfig(config), kgo.WithHooks(s)}
	if file := command.Get("certificate"); file != "" {
		certificate, err := tls.LoadX509KeyPair(file, file)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{certificate}
	} else {
		options = append(options, kgo.SASL(mechanismOf(command)))
	}
	if command.Get("action") != "produce" {
		options = append(options, kgo.ConsumerGroup(command.Get("group")), kgo.ConsumeTopics(command.Get("topic")))
	}
	s.Client, err = kgo.NewClient(options...)
	return s, err
}

func mechanismOf(command url.Values) sasl.Mechanism {
	auth := scram.Auth{User: command.Get("user"), Pass: command.Get("password"), IsToken: command.Has("tokenauth")}
	return map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: auth.User, Pass: auth.Pass}.AsMechanism(),
		"SCRAM-SHA-256": auth.AsSha256Mechanism(),
		"SCRAM-SHA-512": auth.AsSha512Mechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: command.Get("jwt")}.AsMechanism(),
	}[command.Get("mechanism")]
}

func (s *secured) write(command url.Values, count int) error {
	results := make(chan error, count)
	for key := range count {
		record := kgo.KeyStringRecord(strconv.Itoa(key), command.Get("value"))
		record.Topic = command.Get("topic")
		s.Produce(context.Background(), record, func(_ *kgo.Record, err error) { results <- err })
	}
	for range count {
		select {
		case <-s.ctx.Done():
			return context.Cause(s.ctx)
		case err := <-results:
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// read consumes count records, commits their offsets and returns the last value.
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
