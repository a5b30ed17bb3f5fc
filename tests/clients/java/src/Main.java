import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** Runs the checks described in tests/clients/README.md with the Java client. */
public final class Main {
    private static final Map<String, String> RETAIN_FOREVER = Map.of("retention.ms", "-1");

    private final Client client;
    private final String prefix;
    private int passed;
    private int failed;

    private Main(Client client, String prefix) {
        this.client = client;
        this.prefix = prefix;
    }

    /** The body of a check, which throws if the check fails. */
    interface Body {
        void run() throws Exception;
    }

    /** A runner that executes a check, counts its result and returns whether it passed. */
    interface Checks {
        boolean check(String name, Body body);
    }

    public static void main(String[] args) throws Exception {
        Map<String, String> options = new HashMap<>();
        for (int at = 0; at + 1 < args.length; at += 2) {
            options.put(args[at], args[at + 1]);
        }
        if (options.containsKey("--secured")) {
            Secured.runCommands(options.get("--secured"));
            return;
        }
        String bootstrap = options.get("--bootstrap");
        if (bootstrap == null) {
            System.err.println("missing required option --bootstrap HOST:PORT");
            System.exit(2);
        }
        String first = options.get("--first-record");
        if (first != null) {
            new FirstRecord(bootstrap, first).run();
            return;
        }
        String relayMode = options.get("--relay");
        if (relayMode != null) {
            new Relay(bootstrap, relayMode.equals("idempotent")).run();
            return;
        }
        if (options.containsKey("--transactions")) {
            new Transactions(bootstrap, options.get("--transactions")).runCommands();
            return;
        }
        if (options.containsKey("--teller")) {
            new Transactions(bootstrap, options.get("--teller")).runTeller(options.get("--ledger"));
            return;
        }
        String prefix = options.getOrDefault("--prefix", "java-" + System.currentTimeMillis());
        boolean success;
        try (Client client = new Client(bootstrap)) {
            success = new Main(client, prefix).run();
        }
        System.exit(success ? 0 : 1);
    }

    private boolean run() {
        check("create topics", this::create);
        for (String codec : Dataset.CODECS) {
            if (!check("produce " + codec, () -> produce(codec))) {
                for (String name : List.of("consume ", "list offsets ")) {
                    failed++;
                    System.out.println("FAIL " + name + codec + ": not run because the produce check failed");
                }
                continue;
            }
            check("consume " + codec, () -> consume(codec));
            check("list offsets " + codec, () -> offsets(codec));
        }
        for (String codec : Dataset.CODECS) {
            check("large batches " + codec, () -> text(codec));
        }
        check("seek into a batch", this::seek);
        check("offset of the max timestamp", this::maxTimestamp);
        check("bulk produce and consume", this::bulk);
        check("acks 1", () -> acks("1"));
        check("acks 0", () -> acks("0"));
        check("fetch waits for a record", this::tail);
        check("topic auto-creation", this::autoCreate);
        check("oversized record is rejected", this::tooLarge);
        check("record just under the size limit", this::justUnderLimit);
        check("delete topic", this::delete);
        new Groups(client, prefix, this::check).run();
        new ConsumerGroups(client, prefix, this::check).run();
        new Administration(client, prefix, this::check).run();
        System.out.println(passed + " passed, " + failed + " failed");
        return failed == 0 && passed > 0;
    }

    private boolean check(String name, Body body) {
        try {
            body.run();
        } catch (Exception | AssertionError error) {
            failed++;
            System.out.println("FAIL " + name + ": " + error);
            error.printStackTrace();
            return false;
        }
        passed++;
        System.out.println("ok   " + name);
        return true;
    }

    private String topic(String part) {
        return prefix + "-" + part;
    }

    static void expect(String what, Object got, Object expected) {
        if (!got.equals(expected)) {
            throw new AssertionError(what + ": got " + got + ", expected " + expected);
        }
    }

