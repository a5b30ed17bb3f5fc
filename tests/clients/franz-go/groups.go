package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	groupPartitions = 4
	// sessionTimeout is the broker's default minimum session timeout.
	sessionTimeout = 6 * time.Second
)

// owners records the owner of each partition, as reported by the members' rebalance callbacks.
type owners struct {
	sync.Mutex
	byPartition map[int32]*member
	violations  []string
}

// A member is a consumer in a group.
type member struct {
	*kgo.Client
	owners         *owners
	owned, revoked map[int32]bool
}

type groups struct {
	*suite
	topic   string
	members []*member
	owners  []*owners
}

func (s *suite) checkGroups() {
	g := &groups{suite: s, topic: s.topic("group")}
	for _, test := range []struct {
		name string
		body func() error
	}{
		{"group consumes from the beginning", g.consumeFromBeginning},
		{"group resumes from committed offsets", g.resumeFromCommit},
		{"seek and out-of-range offset reset", g.seeks},
		{"rebalance with two members", g.twoMembers},
		{"rebalance after a member crashes", g.memberCrash},
		{"static member rejoins without a rebalance", g.staticRejoin},
		{"static member expires after the session timeout", g.staticExpiry},
		{"cooperative rebalance revokes only moved partitions", g.cooperative},
		{"recreated topic is consumed from the beginning", g.recreatedTopic},
		{"list, describe and delete groups", g.adminOperations},
	} {
		s.check(test.name, func() error {
			err := test.body()
			for _, o := range g.owners {
				err = errors.Join(err, o.check())
			}
			return err
		})
		for _, m := range g.members {
			m.close()
		}
		g.members, g.owners = nil, nil
	}
}

func (g *groups) join(group string, o *owners, overrides ...kgo.Opt) (*member, error) {
	m, err := newMember(g.bootstrap, g.suite.topic(group), g.topic, o, overrides...)
	if err != nil {
		return nil, err
	}
	g.members, g.owners = append(g.members, m), append(g.owners, o)
	return m, nil
}

func newMember(bootstrap, group, topic string, o *owners, overrides ...kgo.Opt) (*member, error) {
	m := &member{owners: o, owned: map[int32]bool{}, revoked: map[int32]bool{}}
	options := []kgo.Opt{
		seeds(bootstrap), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic),
		kgo.SessionTimeout(sessionTimeout), kgo.HeartbeatInterval(500 * time.Millisecond), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.Balancers(kgo.RangeBalancer()),
		kgo.OnPartitionsAssigned(m.onAssigned), kgo.OnPartitionsRevoked(m.onRevoked), kgo.OnPartitionsLost(m.onRevoked),
	}
	client, err := kgo.NewClient(append(options, overrides...)...)
	m.Client = client
	return m, err
}

func (m *member) onAssigned(_ context.Context, _ *kgo.Client, tps map[string][]int32) {
	m.owners.Lock()
	defer m.owners.Unlock()
	for _, partitions := range tps {
		for _, partition := range partitions {
			if other := m.owners.byPartition[partition]; other != nil && other != m {
				m.owners.violations = append(m.owners.violations, fmt.Sprintf("partition %d has two owners", partition))
			}
			m.owners.byPartition[partition] = m
			m.owned[partition] = true
		}
	}
}

func (m *member) onRevoked(_ context.Context, _ *kgo.Client, tps map[string][]int32) {
	m.owners.Lock()
	defer m.owners.Unlock()
	for _, partitions := range tps {
		for _, partition := range partitions {
			if m.owners.byPartition[partition] == m {
				delete(m.owners.byPartition, partition)
			}
			delete(m.owned, partition)
			m.revoked[partition] = true
		}
	}
}

// poll returns the records that arrive within 100 ms.
func (m *member) poll() ([]*kgo.Record, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	fetches := m.PollFetches(ctx)
	for _, failed := range fetches.Errors() {
		if !errors.Is(failed.Err, context.DeadlineExceeded) {
			return nil, failed.Err
		}
	}
	return fetches.Records(), nil
}

