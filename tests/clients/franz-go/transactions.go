package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	abortEvery   = 5
	maxTransfers = 500
)

// runTransactionCommands implements --transactions: it runs each command from stdin and prints its result.
func runTransactionCommands(bootstrap, id string) error {
	producer, err := kgo.NewClient(seeds(bootstrap), kgo.TransactionalID(id))
	if err != nil {
		return err
	}
	defer producer.Close()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		if result, err := runTransactionCommand(bootstrap, producer, strings.Fields(lines.Text())); err != nil {
			fmt.Println("error", err)
		} else {
			fmt.Println("done", result)
		}
	}
	return lines.Err()
}

func runTransactionCommand(bootstrap string, producer *kgo.Client, words []string) (string, error) {
	ctx, cancel := withTimeout()
	defer cancel()
	switch words[0] {
	case "init":
		_, _, err := producer.ProducerID(ctx)
		return "", err
	case "begin":
		return "", producer.BeginTransaction()
	case "send":
		record := &kgo.Record{Topic: words[1], Value: []byte(words[2])}
		return "", producer.ProduceSync(ctx, record).FirstErr()
	case "commit":
		return "", producer.EndTransaction(ctx, kgo.TryCommit)
	case "abort":
		return "", producer.EndTransaction(ctx, kgo.TryAbort)
	case "read":
		return readUntil(ctx, bootstrap, words[1], words[2], words[3])
	}
	return "", fmt.Errorf("unknown command %s", words[0])
}

func readUntil(ctx context.Context, bootstrap, topic, isolation, last string) (string, error) {
	level := kgo.ReadUncommitted()
	if isolation == "read_committed" {
		level = kgo.ReadCommitted()
	}
	consumer, err := kgo.NewClient(seeds(bootstrap), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(level))
	if err != nil {
		return "", err
	}
	defer consumer.Close()
	var values []string
	for !slices.Contains(values, last) {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return "", err
		}
		fetches.EachRecord(func(record *kgo.Record) { values = append(values, string(record.Value)) })
	}
	return strings.Join(values, " "), nil
}

// runTeller implements --teller: it books transfers until the process is killed or a call fails.
func runTeller(bootstrap, id, ledger string) error {
	session, err := kgo.NewGroupTransactSession(seeds(bootstrap), kgo.AlwaysRetryEOF(), kgo.TransactionalID(id),
		kgo.ConsumerGroup(id), kgo.InstanceID(id), kgo.ConsumeTopics(id), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return err
	}
	ctx := context.Background()
	// This aborts the transaction of the previous process, whose pending offsets would block the consumer.
	if _, _, err := session.Client().ProducerID(ctx); err != nil {
		return err
	}
	for count := 0; ; count++ {
		fetches := session.PollRecords(ctx, maxTransfers)
		if err := fetches.Err(); err != nil {
			return err
		}
		if err := session.Begin(); err != nil {
			return err
		}
		var entries []*kgo.Record
		for _, transfer := range fetches.Records() {
			words := strings.Fields(string(transfer.Value))
			for _, topic := range []string{ledger, id + "-journal"} {
				entries = append(entries,
					&kgo.Record{Topic: topic, Key: []byte(words[1]), Value: []byte(words[0] + " -" + words[3])},
					&kgo.Record{Topic: topic, Key: []byte(words[2]), Value: []byte(words[0] + " " + words[3])})
			}
		}
		if err := session.ProduceSync(ctx, entries...).FirstErr(); err != nil {
			return err
		}
		// After an abort, the session returns to the committed offsets.
		if _, err := session.End(ctx, count%abortEvery != 0); err != nil {
			return err
		}
	}
}
