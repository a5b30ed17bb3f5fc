package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// timeout limits one client call or one wait for a condition.
const timeout = 60 * time.Second

var errTooLarge = errors.New("the record was rejected as too large")

// A client wraps the franz-go calls that the checks use. Every call times out after a minute.
type client struct {
	bootstrap string
	admin     *kadm.Client
}

// A consumedItem is a consumed record and its offset.
type consumedItem struct {
	offset int64
	item   item
}

// seeds returns the seed broker option for a comma-separated list of addresses.
func seeds(bootstrap string) kgo.Opt {
	return kgo.SeedBrokers(strings.Split(bootstrap, ",")...)
}

func newClient(bootstrap string) (*client, error) {
	// franz-go serves metadata from its cache for MetadataMinAge, so a short age avoids stale topic listings.
	conn, err := kgo.NewClient(seeds(bootstrap), kgo.MetadataMinAge(10*time.Millisecond))
	if err != nil {
		return nil, err
	}
	return &client{bootstrap, kadm.NewClient(conn)}, nil
}

func withTimeout() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), timeout)
}

func (c *client) createTopic(topic string, count int32, config map[string]string) error {
	ctx, cancel := withTimeout()
	defer cancel()
	values := map[string]*string{}
	for name, value := range config {
		values[name] = &value
	}
	_, err := c.admin.CreateTopic(ctx, count, -1, values, topic)
	return err
}

func (c *client) deleteTopic(topic string) error {
	ctx, cancel := withTimeout()
	defer cancel()
	responses, err := c.admin.DeleteTopics(ctx, topic)
	if err != nil {
		return err
	}
	return responses.Error()
}

// topics returns each topic's number of partitions that have a leader, by topic name.
func (c *client) topics() (map[string]int, error) {
	ctx, cancel := withTimeout()
	defer cancel()
	listed, err := c.admin.ListTopics(ctx)
	counts := map[string]int{}
	for name, topic := range listed {
		for _, p := range topic.Partitions {
			if p.Leader >= 0 {
				counts[name]++
			}
		}
	}
	return counts, err
}

func compression(codec string) kgo.CompressionCodec {
	switch codec {
	case "gzip":
		return kgo.GzipCompression()
	case "snappy":
		return kgo.SnappyCompression()
	case "lz4":
		return kgo.Lz4Compression()
	case "zstd":
		return kgo.ZstdCompression()
	}
	return kgo.NoCompression()
}

// batchLimit returns a maximum batch size below the default topic limit, unless a single record needs more.
func batchLimit(items []item) int32 {
	for _, it := range items {
		if len(it.value) > defaultLimit/2 {
			return 2 * mib
		}
	}
	return defaultLimit / 2
}

// produce sends the records, waits for all acknowledgments and returns the offsets. acks is "all", "1" or "0".
func (c *client) produce(topic string, items []item, codec, acks string) ([]int64, error) {
	options := []kgo.Opt{
		seeds(c.bootstrap), kgo.AllowAutoTopicCreation(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(5 * time.Millisecond),
		kgo.ProducerBatchCompression(compression(codec)), kgo.ProducerBatchMaxBytes(batchLimit(items)),
	}
	switch acks {
	case "1":
		options = append(options, kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
	case "0":
		options = append(options, kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite())
	}
	producer, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	defer producer.Close()
	var sent []*kgo.Record
	for _, it := range items {
		sent = append(sent, recordOf(topic, it))
	}
	ctx, cancel := withTimeout()
	defer cancel()
	if err := producer.ProduceSync(ctx, sent...).FirstErr(); err != nil {
		if errors.Is(err, kerr.MessageTooLarge) {
			return nil, errTooLarge
		}
		return nil, err
	}
	var offsets []int64
	for _, record := range sent {
		offsets = append(offsets, record.Offset)
	}
	return offsets, nil
}

// produceText sends the records in full batches, with otherwise default settings, and waits for all acknowledgments.
func (c *client) produceText(topic string, items []item, codec string) error {
	producer, err := kgo.NewClient(seeds(c.bootstrap), kgo.ManualFlushing(),
		kgo.ProducerBatchCompression(compression(codec)))
	if err != nil {
		return err
	}
	defer producer.Close()
	ctx, cancel := withTimeout()
	defer cancel()
	var failed kgo.FirstErrPromise
	for _, it := range items {
		producer.Produce(ctx, recordOf(topic, it), failed.Promise())
	}
	return errors.Join(producer.Flush(ctx), failed.Err())
}

func recordOf(topic string, it item) *kgo.Record {
	record := &kgo.Record{Topic: topic, Partition: it.partition, Key: it.key, Value: it.value,
		Timestamp: time.UnixMilli(it.timestamp)}
	for _, h := range it.headers {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: h.name, Value: h.value})
	}
	return record
}

// read returns count records starting at offset start. If first is not nil, it is closed when the first record arrives.
func (c *client) read(
	topic string, partition int32, start int64, count int, first chan struct{},
) ([]consumedItem, error) {
	consumer, err := kgo.NewClient(seeds(c.bootstrap),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().At(start)}}))
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	ctx, cancel := withTimeout()
	defer cancel()
	var got []consumedItem
	for len(got) < count {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err0(); err != nil {
			return got, fmt.Errorf("after %d records: %w", len(got), err)
		}
		for _, e := range fetches.Errors() {
			return got, fmt.Errorf("after %d records: %w", len(got), e.Err)
		}
		for _, r := range fetches.Records() {
			if len(got) < count {
				got = append(got, consumedItem{r.Offset, itemOf(r)})
			}
		}
		if first != nil && len(got) > 0 {
			close(first)
			first = nil
		}
	}
	return got, nil
}

func itemOf(r *kgo.Record) item {
	it := item{r.Partition, r.Key, r.Value, nil, r.Timestamp.UnixMilli()}
	for _, h := range r.Headers {
		it.headers = append(it.headers, header{h.Key, h.Value})
	}
	return it
}

// offset extracts one partition's offset from the result of a kadm ListOffsets call.
func offset(responses kadm.ListedOffsets, err error, topic string, partition int32) (int64, error) {
	if err != nil {
		return 0, err
	}
	response, ok := responses.Lookup(topic, partition)
	if !ok {
		return 0, fmt.Errorf("partition %s-%d is missing from the response", topic, partition)
	}
	return response.Offset, response.Err
}

func (c *client) beginning(topic string, partition int32) (int64, error) {
	ctx, cancel := withTimeout()
	defer cancel()
	responses, err := c.admin.ListStartOffsets(ctx, topic)
	return offset(responses, err, topic, partition)
}

func (c *client) end(topic string, partition int32) (int64, error) {
	ctx, cancel := withTimeout()
	defer cancel()
	responses, err := c.admin.ListEndOffsets(ctx, topic)
	return offset(responses, err, topic, partition)
}

// offsetForTime returns the first offset whose timestamp is at least timestamp, or the end offset if there is none.
func (c *client) offsetForTime(topic string, partition int32, timestamp int64) (int64, error) {
	ctx, cancel := withTimeout()
	defer cancel()
	responses, err := c.admin.ListOffsetsAfterMilli(ctx, timestamp, topic)
	return offset(responses, err, topic, partition)
}

func (c *client) atMaxTimestamp(topic string, partition int32) (int64, error) {
	ctx, cancel := withTimeout()
	defer cancel()
	responses, err := c.admin.ListMaxTimestampOffsets(ctx, topic)
	return offset(responses, err, topic, partition)
}