func (m *member) assignment() []int32 {
	m.owners.Lock()
	defer m.owners.Unlock()
	return slices.Sorted(maps.Keys(m.owned))
}

// close closes the consumer, which leaves the group unless the member is static.
func (m *member) close() {
	m.onRevoked(context.Background(), m.Client, map[string][]int32{"": m.assignment()})
	m.Client.CloseAllowingRebalance()
}

func (g *groups) leave(m *member) {
	g.members = slices.DeleteFunc(g.members, func(other *member) bool { return other == m })
	m.close()
}

func newOwners() *owners { return &owners{byPartition: map[int32]*member{}} }

func (o *owners) check() error {
	o.Lock()
	defer o.Unlock()
	return expect("partition ownership violations", fmt.Sprint(o.violations), "[]")
}

func (g *groups) produceSome(count int) error {
	items := make([]item, count)
	for n := range items {
		value, timestamp := []byte(fmt.Sprint(n)), 1_700_000_000_000+int64(n)
		items[n] = item{partition: int32(n % groupPartitions), value: value, timestamp: timestamp}
	}
	_, err := g.produce(g.topic, items, "none", "all")
	return err
}

// expectOffsets polls for count records per partition and checks that their offsets are consecutive from first.
func expectOffsets(m *member, first int64, count int, partitions ...int32) error {
	got := map[int32][]int64{}
	read := 0
	err := until("all records read", func() (bool, error) {
		records, err := m.poll()
		for _, record := range records {
			got[record.Partition] = append(got[record.Partition], record.Offset)
		}
		read += len(records)
		return read >= count*len(partitions), err
	})
	if err != nil {
		return err
	}
	for _, partition := range partitions {
		for at, offset := range got[partition] {
			if err := expect("offset", offset, first+int64(at)); err != nil {
				return err
			}
		}
		if err := expect("records of a partition", len(got[partition]), count); err != nil {
			return err
		}
	}
	return nil
}

func (g *groups) consumeFromBeginning() error {
	if err := g.createTopic(g.topic, groupPartitions, retainForever); err != nil {
		return err
	}
	if err := errors.Join(g.untilListed(g.topic, groupPartitions), g.produceSome(200)); err != nil {
		return err
	}
	m, err := g.join("readers", newOwners())
	if err != nil {
		return err
	}
	if err := expectOffsets(m, 0, 50, 0, 1, 2, 3); err != nil {
		return err
	}
	ctx, cancel := withTimeout()
	defer cancel()
	if err := m.CommitUncommittedOffsets(ctx); err != nil {
		return err
	}
	committed, err := g.admin.FetchOffsets(ctx, g.suite.topic("readers"))
	if err != nil {
		return err
	}
	for partition := range int32(groupPartitions) {
		offset, _ := committed.Lookup(g.topic, partition)
		if err := expect("committed offsets", offset.At, 50); err != nil {
			return err
		}
	}
	return nil
}

func (g *groups) resumeFromCommit() error {
	if err := g.produceSome(40); err != nil {
		return err
	}
	m, err := g.join("readers", newOwners())
	if err != nil {
		return err
	}
	return expectOffsets(m, 50, 10, 0, 1, 2, 3)
}

// untilAssigned polls the members until each has the expected number of partitions.
func untilAssigned(expected int, members ...*member) error {
	return until(fmt.Sprintf("%d partitions each", expected), func() (bool, error) {
		met := true
		for _, m := range members {
			if _, err := m.poll(); err != nil {
				return false, err
			}
			met = met && len(m.assignment()) == expected
		}
		return met, nil
	})
}

func (g *groups) twoMembers() error {
	o := newOwners()
	first, err := g.join("sharers", o)
	if err != nil {
		return err
	}
	if err := untilAssigned(groupPartitions, first); err != nil {
		return err
	}
	second, err := g.join("sharers", o)
	if err != nil {
		return err
	}
	if err := untilAssigned(groupPartitions/2, first, second); err != nil {
		return err
	}
	g.leave(second)
	return untilAssigned(groupPartitions, first)
}

