package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const sendsPerClockRead = 100

// runLoads implements --load: it produces as fast as possible with default settings.
func runLoads(duration time.Duration) error {
	// franz-go compresses by default, so the values are random and do not repeat within a batch.
	values := make([]byte, 4<<20)
	rand.Read(values)
	input := bufio.NewScanner(os.Stdin)
	for input.Scan() {
		var bootstrap, topic string
		var size int
		if _, err := fmt.Sscan(input.Text(), &bootstrap, &topic, &size); err != nil {
			return err
		}
		producer, err := kgo.NewClient(seeds(bootstrap))
		if err != nil {
			return err
		}
		record := func(number int) *kgo.Record {
			start := number % (len(values) / size) * size
			return &kgo.Record{Topic: topic, Value: values[start : start+size]}
		}
		if err := producer.ProduceSync(context.Background(), record(0)).FirstErr(); err != nil {
			return err
		}
		fmt.Println("ready")
		input.Scan()
		if err := produceFor(producer, record, duration); err != nil {
			return err
		}
		producer.Close()
	}
	return input.Err()
}

func produceFor(producer *kgo.Client, record func(int) *kgo.Record, duration time.Duration) error {
	var acked atomic.Int64
	count := func(_ *kgo.Record, err error) {
		if err == nil {
			acked.Add(1)
		}
	}
	sent, start := 0, time.Now()
	for ; sent%sendsPerClockRead != 0 || time.Since(start) < duration; sent++ {
		producer.Produce(context.Background(), record(sent), count)
	}
	if err := producer.Flush(context.Background()); err != nil {
		return err
	}
	fmt.Printf("sent=%d acked=%d elapsed_us=%d\n", sent, acked.Load(), time.Since(start).Microseconds())
	return nil
}
