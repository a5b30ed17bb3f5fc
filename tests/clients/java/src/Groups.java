import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.CloseOptions.GroupMembershipOperation;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.errors.GroupNotEmptyException;
import org.apache.kafka.common.errors.GroupSubscribedToTopicException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Consumer group checks for the classic protocol. One thread polls all members in turn. */
final class Groups {
    private static final int PARTITIONS = 4;
    /** The broker's default minimum session timeout. */
    private static final int SESSION_TIMEOUT_MS = 6000;

    private final Client client;
    private final Main.Checks checks;
    private final String prefix;
    private final String topic;
    private final List<Member> members = new ArrayList<>();
    private final Set<Owners> owners = new HashSet<>();

    Groups(Client client, String prefix, Main.Checks checks) {
        this.client = client;
        this.checks = checks;
        this.prefix = prefix;
        this.topic = prefix + "-group";
    }

    void run() {
        check("group consumes from the beginning", this::consumeFromBeginning);
        check("group resumes from committed offsets", this::resumeFromCommit);
        check("seek and out-of-range offset reset", this::seeks);
        check("rebalance with two members", this::twoMembers);
        check("rebalance after a member crashes", this::memberCrash);
        check("static member rejoins without a rebalance", this::staticRejoin);
        check("static member expires after the session timeout", this::staticExpiry);
        check("cooperative rebalance revokes only moved partitions", this::cooperative);
        check("list, describe and delete groups", this::adminOperations);
    }

    private void check(String name, Main.Body body) {
        checks.check(name, () -> {
            owners.clear();
            try {
                body.run();
                owners.forEach(entry -> Main.expect("partition ownership violations", entry.violations, List.of()));
            } finally {
                members.forEach(Member::close);
                members.clear();
            }
        });
    }

    /** The owner of each partition, as reported by the members' rebalance callbacks. */
    private static final class Owners {
        final Map<Integer, Member> byPartition = new TreeMap<>();
        final List<String> violations = new ArrayList<>();

        void assigned(Member member, Collection<TopicPartition> tps) {
            for (TopicPartition tp : tps) {
                Member other = byPartition.put(tp.partition(), member);
                if (other != null && other != member) {
                    violations.add("partition " + tp.partition() + " has two owners");
                }
            }
        }

        void revoked(Member member, Collection<TopicPartition> tps) {
            tps.forEach(tp -> byPartition.remove(tp.partition(), member));
        }
    }

    private final class Member {
        final KafkaConsumer<byte[], byte[]> consumer;
        final Owners owners;
        final Set<Integer> revoked = new HashSet<>();

