// Work that competes with the producers of SustainedLoad.java.
//
//   backlog|replica|cleanup BOOTSTRAP SECONDS
//
// Prepares an amount of work in proportion to SECONDS, prints "ready", and waits for a line on stdin. Then does the
// work, and prints "finished" with its rate in MB/s.

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.SplittableRandom;
import java.util.concurrent.Callable;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.ByteBufferDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;

public final class BackgroundTask {
    private static final int VALUE_BYTES = 1024;
    private static final int RECORDS_PER_SECOND = 40_000;

    private final String bootstrap;
    private final long records;
    private final Admin admin;

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> SustainedLoad.fail(error));
        var task = new BackgroundTask(args[1], Integer.parseInt(args[2]));
        Callable<Double> work = switch (args[0]) {
            case "backlog" -> task.prepareBacklog();
            case "replica" -> task.prepareReplica();
            case "cleanup" -> task.prepareCleanup();
            default -> throw new IllegalArgumentException("unknown task " + args[0]);
        };
        System.out.println("ready");
        if (System.in.read() < 0) SustainedLoad.fail("stdin was closed");

        long start = System.nanoTime();
        double amount = work.call();
        System.out.println("finished rate=" + amount / ((System.nanoTime() - start) / 1e9));
    }

    private BackgroundTask(String bootstrap, int seconds) {
        this.bootstrap = bootstrap;
        records = (long) RECORDS_PER_SECOND * seconds;
        admin = Admin.create(Map.of("bootstrap.servers", bootstrap));
    }

    private Callable<Double> prepareBacklog() throws Exception {
        var consumer = consumer();
        consumer.assign(fill("backlog", 6, records, Map.of()));
        return () -> {
            for (long read = 0; read < records;) read += consumer.poll(Duration.ofSeconds(1)).count();
            return megabytes();
        };
    }

    private Callable<Double> prepareReplica() throws Exception {
        var moves = new HashMap<TopicPartition, Optional<NewPartitionReassignment>>();
        for (var partition : fill("replica", 6, records, Map.of())) {
            moves.put(partition, Optional.of(new NewPartitionReassignment(List.of(1, 2))));
        }
        return () -> {
            admin.alterPartitionReassignments(moves).all().get();
            while (!admin.listPartitionReassignments().reassignments().get().isEmpty()) Thread.sleep(200);
            return megabytes();
        };
    }

    /** Compaction removes half of one topic, and retention all of another. */
    private Callable<Double> prepareCleanup() throws Exception {
        long topicBytes = records / 2 * VALUE_BYTES;
        var config = Map.of("segment.bytes", Long.toString(topicBytes / 16));
        var compacted = fill("compacted", 1, records / 2, config).get(0);
        var expired = fill("expired", 1, records / 2, config).get(0);
        return () -> {
            set("compacted", "cleanup.policy", "compact");
            set("expired", "retention.ms", "1");
            while (size(compacted) > 0.56 * topicBytes || size(expired) > 0.1 * topicBytes) Thread.sleep(200);
            return megabytes();
        };
    }

    /** Creates a topic on node 1, and writes two records for each key. */
    private List<TopicPartition> fill(String topic, int partitions, long count, Map<String, String> topicConfig)
            throws Exception {
        var replicas = new HashMap<Integer, List<Integer>>();
        for (int i = 0; i < partitions; i++) replicas.put(i, List.of(1));
        admin.createTopics(List.of(new NewTopic(topic, replicas).configs(topicConfig))).all().get();

        byte[] value = new byte[VALUE_BYTES];
        new SplittableRandom(1).nextBytes(value);
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "batch.size", 128 << 10);
        try (var producer = new KafkaProducer<>(config, new LongSerializer(), new ByteArraySerializer())) {
            for (long i = 0; i < count; i++) {
                var sent = producer.send(new ProducerRecord<>(topic, (int) (i % partitions), i / 2, value),
                    (metadata, error) -> {
                        if (error != null) SustainedLoad.fail(error);
                    });
                // This waits until each partition's leader is ready.
                if (i < partitions) sent.get();
            }
        }
        return IntStream.range(0, partitions).mapToObj(i -> new TopicPartition(topic, i)).toList();
    }

    private KafkaConsumer<ByteBuffer, ByteBuffer> consumer() {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "group.id", "backlog",
            "enable.auto.commit", false, "auto.offset.reset", "earliest");
        return new KafkaConsumer<>(config, new ByteBufferDeserializer(), new ByteBufferDeserializer());
    }

    private void set(String topic, String name, String value) throws Exception {
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        var change = new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
    }

    private long size(TopicPartition partition) throws Exception {
        var directories = admin.describeLogDirs(List.of(1)).allDescriptions().get().get(1);
        return directories.values().iterator().next().replicaInfos().get(partition).size();
    }

    private double megabytes() {
        return records * VALUE_BYTES / 1e6;
    }
}