    static void until(String what, Callable<Boolean> condition) throws Exception {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(Client.TIMEOUT_S);
        while (!condition.call()) {
            if (System.nanoTime() > end) {
                throw new AssertionError("timed out after " + Client.TIMEOUT_S + " s waiting for: " + what);
            }
            Thread.sleep(50);
        }
    }

    private void create() throws Exception {
        Map<String, String> limits = new HashMap<>(RETAIN_FOREVER);
        limits.put("max.message.bytes", Integer.toString(Dataset.TOPIC_LIMIT));
        Map<String, Integer> expected = new HashMap<>();
        for (String codec : Dataset.CODECS) {
            client.createTopic(topic(codec), Dataset.PARTITIONS, limits);
            expected.put(topic(codec), Dataset.PARTITIONS);
        }
        List<String> parts = new ArrayList<>(List.of("bulk", "acks-0", "acks-1", "tail", "limit"));
        Dataset.CODECS.forEach(codec -> parts.add("text-" + codec));
        for (String part : parts) {
            client.createTopic(topic(part), 1, RETAIN_FOREVER);
            expected.put(topic(part), 1);
        }
        until("all topics listed with their leaders",
                () -> client.topics().entrySet().containsAll(expected.entrySet()));
    }

    private void produce(String codec) throws Exception {
        List<Dataset.Item> items = Dataset.allRecords(codec);
        List<Long> offsets = client.produce(topic(codec), items, codec, "all");
        for (int at = 0; at < items.size(); at++) {
            expect("offset of record " + at, offsets.get(at), (long) at / Dataset.PARTITIONS);
        }
    }

    private void consume(String codec) {
        for (int partition = 0; partition < Dataset.PARTITIONS; partition++) {
            List<Dataset.Item> expected = Dataset.recordsOf(codec, partition);
            compare(client.read(topic(codec), partition, 0, expected.size(), null), expected, 0);
        }
    }

    private static void compare(List<Client.ConsumedItem> got, List<Dataset.Item> expected, long start) {
        expect("number of records", got.size(), expected.size());
        for (int at = 0; at < expected.size(); at++) {
            expect("offset", got.get(at).offset(), start + at);
            String difference = Dataset.difference(got.get(at).item(), expected.get(at));
            if (difference != null) {
                throw new AssertionError("offset " + (start + at) + ": " + difference);
            }
        }
    }

    private void offsets(String codec) {
        for (int partition = 0; partition < Dataset.PARTITIONS; partition++) {
            List<Dataset.Item> items = Dataset.recordsOf(codec, partition);
            expect("start offset", client.beginning(topic(codec), partition), 0L);
            expect("end offset", client.end(topic(codec), partition), (long) items.size());
            TreeSet<Long> timestamps = new TreeSet<>();
            items.forEach(item -> timestamps.add(item.timestamp()));
            List<Long> targets = new ArrayList<>(timestamps);
            targets.add(0L);
            targets.add(timestamps.first() + 7001);
            targets.add(timestamps.last() + 1);
            for (long timestamp : targets) {
                expect("offset at " + timestamp, client.offsetForTime(topic(codec), partition, timestamp),
                        Dataset.firstAtOrAfter(items, timestamp));
            }
        }
    }

    /** Checks JSON text in batches close to the broker's default size limit of about 1 MB. */
    private void text(String codec) throws Exception {
        String topic = topic("text-" + codec);
        List<Dataset.Item> items = Dataset.textRecords();
        client.produceText(topic, items, codec);
        compare(client.read(topic, 0, 0, items.size(), null), items, 0);
    }

    private void seek() {
        List<Dataset.Item> items = Dataset.recordsOf("zstd", 1);
        for (int start : new int[] {7, 19, 20, 21, 22, items.size() - 1}) {
            compare(client.read(topic("zstd"), 1, start, 1, null),
                    items.subList(start, start + 1), start);
        }
    }