        Member(String group, Owners owners, Map<String, Object> overrides) {
            this.owners = owners;
            Map<String, Object> config = new HashMap<>();
            config.put(ConsumerConfig.BOOTSTRAP_SERVERS_CONFIG, client.bootstrap());
            config.put(ConsumerConfig.GROUP_ID_CONFIG, group);
            config.put(ConsumerConfig.ENABLE_AUTO_COMMIT_CONFIG, false);
            config.put(ConsumerConfig.AUTO_OFFSET_RESET_CONFIG, "earliest");
            config.put(ConsumerConfig.SESSION_TIMEOUT_MS_CONFIG, SESSION_TIMEOUT_MS);
            config.put(ConsumerConfig.HEARTBEAT_INTERVAL_MS_CONFIG, 500);
            config.put(ConsumerConfig.PARTITION_ASSIGNMENT_STRATEGY_CONFIG, RangeAssignor.class.getName());
            config.put(ConsumerConfig.KEY_DESERIALIZER_CLASS_CONFIG, ByteArrayDeserializer.class);
            config.put(ConsumerConfig.VALUE_DESERIALIZER_CLASS_CONFIG, ByteArrayDeserializer.class);
            config.putAll(overrides);
            consumer = new KafkaConsumer<>(config);
            consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                @Override
                public void onPartitionsAssigned(Collection<TopicPartition> tps) {
                    owners.assigned(Member.this, tps);
                }

                @Override
                public void onPartitionsRevoked(Collection<TopicPartition> tps) {
                    tps.forEach(tp -> revoked.add(tp.partition()));
                    owners.revoked(Member.this, tps);
                }
            });
            members.add(this);
            Groups.this.owners.add(owners);
        }

        List<ConsumerRecord<byte[], byte[]>> poll() {
            List<ConsumerRecord<byte[], byte[]>> read = new ArrayList<>();
            consumer.poll(Duration.ofMillis(100)).forEach(read::add);
            return read;
        }

        Set<Integer> assignment() {
            Set<Integer> partitions = new TreeSet<>();
            consumer.assignment().forEach(tp -> partitions.add(tp.partition()));
            return partitions;
        }

        void close() {
            consumer.close();
        }

        /** Closes the consumer without a LeaveGroup request (KIP-1092), which simulates a crash. */
        void crash() {
            owners.revoked(this, consumer.assignment());
            consumer.close(CloseOptions.groupMembershipOperation(GroupMembershipOperation.REMAIN_IN_GROUP));
        }
    }

    private Member join(String group, Owners owners) {
        return new Member(prefix + "-" + group, owners, Map.of());
    }

    private Member joinStatic(String group, Owners owners, String instance) {
        return new Member(prefix + "-" + group, owners, Map.of(ConsumerConfig.GROUP_INSTANCE_ID_CONFIG, instance));
    }

    private void leave(Member member) {
        members.remove(member);
        member.owners.revoked(member, member.consumer.assignment());
        member.close();
    }

    private void produce(int from, int count) throws Exception {
        List<Dataset.Item> items = new ArrayList<>();
        for (int n = from; n < from + count; n++) {
            byte[] value = Integer.toString(n).getBytes();
            items.add(new Dataset.Item(n % PARTITIONS, null, value, List.of(), 1_700_000_000_000L + n));
        }
        client.produce(topic, items, "none", "all");
    }

    private static Map<Integer, List<Long>> offsets(List<ConsumerRecord<byte[], byte[]>> read) {
        Map<Integer, List<Long>> offsets = new TreeMap<>();
        read.forEach(record ->
                offsets.computeIfAbsent(record.partition(), p -> new ArrayList<>()).add(record.offset()));
        return offsets;
    }

    private static Map<Integer, List<Long>> offsetRanges(long from, long to) {
        Map<Integer, List<Long>> offsets = new TreeMap<>();
        for (int partition = 0; partition < PARTITIONS; partition++) {
            List<Long> range = new ArrayList<>();
            for (long offset = from; offset < to; offset++) {
                range.add(offset);
            }
            offsets.put(partition, range);
        }
        return offsets;
    }

    private void consumeFromBeginning() throws Exception {
        client.createTopic(topic, PARTITIONS, Map.of("retention.ms", "-1"));
        produce(0, 200);
        Member member = join("readers", new Owners());
        List<ConsumerRecord<byte[], byte[]>> read = new ArrayList<>();
        Main.until("all records read", () -> read.addAll(member.poll()) && read.size() >= 200);
        Main.expect("offsets", offsets(read), offsetRanges(0, 50));
        Map<TopicPartition, OffsetAndMetadata> commits = new HashMap<>();
        member.consumer.assignment().forEach(tp -> commits.put(tp, new OffsetAndMetadata(50, "so far")));
        member.consumer.commitSync(commits);
        member.consumer.committed(member.consumer.assignment()).forEach((tp, committed) -> {
            Main.expect("committed offsets", committed.offset() + " " + committed.metadata(), "50 so far");
        });
    }

    private void resumeFromCommit() throws Exception {
        produce(200, 40);
        Member member = join("readers", new Owners());
        List<ConsumerRecord<byte[], byte[]>> read = new ArrayList<>();
        Main.until("the new records read", () -> read.addAll(member.poll()) && read.size() >= 40);
        Main.expect("offsets", offsets(read), offsetRanges(50, 60));
    }

    private void untilAll(Member member) throws Exception {
        Main.until("all partitions assigned", () -> member.poll() != null && member.assignment().size() == PARTITIONS);
    }

    /** Polls until every partition has exactly one owner and assignment sizes differ by at most one. */
    private void untilBalanced(Member... sharing) throws Exception {
        Main.until("a balanced assignment", () -> {
            Set<Integer> all = new TreeSet<>();
            TreeSet<Integer> counts = new TreeSet<>();
            int sum = 0;
            for (Member member : sharing) {
                member.poll();
                Set<Integer> assignment = member.assignment();
                all.addAll(assignment);
                counts.add(assignment.size());
                sum += assignment.size();
            }
            return sum == PARTITIONS && all.size() == PARTITIONS && counts.last() - counts.first() <= 1;
        });
    }

    private void seeks() throws Exception {
        Member member = join("seekers", new Owners());
        expectRead(member, offsetRanges(0, 60));
        member.consumer.seek(new TopicPartition(topic, 1), 30);
        expectRead(member, Map.of(1, offsetRanges(30, 60).get(1)));
        member.consumer.seek(new TopicPartition(topic, 2), 1_000_000);
        expectRead(member, Map.of(2, offsetRanges(0, 60).get(2)));
    }

    private static void expectRead(Member member, Map<Integer, List<Long>> expected) throws Exception {
        int count = expected.values().stream().mapToInt(List::size).sum();
        List<ConsumerRecord<byte[], byte[]>> read = new ArrayList<>();
        Main.until("all records read", () -> {
            read.addAll(member.poll());
            return read.size() >= count;
        });
        Main.expect("offsets", offsets(read), expected);
    }

    private void twoMembers() throws Exception {
        Owners owners = new Owners();
        Member first = join("sharers", owners);
        untilAll(first);
        Member second = join("sharers", owners);
        untilBalanced(first, second);
        leave(second);
        untilAll(first);
    }

    private void memberCrash() throws Exception {
        Owners owners = new Owners();
        Member first = join("vanishing", owners);
        Member second = join("vanishing", owners);
        Member third = join("vanishing", owners);
        untilBalanced(first, second, third);
        long leftAt = System.nanoTime();
        members.remove(third);
        third.crash();
        untilBalanced(first, second);
        expectSessionExpired(leftAt);
    }

    private static void expectSessionExpired(long leftAt) {
        long waitedMs = (System.nanoTime() - leftAt) / 1_000_000;
        if (waitedMs < SESSION_TIMEOUT_MS / 2) {
            throw new AssertionError("partitions reassigned after " + waitedMs + " ms, before the session timeout");
        }
    }

    private void staticRejoin() throws Exception {
        Owners owners = new Owners();
        Member staying = joinStatic("static", owners, "stays");
        Member leaving = joinStatic("static", owners, "goes");
        untilBalanced(staying, leaving);
        Set<Integer> previous = leaving.assignment();
        staying.revoked.clear();
        leave(leaving);
        Member rejoined = joinStatic("static", owners, "goes");
        Main.until("the previous assignment", () -> {
            staying.poll();
            rejoined.poll();
            return rejoined.assignment().equals(previous);
        });
        Main.expect("partitions revoked from the remaining member", staying.revoked, Set.of());
    }

    private void staticExpiry() throws Exception {
        Owners owners = new Owners();
        Member staying = joinStatic("away", owners, "stays");
        Member leaving = joinStatic("away", owners, "goes");
        untilBalanced(staying, leaving);
        long leftAt = System.nanoTime();
        leave(leaving);
        untilAll(staying);
        expectSessionExpired(leftAt);
    }

    private void cooperative() throws Exception {
        Owners owners = new Owners();
        Map<String, Object> overrides =
                Map.of(ConsumerConfig.PARTITION_ASSIGNMENT_STRATEGY_CONFIG, CooperativeStickyAssignor.class.getName());
        Member first = new Member(prefix + "-cooperative", owners, overrides);
        untilAll(first);
        Member second = new Member(prefix + "-cooperative", owners, overrides);
        untilBalanced(first, second);
        Main.expect("partitions revoked from the first member", first.revoked.size(), 2);
    }

    private static void expectError(Class<?> expected, Main.Body body) throws Exception {
        try {
            body.run();
        } catch (ExecutionException error) {
            Main.expect("error", error.getCause().getClass().getSimpleName(), expected.getSimpleName());
            return;
        }
        throw new AssertionError("expected " + expected.getSimpleName() + ", but the request succeeded");
    }

    private void adminOperations() throws Exception {
        Admin admin = client.admin();
        String group = prefix + "-administered";
        Member member = join("administered", new Owners());
        untilAll(member);
        member.consumer.commitSync();
        boolean listed = admin.listGroups().all().get().stream().anyMatch(entry -> entry.groupId().equals(group));
        Main.expect("listed", listed, true);
        var described = admin.describeConsumerGroups(List.of(group)).all().get().get(group);
        Main.expect("state", described.groupState(), GroupState.STABLE);
        Main.expect("assignor", described.partitionAssignor(), "range");
        var tp = new TopicPartition(topic, 0);
        expectError(GroupNotEmptyException.class, () -> admin.deleteConsumerGroups(List.of(group)).all().get());
        expectError(GroupSubscribedToTopicException.class,
                () -> admin.deleteConsumerGroupOffsets(group, Set.of(tp)).partitionResult(tp).get());
        leave(member);
        admin.alterConsumerGroupOffsets(group, Map.of(tp, new OffsetAndMetadata(7))).all().get();
        var offsets = admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
        Main.expect("offset after the reset", offsets.get(tp).offset(), 7L);
        admin.deleteConsumerGroupOffsets(group, Set.of(tp)).all().get();
        var remaining = admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
        Main.expect("offset deleted", remaining.get(tp) == null, true);
        admin.deleteConsumerGroups(List.of(group)).all().get();
        expectError(GroupIdNotFoundException.class, () -> admin.deleteConsumerGroups(List.of(group)).all().get());
    }
}
