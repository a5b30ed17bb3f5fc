// This program runs the checks described in tests/clients/README.md with franz-go.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"time"
)

var retainForever = map[string]string{"retention.ms": "-1"}

// recentVersion matches a version guess whose lower bound is 3.9 or later.
var recentVersion = regexp.MustCompile(`^(at least |between )?v(3\.9|[4-9]\.)`)

type suite struct {
	*client
	prefix         string
	passed, failed int
}

func main() {
	bootstrap := flag.String("bootstrap", "", "HOST:PORT of the broker")
	prefix := flag.String("prefix", fmt.Sprintf("franz-go-%d", time.Now().UnixMilli()), "prefix for all topic names")
	first := flag.String("first-record", "", "produce and consume one record in this topic (see README.md)")
	doomed := flag.String("doomed", "", "run a member of this group until killed; the next argument is the topic")
	relayMode := flag.String("relay", "", "idempotent or plain: produce the records from stdin (see README.md)")
	caFile := flag.String("secured", "", "run commands from stdin over TLS, trusting this CA file (see README.md)")
	transactionalID := flag.String("transactions", "", "run commands from stdin with this transactional ID")
	teller := flag.String("teller", "", "book the transfers in this topic until killed (see README.md)")
	ledger := flag.String("ledger", "", "the ledger topic of --teller")
	loadMs := flag.Int("load", 0, "produce for this many milliseconds for each command from stdin (see README.md)")
	flag.Parse()
	if *loadMs > 0 {
		if err := runLoads(time.Duration(*loadMs) * time.Millisecond); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	if *caFile != "" {
		runCommands(*caFile)
		return
	}
	if *bootstrap == "" {
		fmt.Fprintln(os.Stderr, "missing required option --bootstrap HOST:PORT")
		os.Exit(2)
	}
	if *first != "" {
		if err := firstRecord(*bootstrap, *first); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	if *relayMode != "" {
		if err := relay(*bootstrap, *relayMode == "idempotent"); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	if *transactionalID != "" {
		if err := runTransactionCommands(*bootstrap, *transactionalID); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	if *teller != "" {
		fmt.Fprintln(os.Stderr, runTeller(*bootstrap, *teller, *ledger))
		os.Exit(1)
	}
	if *doomed != "" {
		fmt.Fprintln(os.Stderr, runUntilKilled(*bootstrap, *doomed, flag.Arg(0)))
		os.Exit(1)
	}
	c, err := newClient(*bootstrap)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	s := &suite{client: c, prefix: *prefix}
	s.run()
	fmt.Printf("%d passed, %d failed\n", s.passed, s.failed)
	if s.failed > 0 || s.passed == 0 {
		os.Exit(1)
	}
}

func (s *suite) run() {
	s.check("version guess", s.versionGuess)
	s.check("create topics", s.create)
	for codec, name := range codecs {
		if !s.check("produce "+name, func() error { return s.produceCodec(codec) }) {
			skipped := func() error { return errors.New("not run because the produce check failed") }
			s.check("consume "+name, skipped)
			s.check("list offsets "+name, skipped)
			continue
		}
		s.check("consume "+name, func() error { return s.consume(codec) })
		s.check("list offsets "+name, func() error { return s.offsets(codec) })
	}
	for _, name := range codecs {
		s.check("large batches "+name, func() error { return s.text(name) })
	}
	s.check("seek into a batch", s.seek)
	s.check("offset of the max timestamp", s.maxTimestamp)
	s.check("bulk produce and consume", s.bulk)
	s.check("acks 1", func() error { return s.acks("1") })
	s.check("acks 0", func() error { return s.acks("0") })
	s.check("fetch waits for a record", s.tail)
	s.check("topic auto-creation", s.autoCreate)
	s.check("oversized record is rejected", s.tooLarge)
	s.check("record just under the size limit", s.justUnderLimit)
	s.check("delete topic", s.delete)
	s.checkGroups()
}

func (s *suite) check(name string, body func() error) bool {
	if err := body(); err != nil {
		s.failed++
		fmt.Printf("FAIL %s: %v\n", name, err)
		return false
	}
	s.passed++
	fmt.Printf("ok   %s\n", name)
	return true
}

func (s *suite) topic(part string) string { return s.prefix + "-" + part }

func expect[T comparable](what string, got, expected T) error {
	if got != expected {
		return fmt.Errorf("%s: got %v, expected %v", what, got, expected)
	}
	return nil
}

func until(what string, condition func() (bool, error)) error {
	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if met, err := condition(); err != nil || met {
			return err
		}
	}
	return fmt.Errorf("timed out after %s waiting for: %s", timeout, what)
}

// untilListed waits until the topic has count partitions with a leader. A count of 0 waits for its deletion.
func (s *suite) untilListed(topic string, count int) error {
	return until(fmt.Sprintf("%s listed with %d partitions", topic, count), func() (bool, error) {
		listed, err := s.topics()
		return listed[topic] == count, err
	})
}

// versionGuess checks the Kafka version that franz-go derives from each broker's API versions.
func (s *suite) versionGuess() error {
	ctx, cancel := withTimeout()
	defer cancel()
	brokers, err := s.admin.ApiVersions(ctx)
	if err != nil || len(brokers) == 0 {
		return fmt.Errorf("no broker is listed: %v", err)
	}
	for id, versions := range brokers {
		if versions.Err != nil {
			return versions.Err
		}
		if guess := versions.VersionGuess(); !recentVersion.MatchString(guess) {
			return fmt.Errorf("broker %d: got %q, expected v3.9 or later", id, guess)
		}
	}
	return nil
}

func (s *suite) create() error {
	for _, name := range codecs {
		limits := map[string]string{"retention.ms": "-1", "max.message.bytes": fmt.Sprint(topicLimit)}
		if err := s.createTopic(s.topic(name), partitions, limits); err != nil {
			return err
		}
		if err := s.untilListed(s.topic(name), partitions); err != nil {
			return err
		}
	}
	parts := []string{"bulk", "acks-0", "acks-1", "tail", "limit"}
	for _, name := range codecs {
		parts = append(parts, "text-"+name)
	}
	for _, part := range parts {
		if err := s.createTopic(s.topic(part), 1, retainForever); err != nil {
			return err
		}
		if err := s.untilListed(s.topic(part), 1); err != nil {
			return err
		}
	}
	return nil
}

func (s *suite) produceCodec(codec int) error {
	offsets, err := s.produce(s.topic(codecs[codec]), allRecords(codec), codecs[codec], "all")
	if err != nil {
		return err
	}
	for at, offset := range offsets {
		if err := expect(fmt.Sprintf("offset of record %d", at), offset, int64(at/partitions)); err != nil {
			return err
		}
	}
	return nil
}

// readAndCompare reads from offset start and compares the records with the expected ones.
func (s *suite) readAndCompare(topic string, partition int32, start int64, expected []item) error {
	got, err := s.read(topic, partition, start, len(expected), nil)
	if err != nil {
		return err
	}
	return compare(got, expected, start)
}

func compare(got []consumedItem, expected []item, start int64) error {
	if err := expect("number of records", len(got), len(expected)); err != nil {
		return err
	}
	for at, want := range expected {
		if err := expect("offset", got[at].offset, start+int64(at)); err != nil {
			return err
		}
		if err := difference(got[at].item, want); err != nil {
			return fmt.Errorf("offset %d: %w", got[at].offset, err)
		}
	}
	return nil
}

func (s *suite) consume(codec int) error {
	for p := range partitions {
		if err := s.readAndCompare(s.topic(codecs[codec]), int32(p), 0, recordsOf(codec, p)); err != nil {
			return fmt.Errorf("partition %d: %w", p, err)
		}
	}
	return nil
}

func (s *suite) offsets(codec int) error {
	topic := s.topic(codecs[codec])
	for p := range partitions {
		items := recordsOf(codec, p)
		first, err := s.beginning(topic, int32(p))
		if err := errors.Join(err, expect("start offset", first, 0)); err != nil {
			return err
		}
		end, err := s.end(topic, int32(p))
		if err := errors.Join(err, expect("end offset", end, int64(len(items)))); err != nil {
			return err
		}
		timestamps := []int64{0, baseMs + 7001}
		for _, it := range items {
			timestamps = append(timestamps, it.timestamp)
		}
		timestamps = append(timestamps, slices.Max(timestamps)+1)
		for _, timestamp := range timestamps {
			got, err := s.offsetForTime(topic, int32(p), timestamp)
			expected, found := firstAtOrAfter(items, timestamp)
			if !found {
				expected = end
			}
			if err := errors.Join(err, expect(fmt.Sprintf("offset at %d", timestamp), got, expected)); err != nil {
				return err
			}
		}
	}
	return nil
}

// text checks JSON text in batches close to the broker's default size limit of about 1 MB.
func (s *suite) text(codec string) error {
	topic, items := s.topic("text-"+codec), textItems()
	if err := s.produceText(topic, items, codec); err != nil {
		return err
	}
	return s.readAndCompare(topic, 0, 0, items)
}

func (s *suite) seek() error {
	codec := len(codecs) - 1
	items := recordsOf(codec, 1)
	for _, start := range []int64{7, 19, 20, 21, 22, records - 1} {
		if err := s.readAndCompare(s.topic(codecs[codec]), 1, start, items[start:start+1]); err != nil {
			return fmt.Errorf("from %d: %w", start, err)
		}
	}
	return nil
}

func (s *suite) maxTimestamp() error {
	for codec, name := range codecs {
		expected, _ := firstAtOrAfter(recordsOf(codec, 2), baseMs+int64(records-1)*1000)
		got, err := s.atMaxTimestamp(s.topic(name), 2)
		if err := errors.Join(err, expect("offset in "+name, got, expected)); err != nil {
			return err
		}
	}
	return nil
}

func (s *suite) bulk() error {
	items := bulkItems(bulkRecords)
	offsets, err := s.produce(s.topic("bulk"), items, "none", "all")
	if err != nil {
		return err
	}
	for at, offset := range offsets {
		if err := expect("offset acknowledged", offset, int64(at)); err != nil {
			return err
		}
	}
	if err := s.readAndCompare(s.topic("bulk"), 0, 0, items); err != nil {
		return err
	}
	end, err := s.end(s.topic("bulk"), 0)
	return errors.Join(err, expect("end offset", end, int64(len(items))))
}

func (s *suite) acks(acks string) error {
	topic, items := s.topic("acks-"+acks), bulkItems(100)
	if _, err := s.produce(topic, items, "none", acks); err != nil {
		return err
	}
	err := until("all records in the log", func() (bool, error) {
		end, err := s.end(topic, 0)
		return end == int64(len(items)), err
	})
	if err != nil {
		return err
	}
	return s.readAndCompare(topic, 0, 0, items)
}

// tail checks that a consumer waiting at the end of the log receives the next record.
func (s *suite) tail() error {
	items := bulkItems(2)
	if _, err := s.produce(s.topic("tail"), items[:1], "none", "all"); err != nil {
		return err
	}
	first, done := make(chan struct{}), make(chan error, 1)
	go func() {
		got, err := s.read(s.topic("tail"), 0, 0, 2, first)
		if err == nil {
			err = compare(got, items, 0)
		}
		done <- err
	}()
	select {
	case <-first:
	case err := <-done:
		return fmt.Errorf("first record not seen: %w", err)
	}
	if _, err := s.produce(s.topic("tail"), items[1:], "none", "all"); err != nil {
		return err
	}
	return <-done
}

func (s *suite) autoCreate() error {
	topic, items := s.topic("auto"), bulkItems(5)
	listed, err := s.topics()
	if err := errors.Join(err, expect("partitions before the first produce", listed[topic], 0)); err != nil {
		return err
	}
	if _, err := s.produce(topic, items, "none", "all"); err != nil {
		return err
	}
	if err := s.readAndCompare(topic, 0, 0, items); err != nil {
		return err
	}
	return s.untilListed(topic, 1)
}

func single(seed uint32, length int) []item {
	return []item{{0, nil, randomBytes(seed, length), nil, baseMs}}
}

func (s *suite) tooLarge() error {
	_, err := s.produce(s.topic("limit"), single(99, defaultLimit+1), "none", "all")
	if errors.Is(err, errTooLarge) {
		return nil
	}
	return fmt.Errorf("expected MESSAGE_TOO_LARGE, got %v", err)
}

func (s *suite) justUnderLimit() error {
	items := single(98, defaultLimit-200)
	if _, err := s.produce(s.topic("limit"), items, "none", "all"); err != nil {
		return err
	}
	if err := s.readAndCompare(s.topic("limit"), 0, 0, items); err != nil {
		return err
	}
	end, err := s.end(s.topic("limit"), 0)
	return errors.Join(err, expect("end offset", end, 1))
}

func (s *suite) delete() error {
	topic := s.topic("bulk")
	if err := s.deleteTopic(topic); err != nil {
		return err
	}
	if err := s.untilListed(topic, 0); err != nil {
		return err
	}
	if err := s.createTopic(topic, 1, retainForever); err != nil {
		return err
	}
	if err := s.untilListed(topic, 1); err != nil {
		return err
	}
	end, err := s.end(topic, 0)
	return errors.Join(err, expect("end offset of the recreated topic", end, 0))
}
