package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strconv"
)

// Parameters of the generated test records. The rules are specified under "Test data" in tests/clients/README.md.
const (
	partitions   = 3
	records      = 40
	mib          = 1 << 20
	topicLimit   = 4 * mib
	defaultLimit = 1_048_588
	baseMs       = 1_700_000_000_000
	bulkRecords  = 10_000
	textRecords  = 8_000 // 1.7 MB in total, enough to fill a 1 MB batch
)

var codecs = []string{"none", "gzip", "snappy", "lz4", "zstd"}

type header struct {
	name  string
	value []byte
}

// An item is a test record. A nil byte slice means null, which differs from empty. The timestamp is in milliseconds.
type item struct {
	partition  int32
	key, value []byte
	headers    []header
	timestamp  int64
}

// randomBytes returns length bytes of xorshift32 output, 4 little-endian bytes per step.
func randomBytes(seed uint32, length int) []byte {
	state := seed * 2654435761
	out := make([]byte, 0, length+3)
	for len(out) < length {
		state ^= state << 13
		state ^= state >> 17
		state ^= state << 5
		out = binary.LittleEndian.AppendUint32(out, state)
	}
	return out[:length]
}

// repeatedBytes returns length compressible bytes: a random 16-byte block, repeated.
func repeatedBytes(seed uint32, length int) []byte {
	return bytes.Repeat(randomBytes(seed, 16), length/16+1)[:length]
}

func keyOf(seed uint32, i int) []byte {
	switch i % 5 {
	case 0:
		return nil
	case 1:
		return []byte{}
	}
	return randomBytes(seed*4, 1+i)
}

func valueOf(seed uint32, i int) []byte {
	switch i % 7 {
	case 3:
		return nil
	case 5:
		return []byte{}
	}
	length := i*i*7%3000 + 1
	if i == 20 || i == 21 {
		length = mib
	}
	if i%2 == 1 {
		return repeatedBytes(seed*4+1, length)
	}
	return randomBytes(seed*4+1, length)
}

func headersOf(seed uint32, i int) []header {
	data := randomBytes(seed*4+2, 4+i)
	switch i % 3 {
	case 0:
		return nil
	case 1:
		return []header{{"h", data}}
	}
	return []header{{"é", []byte("1")}, {"é", data}, {"empty", []byte{}}, {"null", nil}}
}

// timestampOf returns out-of-order timestamps, so that a lookup by time must inspect records and not only batch
// headers.
func timestampOf(partition, i int) int64 {
	return baseMs + int64(i*37%records)*1000 + int64(partition)
}

// recordsOf returns the records of one partition in offset order.
func recordsOf(codec, partition int) []item {
	var items []item
	for i := range records {
		seed := uint32(codec*100_000 + partition*1000 + 1 + i)
		items = append(items, item{int32(partition), keyOf(seed, i), valueOf(seed, i),
			headersOf(seed, i), timestampOf(partition, i)})
	}
	return items
}

// allRecords returns the records of all partitions, interleaved in send order.
func allRecords(codec int) []item {
	var items []item
	for i := range records {
		for p := range partitions {
			items = append(items, recordsOf(codec, p)[i])
		}
	}
	return items
}

// bulkItems returns count small records for one partition, so that produce requests are pipelined.
func bulkItems(count int) []item {
	var items []item
	for i := range count {
		items = append(items, item{0, []byte(strconv.Itoa(i)),
			randomBytes(uint32(7_000_000+i), 100), nil, baseMs + int64(i)})
	}
	return items
}

// textOf returns line i of a synthetic web shop log, as JSON.
func textOf(i int) []byte {
	r := randomBytes(uint32(8_000_000+i), 16)
	level := []string{"debug", "info", "warn", "error"}[r[0]%4]
	action := []string{"view", "search", "order", "return"}[r[1]%4]
	category := []string{"shoes", "books", "garden", "toys"}[r[2]%4]
	number := binary.LittleEndian.Uint16
	return fmt.Appendf(nil, `{"time":%d,"level":"%s","user":%d,"action":"%s","path":"/%s/%d","ms":%d,"session":"%x",`+
		`"agent":"Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0"}`,
		baseMs+i, level, number(r[3:]), action, category, number(r[5:]), r[7], r[8:])
}

// textItems returns the JSON text records, all for partition 0.
func textItems() []item {
	var items []item
	for i := range textRecords {
		items = append(items, item{0, nil, textOf(i), nil, baseMs + int64(i)})
	}
	return items
}

// firstAtOrAfter returns the expected ListOffsets result: the first offset whose timestamp is at least timestamp, and
// whether there is one.
func firstAtOrAfter(items []item, timestamp int64) (int64, bool) {
	for offset, it := range items {
		if it.timestamp >= timestamp {
			return int64(offset), true
		}
	}
	return 0, false
}

func same(a, b []byte) bool {
	return (a == nil) == (b == nil) && bytes.Equal(a, b)
}

func shorten(b []byte) string {
	if b == nil {
		return "null"
	}
	return fmt.Sprintf("%d bytes % x", len(b), b[:min(8, len(b))])
}

// difference returns an error that describes the first difference between two records, or nil if they are identical.
func difference(got, expected item) error {
	switch {
	case got.partition != expected.partition:
		return fmt.Errorf("partition %d, expected %d", got.partition, expected.partition)
	case !same(got.key, expected.key):
		return fmt.Errorf("key %s, expected %s", shorten(got.key), shorten(expected.key))
	case !same(got.value, expected.value):
		return fmt.Errorf("value %s, expected %s", shorten(got.value), shorten(expected.value))
	case got.timestamp != expected.timestamp:
		return fmt.Errorf("timestamp %d, expected %d", got.timestamp, expected.timestamp)
	case len(got.headers) != len(expected.headers):
		return fmt.Errorf("%d headers, expected %d", len(got.headers), len(expected.headers))
	}
	for i, w := range expected.headers {
		if g := got.headers[i]; g.name != w.name || !same(g.value, w.value) {
			return fmt.Errorf("header %s=%s, expected %s=%s", g.name, shorten(g.value), w.name, shorten(w.value))
		}
	}
	return nil
}
