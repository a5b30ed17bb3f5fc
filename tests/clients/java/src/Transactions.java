import java.io.BufferedReader;
import java.io.File;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The {@code --transactions} and {@code --teller} modes, which tests/clients/README.md describes. */
final class Transactions {
    private static final int ABORT_EVERY = 5;
    private static final Duration POLL_TIMEOUT = Duration.ofMillis(100);
    private static final String REQUEST_TIMEOUT_MS = System.getenv().getOrDefault("REQUEST_TIMEOUT_MS", "30000");

    private final String bootstrap;
    private final String id;
    private final KafkaProducer<String, String> producer;

    Transactions(String bootstrap, String id) {
        this.bootstrap = bootstrap;
        this.id = id;
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", bootstrap,
                "transactional.id", System.getenv().getOrDefault("TRANSACTIONAL_ID", id),
                "request.timeout.ms", REQUEST_TIMEOUT_MS);
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    /** Runs each command from stdin and prints its result. */
    void runCommands() {
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
            try {
                System.out.println("done " + execute(line.split(" ")));
            } catch (Exception error) {
                System.out.println("error " + error + " " + error.getCause());
            }
        });
    }

    private String execute(String[] words) throws Exception {
        switch (words[0]) {
            case "init" -> producer.initTransactions();
            case "begin" -> producer.beginTransaction();
            case "send" -> producer.send(new ProducerRecord<>(words[1], words[2])).get();
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "read" -> {
                return read(words[1], words[2], words[3]);
            }
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        }
        return "";
    }

    private String read(String topic, String isolation, String last) {
        List<String> values = new ArrayList<>();
        try (var consumer = consumer(Map.of("isolation.level", isolation))) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            while (!values.contains(last)) {
                consumer.poll(POLL_TIMEOUT).forEach(record -> values.add(record.value()));
            }
        }
        return String.join(" ", values);
    }

    private KafkaConsumer<String, String> consumer(Map<String, Object> extra) {
        Map<String, Object> settings = new HashMap<>(extra);
        settings.put("bootstrap.servers", bootstrap);
        settings.put("request.timeout.ms", REQUEST_TIMEOUT_MS);
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", false);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    /** Books transfers until the process is killed or a call throws. */
    void runTeller(String ledger) {
        producer.initTransactions();
        var consumer = consumer(Map.of("group.id", id, "group.instance.id", id, "isolation.level", "read_committed"));
        consumer.subscribe(List.of(id));
        for (int count = 0; ; count++) {
            ConsumerRecords<String, String> transfers;
            do {
                transfers = consumer.poll(POLL_TIMEOUT);
            } while (transfers.isEmpty());
            if (count % ABORT_EVERY == 0) {
                book(consumer, transfers, ledger);
                producer.flush();
                waitAtGate("abort");
                producer.abortTransaction();
            }
            book(consumer, transfers, ledger);
            waitAtGate("commit");
            producer.commitTransaction();
        }
    }

    /** If the directory $GATES/name exists, creates "reached" in it and waits until the test removes that. */
    private static void waitAtGate(String name) {
        String gates = System.getenv("GATES");
        File gate = new File(gates, name + "/reached");
        boolean isCreated = gates != null && gate.mkdir();
        while (isCreated && gate.exists()) {
            LockSupport.parkNanos(10_000_000);
        }
    }

    /** Begins a transaction, and adds the entries and the offsets of the transfers to it. */
    private void book(
            KafkaConsumer<String, String> consumer, ConsumerRecords<String, String> transfers, String ledger) {
        producer.beginTransaction();
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        for (var transfer : transfers) {
            offsets.put(new TopicPartition(id, transfer.partition()), new OffsetAndMetadata(transfer.offset() + 1));
            String[] words = transfer.value().split(" ");
            for (String topic : List.of(ledger, id + "-journal")) {
                producer.send(new ProducerRecord<>(topic, words[1], words[0] + " -" + words[3]));
                producer.send(new ProducerRecord<>(topic, words[2], words[0] + " " + words[3]));
            }
        }
        producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
    }
}
