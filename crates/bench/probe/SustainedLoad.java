// Sustained load from Java producers with default settings, all in one JVM. Every value has 1,024 bytes.
//
//   produce BOOTSTRAP TOPIC [producers=4] [keys=false] [mb_per_s=0] [warm_up_s=10] [seconds=60] [pause=false]
//       Warms up, waits for all acknowledgments, and prints "ready". With pause=true it then waits for a line on stdin.
//       Measures, and prints "produced" with the results. mb_per_s is the total offered rate, and 0 means full speed.
//       The warm-up has the same rate, unless warm_up_mb_per_s is set.
//   read BOOTSTRAP TOPIC records=N
//       Reads the whole topic, and fails unless it has N records. N is the `total` that `produce` printed.

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.ByteBufferDeserializer;

public final class SustainedLoad {
    private static final int VALUE_BYTES = 1024;
    /** Records are scheduled on multiples of this interval, because a wakeup per record costs too much CPU time. */
    private static final long TICK_NS = 1_000_000;
    private static final long READ_STALL_TIMEOUT_NS = 60_000_000_000L;

    private final Map<String, String> options = new HashMap<>(Map.of(
        "producers", "4", "keys", "false", "mb_per_s", "0", "warm_up_s", "10", "seconds", "60", "pause", "false",
        "records", "0", "warm_up_mb_per_s", ""));
    private final Map<String, Object> config = new HashMap<>();
    private final String topic;

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        var load = new SustainedLoad(args);
        switch (args[0]) {
            case "produce" -> load.produce();
            case "read" -> load.read();
            default -> fail("unknown mode " + args[0]);
        }
    }

    private SustainedLoad(String[] args) {
        if (args.length < 3) fail("usage: produce|read BOOTSTRAP TOPIC [NAME=VALUE...]");
        config.put("bootstrap.servers", args[1]);
        topic = args[2];
        for (int i = 3; i < args.length; i++) {
            String[] pair = args[i].split("=", 2);
            if (pair.length < 2 || options.replace(pair[0], pair[1]) == null) fail("unknown option " + args[i]);
        }
        options.replace("warm_up_mb_per_s", "", options.get("mb_per_s"));
    }

    static void fail(Object cause) {
        System.err.println("error " + cause);
        Runtime.getRuntime().halt(1);
    }

    private double number(String name) {
        return Double.parseDouble(options.get(name));
    }

    private void produce() throws Exception {
        var producers = new ArrayList<KafkaProducer<byte[], byte[]>>();
        for (int i = 0; i < number("producers"); i++) {
            producers.add(new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer()));
            producers.get(i).partitionsFor(topic);
        }
        long warmUpRecords = runPhase(producers, number("warm_up_mb_per_s"), number("warm_up_s")).count;
        System.out.println("ready");
        if (Boolean.parseBoolean(options.get("pause")) && System.in.read() < 0) fail("stdin was closed");

        double cpuBefore = cpuSeconds();
        long start = System.nanoTime();
        Histogram latencies = runPhase(producers, number("mb_per_s"), number("seconds"));
        double seconds = (System.nanoTime() - start) / 1e9;
        long bytes = latencies.count * VALUE_BYTES;
        System.out.println(String.format(Locale.ROOT,
            "produced records=%d total=%d bytes=%d seconds=%.3f mb_per_s=%.2f p50_ms=%.2f p99_ms=%.2f max_ms=%.2f"
                + " client_cpu_s=%.2f",
            latencies.count, warmUpRecords + latencies.count, bytes, seconds, bytes / 1e6 / seconds,
            latencies.quantileMs(0.5), latencies.quantileMs(0.99), latencies.quantileMs(1), cpuSeconds() - cpuBefore));
        producers.forEach(KafkaProducer::close);
    }

    private static double cpuSeconds() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toMillis() / 1e3;
    }

    /** Sends from all producers for the given time, and returns the latencies when every record is acknowledged. */
    private Histogram runPhase(List<KafkaProducer<byte[], byte[]>> producers, double mbPerSecond, double seconds)
            throws Exception {
        double intervalNs = mbPerSecond == 0 ? 0 : VALUE_BYTES * 1e3 * producers.size() / mbPerSecond;
        long lengthNs = (long) (seconds * 1e9);
        var latencies = new Histogram();
        var threads = new ArrayList<Thread>();
        var seeds = new SplittableRandom(1);
        long start = System.nanoTime();
        for (var producer : producers) {
            var random = seeds.split();
            threads.add(new Thread(() -> latencies.addAll(send(producer, random, start, lengthNs, intervalNs))));
        }
        threads.forEach(Thread::start);
        for (var thread : threads) thread.join();
        return latencies;
    }

    /** Measures from the scheduled time, so the latency includes the time for which a full buffer blocks a record. */
    private Histogram send(KafkaProducer<byte[], byte[]> producer, SplittableRandom random, long start, long lengthNs,
            double intervalNs) {
        // The producer copies both arrays before `send` returns.
        byte[] key = Boolean.parseBoolean(options.get("keys")) ? new byte[8] : null;
        byte[] value = new byte[VALUE_BYTES];
        random.nextBytes(value);

        var latencies = new Histogram();
        long sent = 0;
        for (long now = System.nanoTime(); now - start < lengthNs; now = System.nanoTime()) {
            long scheduled = intervalNs == 0 ? now : start + (long) (sent * intervalNs) / TICK_NS * TICK_NS;
            if (scheduled > now) {
                LockSupport.parkNanos(scheduled - now);
                continue;
            }
            if (key != null) random.nextBytes(key);
            producer.send(new ProducerRecord<>(topic, key, value), (metadata, error) -> {
                if (error != null) fail(error);
                latencies.add(System.nanoTime() - scheduled);
            });
            sent++;
        }
        producer.flush();
        if (latencies.count != sent) fail(latencies.count + " of " + sent + " records were acknowledged");
        return latencies;
    }

    private void read() {
        config.putAll(Map.of("max.poll.records", 50_000, "receive.buffer.bytes", -1, "auto.offset.reset", "earliest"));
        long records = 0;
        try (var consumer = new KafkaConsumer<ByteBuffer, ByteBuffer>(
                config, new ByteBufferDeserializer(), new ByteBufferDeserializer())) {
            consumer.assign(
                consumer.partitionsFor(topic).stream().map(p -> new TopicPartition(topic, p.partition())).toList());
            var unread = new HashMap<>(consumer.endOffsets(consumer.assignment()));
            long lastRecordAt = System.nanoTime();
            while (!unread.isEmpty()) {
                var polled = consumer.poll(Duration.ofMillis(200));
                for (var record : polled) {
                    if (record.serializedValueSize() != VALUE_BYTES) fail("wrong value size in " + record);
                }
                records += polled.count();
                if (!polled.isEmpty()) lastRecordAt = System.nanoTime();
                if (System.nanoTime() - lastRecordAt > READ_STALL_TIMEOUT_NS) fail("stalled at record " + records);
                unread.entrySet().removeIf(end -> consumer.position(end.getKey()) >= end.getValue());
            }
        }
        if (records != (long) number("records")) fail("read " + records + " records of " + options.get("records"));
        System.out.println("read records=" + records);
    }

    /** Latencies in buckets that are under 1% wide. A bucket is a float's exponent and seven bits of its mantissa. */
    private static final class Histogram {
        private final long[] buckets = new long[1 << 15];
        private long count;

        void add(long latencyNs) {
            buckets[Float.floatToRawIntBits(latencyNs) >> 16]++;
            count++;
        }

        synchronized void addAll(Histogram other) {
            for (int i = 0; i < buckets.length; i++) buckets[i] += other.buckets[i];
            count += other.count;
        }

        /** Returns the upper bound of the bucket that contains the quantile. */
        double quantileMs(double quantile) {
            int next = 0;
            for (long seen = 0; seen < quantile * count; next++) seen += buckets[next];
            return Float.intBitsToFloat(next << 16) / 1e6;
        }
    }
}