// runUntilKilled implements --doomed: it joins a group and prints its number of partitions whenever that changes.
func runUntilKilled(bootstrap, group, topic string) error {
	m, err := newMember(bootstrap, group, topic, newOwners())
	for printed := 0; err == nil; _, err = m.poll() {
		if owned := len(m.assignment()); owned != printed {
			printed = owned
			fmt.Println(printed)
		}
	}
	return err
}

func (g *groups) memberCrash() error {
	o := newOwners()
	first, err := g.join("killed", o)
	if err != nil {
		return err
	}
	second, err := g.join("killed", o)
	if err != nil {
		return err
	}
	if err := untilAssigned(groupPartitions/2, first, second); err != nil {
		return err
	}
	third := exec.Command(os.Args[0], "-bootstrap", g.bootstrap, "-doomed", g.suite.topic("killed"), g.topic)
	stdout, err := third.StdoutPipe()
	if err != nil {
		return err
	}
	if err := third.Start(); err != nil {
		return err
	}
	defer third.Wait()
	defer third.Process.Kill()
	var thirdCount atomic.Int32
	go func() {
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			count, _ := strconv.Atoi(lines.Text())
			thirdCount.Store(int32(count))
		}
	}()
	err = until("an assignment for the third member", func() (bool, error) {
		_, err := first.poll()
		_, other := second.poll()
		owned := len(first.assignment()) + len(second.assignment())
		return thirdCount.Load() > 0 && owned+int(thirdCount.Load()) == groupPartitions, errors.Join(err, other)
	})
	if err != nil {
		return err
	}
	if err := third.Process.Kill(); err != nil {
		return err
	}
	killed := time.Now()
	return errors.Join(untilAssigned(groupPartitions/2, first, second), expectSessionExpired(killed))
}

func expectSessionExpired(leftAt time.Time) error {
	if waited := time.Since(leftAt); waited < sessionTimeout/2 {
		return fmt.Errorf("partitions reassigned after %s, before the session timeout", waited)
	}
	return nil
}

func (g *groups) seeks() error {
	m, err := g.join("seekers", newOwners())
	if err != nil {
		return err
	}
	if err := expectOffsets(m, 0, 60, 0, 1, 2, 3); err != nil {
		return err
	}
	seek := func(partition int32, offset int64) {
		tps := map[int32]kgo.EpochOffset{partition: {Epoch: -1, Offset: offset}}
		m.SetOffsets(map[string]map[int32]kgo.EpochOffset{g.topic: tps})
	}
	seek(1, 30)
	if err := expectOffsets(m, 30, 30, 1); err != nil {
		return err
	}
	seek(2, 1_000_000)
	return expectOffsets(m, 0, 60, 2)
}

// staticPair starts two static members and waits until each has half of the partitions.
func (g *groups) staticPair(group string, o *owners) (staying, leaving *member, err error) {
	if staying, err = g.join(group, o, kgo.InstanceID("stays")); err != nil {
		return
	}
	if leaving, err = g.join(group, o, kgo.InstanceID("goes")); err != nil {
		return
	}
	return staying, leaving, untilAssigned(groupPartitions/2, staying, leaving)
}

func (g *groups) staticRejoin() error {
	o := newOwners()
	staying, leaving, err := g.staticPair("static", o)
	if err != nil {
		return err
	}
	previous := leaving.assignment()
	o.Lock()
	clear(staying.revoked)
	o.Unlock()
	g.leave(leaving)
	rejoined, err := g.join("static", o, kgo.InstanceID("goes"))
	if err != nil {
		return err
	}
	if err := untilAssigned(groupPartitions/2, rejoined); err != nil {
		return err
	}
	if err := expect("partitions", fmt.Sprint(rejoined.assignment()), fmt.Sprint(previous)); err != nil {
		return err
	}
	o.Lock()
	defer o.Unlock()
	return expect("partitions revoked from the remaining member", len(staying.revoked), 0)
}