    private void maxTimestamp() throws Exception {
        for (String codec : Dataset.CODECS) {
            List<Dataset.Item> items = Dataset.recordsOf(codec, 2);
            long maxTimestamp = items.stream().mapToLong(Dataset.Item::timestamp).max().orElseThrow();
            expect("offset in " + codec, client.atMaxTimestamp(topic(codec), 2),
                    Dataset.firstAtOrAfter(items, maxTimestamp));
        }
    }

    private void bulk() throws Exception {
        List<Dataset.Item> items = Dataset.bulkRecords(Dataset.BULK_RECORDS);
        List<Long> offsets = client.produce(topic("bulk"), items, "none", "all");
        for (int at = 0; at < items.size(); at++) {
            expect("offset of record " + at, offsets.get(at), (long) at);
        }
        compare(client.read(topic("bulk"), 0, 0, items.size(), null), items, 0);
        expect("end offset", client.end(topic("bulk"), 0), (long) items.size());
    }

    private void acks(String acks) throws Exception {
        String topic = topic("acks-" + acks);
        List<Dataset.Item> items = Dataset.bulkRecords(100);
        client.produce(topic, items, "none", acks);
        until("all records in the log", () -> client.end(topic, 0) == items.size());
        compare(client.read(topic, 0, 0, items.size(), null), items, 0);
    }

    /** Checks that a consumer waiting at the end of the log receives the next record. */
    private void tail() throws Exception {
        List<Dataset.Item> items = Dataset.bulkRecords(2);
        client.produce(topic("tail"), items.subList(0, 1), "none", "all");
        CountDownLatch first = new CountDownLatch(1);
        List<Client.ConsumedItem> got = new ArrayList<>();
        Thread reader = new Thread(() -> got.addAll(client.read(topic("tail"), 0, 0, 2, first)));
        reader.start();
        boolean seen = first.await(Client.TIMEOUT_S, TimeUnit.SECONDS);
        if (seen) {
            client.produce(topic("tail"), items.subList(1, 2), "none", "all");
        }
        reader.join(TimeUnit.SECONDS.toMillis(2 * Client.TIMEOUT_S));
        expect("first record seen", seen, true);
        compare(got, items, 0);
    }

    private void autoCreate() throws Exception {
        expect("topic exists before the first produce", client.topics().containsKey(topic("auto")), false);
        List<Dataset.Item> items = Dataset.bulkRecords(5);
        client.produce(topic("auto"), items, "none", "all");
        compare(client.read(topic("auto"), 0, 0, 5, null), items, 0);
        expect("partitions after auto-creation", client.topics().get(topic("auto")), 1);
    }

    private static List<Dataset.Item> single(int seed, int length) {
        byte[] value = Dataset.randomBytes(seed, length);
        return List.of(new Dataset.Item(0, null, value, List.of(), Dataset.BASE_MS));
    }

    private void tooLarge() throws Exception {
        try {
            client.produce(topic("limit"), single(99, Dataset.DEFAULT_LIMIT + 1), "none", "all");
        } catch (Client.RecordTooLarge expected) {
            return;
        }
        throw new AssertionError("the oversized record was accepted");
    }

    private void justUnderLimit() throws Exception {
        List<Dataset.Item> items = single(98, Dataset.DEFAULT_LIMIT - 200);
        client.produce(topic("limit"), items, "none", "all");
        compare(client.read(topic("limit"), 0, 0, 1, null), items, 0);
        expect("end offset", client.end(topic("limit"), 0), 1L);
    }

    private void delete() throws Exception {
        String topic = topic("bulk");
        client.deleteTopic(topic);
        until("topic no longer listed", () -> !client.topics().containsKey(topic));
        client.createTopic(topic, 1, RETAIN_FOREVER);
        until("topic listed again", () -> Integer.valueOf(1).equals(client.topics().get(topic)));
        expect("end offset of the recreated topic", client.end(topic, 0), 0L);
    }
}
