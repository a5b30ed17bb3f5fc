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

const longestLine = 4 << 20

// relay produces the records that come on the standard input, and prints what became of each.
func relay(bootstrap string, idempotent bool) error {
	// By itself the client takes a node that is killed before its first answer for one that wants TLS, and gives up.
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
	lines.Buffer(nil, longestLine)
	for lines.Scan() {
		words := strings.Split(lines.Text(), " ")
		record, err := relayed(words[1:])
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

func relayed(words []string) (*kgo.Record, error) {
	partition, badPartition := strconv.ParseInt(words[1], 10, 32)
	millis, badTime := strconv.ParseInt(words[2], 10, 64)
	wrong := errors.Join(badPartition, badTime)
	decoded := func(word string) []byte {
		if word == "-" {
			return nil
		}
		bytes, err := hex.DecodeString(word)
		wrong = errors.Join(wrong, err)
		return bytes
	}
	record := &kgo.Record{Topic: words[0], Partition: int32(partition), Timestamp: time.UnixMilli(millis),
		Key: decoded(words[3]), Value: decoded(words[4])}
	for at := 5; at < len(words); at += 2 {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: words[at], Value: decoded(words[at+1])})
	}
	return record, wrong
}