func (g *groups) staticExpiry() error {
	staying, leaving, err := g.staticPair("away", newOwners())
	if err != nil {
		return err
	}
	leftAt := time.Now()
	g.leave(leaving)
	if err := untilAssigned(groupPartitions, staying); err != nil {
		return err
	}
	return expectSessionExpired(leftAt)
}

func (g *groups) cooperative() error {
	o, overrides := newOwners(), kgo.Balancers(kgo.CooperativeStickyBalancer())
	first, err := g.join("cooperative", o, overrides)
	if err != nil {
		return err
	}
	if err := untilAssigned(groupPartitions, first); err != nil {
		return err
	}
	second, err := g.join("cooperative", o, overrides)
	if err != nil {
		return err
	}
	if err := untilAssigned(groupPartitions/2, first, second); err != nil {
		return err
	}
	o.Lock()
	revoked := len(first.revoked)
	o.Unlock()
	return expect("partitions revoked from the first member", revoked, groupPartitions/2)
}

// recreatedTopic checks that offsets consumed from a deleted topic cannot be committed to a new topic with the same
// name.
func (g *groups) recreatedTopic() error {
	m, err := g.join("again", newOwners())
	if err != nil {
		return err
	}
	if err := expectOffsets(m, 0, 60, 0, 1, 2, 3); err != nil {
		return err
	}
	if err := errors.Join(g.deleteTopic(g.topic), g.untilListed(g.topic, 0)); err != nil {
		return err
	}
	if err := g.createTopic(g.topic, groupPartitions, retainForever); err != nil {
		return err
	}
	if err := errors.Join(g.untilListed(g.topic, groupPartitions), g.produceSome(70*groupPartitions)); err != nil {
		return err
	}
	ctx, cancel := withTimeout()
	defer cancel()
	commitErr := m.CommitUncommittedOffsets(ctx)
	if err := expectError("commit for the deleted topic", commitErr, kerr.UnknownTopicID); err != nil {
		return err
	}
	g.leave(m)
	next, err := g.join("again", newOwners())
	if err != nil {
		return err
	}
	return expectOffsets(next, 0, 70, 0, 1, 2, 3)
}

func expectError(what string, err error, expected *kerr.Error) error {
	if !errors.Is(err, expected) {
		return fmt.Errorf("%s: got %v, expected %v", what, err, expected)
	}
	return nil
}

func (g *groups) adminOperations() error {
	group := g.suite.topic("administered")
	m, err := g.join("administered", newOwners())
	if err != nil {
		return err
	}
	if err := untilAssigned(groupPartitions, m); err != nil {
		return err
	}
	ctx, cancel := withTimeout()
	defer cancel()
	listed, err := g.admin.ListGroups(ctx)
	if err != nil {
		return err
	}
	if err := expect("listed group state", listed[group].State, "Stable"); err != nil {
		return err
	}
	described, err := g.admin.DescribeGroups(ctx, group)
	if err != nil {
		return err
	}
	if err := expect("members described", len(described[group].Members), 1); err != nil {
		return err
	}
	deleteGroup := func() error {
		response, err := g.admin.DeleteGroup(ctx, group)
		return errors.Join(err, response.Err)
	}
	if err := expectError("deleting a non-empty group", deleteGroup(), kerr.NonEmptyGroup); err != nil {
		return err
	}
	g.leave(m)
	reset := make(kadm.Offsets)
	reset.AddOffset(g.topic, 0, 7, -1)
	if err := g.admin.CommitAllOffsets(ctx, group, reset); err != nil {
		return err
	}
	committed, err := g.admin.FetchOffsets(ctx, group)
	if err != nil {
		return err
	}
	offset, _ := committed.Lookup(g.topic, 0)
	if err := expect("offset after the reset", offset.At, 7); err != nil {
		return err
	}
	return errors.Join(deleteGroup(), expectError("deleting the group again", deleteGroup(), kerr.GroupIDNotFound))
}
