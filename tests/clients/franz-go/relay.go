package main

import (
	"bufio"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const maxLineBytes = 4 << 20

// relay implements --relay: it produces the records read from stdin and prints each record's offset or error.
func relay(bootstrap string, idempotent bool) error {
	// Without AlwaysRetryEOF, franz-go assumes that a broker killed before its first response requires TLS, and does
	// not retry.
	options := []kgo.Opt{seeds(bootstrap), kgo.AlwaysRetryEOF(), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	if !idempotent {
		options = append(options, kgo.DisableIdempotentWrite())
	}
	producer, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	defer producer.Close()
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, maxLineBytes)
	for lines.Scan() {
		words := strings.Split(lines.Text(), " ")
		record, err := parseRecord(words[1:])
		if err != nil {
			return err
		}
		producer.Produce(context.Background(), record, func(stored *kgo.Record, err error) {
			if err != nil {
				fmt.Println(words[0], "failed", err)
			} else {
				fmt.Println(words[0], "at", stored.Offset)
			}
		})
	}
	return lines.Err()
}

func parseRecord(words []string) (*kgo.Record, error) {
	partition, badPartition := strconv.ParseInt(words[1], 10, 32)
	millis, badTime := strconv.ParseInt(words[2], 10, 64)
	parseErr := errors.Join(badPartition, badTime)
	decode := func(word string) []byte {
		if word == "-" {
			return nil
		}
		bytes, err := hex.DecodeString(word)
		parseErr = errors.Join(parseErr, err)
		return bytes
	}
	record := &kgo.Record{Topic: words[0], Partition: int32(partition), Timestamp: time.UnixMilli(millis),
		Key: decode(words[3]), Value: decode(words[4])}
	for at := 5; at < len(words); at += 2 {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: words[at], Value: decode(words[at+1])})
	}
	return record, parseErr
}
