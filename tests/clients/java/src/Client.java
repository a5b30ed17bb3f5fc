import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndTimestamp;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeader;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The Java client calls that the checks use. Calls have a timeout, so they throw instead of hanging. */
final class Client implements AutoCloseable {
    static final int TIMEOUT_S = 60;

    private final String bootstrap;
    private final Admin admin;

    /** The record was rejected because it exceeds the size limit (MESSAGE_TOO_LARGE). */
    static final class RecordTooLarge extends Exception {}

    /** A consumed record and its offset. */
    record ConsumedItem(long offset, Dataset.Item item) {}

    Client(String bootstrap) {
        this.bootstrap = bootstrap;
        admin = Admin.create(Map.of("bootstrap.servers", bootstrap,
                "default.api.timeout.ms", TIMEOUT_S * 1000));
    }

    String bootstrap() {
        return bootstrap;
    }

    Admin admin() {
        return admin;
    }

    void createTopic(String topic, int partitions, Map<String, String> config) throws Exception {
        NewTopic newTopic = new NewTopic(topic, partitions, (short) -1).configs(config);
        admin.createTopics(List.of(newTopic)).all().get(TIMEOUT_S, TimeUnit.SECONDS);
    }

    void deleteTopic(String topic) throws Exception {
        admin.deleteTopics(List.of(topic)).all().get(TIMEOUT_S, TimeUnit.SECONDS);
    }

    /** Returns each topic's number of partitions that have a leader, by topic name. */
    Map<String, Integer> topics() throws Exception {
        var names = admin.listTopics().names().get(TIMEOUT_S, TimeUnit.SECONDS);
        Map<String, Integer> counts = new TreeMap<>();
        for (TopicDescription topic : admin.describeTopics(names).allTopicNames()
                .get(TIMEOUT_S, TimeUnit.SECONDS).values()) {
            counts.put(topic.name(), (int) topic.partitions().stream()
                    .filter(p -> p.leader() != null && !p.leader().isEmpty()).count());
        }
        return counts;
    }

    /** Sends the records and waits for all acknowledgments. Returns each record's offset, or -1 with acks=0. */
    List<Long> produce(String topic, List<Dataset.Item> items, String codec, String acks)
            throws Exception {
        Map<String, Object> config = new HashMap<>();
        config.put("compression.type", codec);
        config.put("acks", acks);
        config.put("enable.idempotence", acks.equals("all"));
        config.put("max.request.size", Dataset.TOPIC_LIMIT);
        config.put("linger.ms", 5);
        config.put("request.timeout.ms", 10_000);
        config.put("delivery.timeout.ms", TIMEOUT_S * 1000);
        return send(topic, items, config);
    }

    /** Sends the records in full 1 MB batches, with otherwise default settings, and waits for all acknowledgments. */
    void produceText(String topic, List<Dataset.Item> items, String codec) throws Exception {
        send(topic, items, Map.of("compression.type", codec, "batch.size", 1_000_000, "linger.ms", 30_000));
    }

    private List<Long> send(String topic, List<Dataset.Item> items, Map<String, Object> settings) throws Exception {
        Map<String, Object> config = new HashMap<>(settings);
        config.put("bootstrap.servers", bootstrap);
        var bytes = new ByteArraySerializer();
        List<Long> offsets = new ArrayList<>();
        try (var producer = new KafkaProducer<byte[], byte[]>(config, bytes, bytes)) {
            List<Future<RecordMetadata>> sent = new ArrayList<>();
            for (Dataset.Item item : items) {
                List<Header> headers = new ArrayList<>();
                for (Dataset.Header h : item.headers()) {
                    headers.add(new RecordHeader(h.name(), h.value()));
                }
                sent.add(producer.send(new ProducerRecord<>(topic, item.partition(),
                        item.timestamp(), item.key(), item.value(), headers)));
            }
            producer.flush();
            for (Future<RecordMetadata> future : sent) {
                offsets.add(future.get(2 * TIMEOUT_S, TimeUnit.SECONDS).offset());
            }
        } catch (ExecutionException error) {
            if (error.getCause() instanceof RecordTooLargeException) {
                throw new RecordTooLarge();
            }
            throw error;
        }
        return offsets;
    }

    /** Returns {@code count} records starting at offset {@code start}, or fewer if the timeout expires. */
    List<ConsumedItem> read(String topic, int partition, long start, int count, CountDownLatch first) {
        List<ConsumedItem> got = new ArrayList<>();
        try (var consumer = consumer()) {
            TopicPartition tp = new TopicPartition(topic, partition);
            consumer.assign(List.of(tp));
            consumer.seek(tp, start);
            long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(TIMEOUT_S);
            while (got.size() < count && System.nanoTime() < end) {
                for (var record : consumer.poll(Duration.ofSeconds(1)).records(tp)) {
                    if (got.size() < count) {
                        got.add(new ConsumedItem(record.offset(), item(record)));
                    }
                }
                if (!got.isEmpty() && first != null) {
                    first.countDown();
                }
            }
        }
        return got;
    }

    private KafkaConsumer<byte[], byte[]> consumer() {
        var bytes = new ByteArrayDeserializer();
        return new KafkaConsumer<>(Map.of("bootstrap.servers", bootstrap,
                "auto.offset.reset", "none", "enable.auto.commit", false,
                "default.api.timeout.ms", TIMEOUT_S * 1000), bytes, bytes);
    }

    private static Dataset.Item item(ConsumerRecord<byte[], byte[]> record) {
        List<Dataset.Header> headers = new ArrayList<>();
        for (Header h : record.headers()) {
            headers.add(new Dataset.Header(h.key(), h.value()));
        }
        return new Dataset.Item(record.partition(), record.key(), record.value(), headers,
                record.timestamp());
    }

    long beginning(String topic, int partition) {
        TopicPartition tp = new TopicPartition(topic, partition);
        try (var consumer = consumer()) {
            return consumer.beginningOffsets(List.of(tp)).get(tp);
        }
    }

    long end(String topic, int partition) {
        TopicPartition tp = new TopicPartition(topic, partition);
        try (var consumer = consumer()) {
            return consumer.endOffsets(List.of(tp)).get(tp);
        }
    }

    /** Returns the first offset whose timestamp is at least {@code timestamp}, or -1 if there is none. */
    long offsetForTime(String topic, int partition, long timestamp) {
        TopicPartition tp = new TopicPartition(topic, partition);
        try (var consumer = consumer()) {
            OffsetAndTimestamp found = consumer.offsetsForTimes(Map.of(tp, timestamp)).get(tp);
            return found == null ? -1 : found.offset();
        }
    }

    /** Returns the offset of the record with the largest timestamp (KIP-734). */
    long atMaxTimestamp(String topic, int partition) throws Exception {
        TopicPartition tp = new TopicPartition(topic, partition);
        return admin.listOffsets(Map.of(tp, OffsetSpec.maxTimestamp())).partitionResult(tp)
                .get(TIMEOUT_S, TimeUnit.SECONDS).offset();
    }

    @Override
    public void close() {
        admin.close(Duration.ofSeconds(5));
    }
}
