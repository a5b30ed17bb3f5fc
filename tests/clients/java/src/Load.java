import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The {@code --load} mode: produces as fast as possible with default settings. See tests/clients/README.md. */
final class Load {
    private static final int SENDS_PER_CLOCK_READ = 100;

    private Load() {}

    static void runCommands(long durationMs) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            byte[] value = new byte[Integer.parseInt(words[2])];
            new SplittableRandom().nextBytes(value);
            try (KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(
                    Map.of("bootstrap.servers", words[0]), new ByteArraySerializer(), new ByteArraySerializer())) {
                producer.send(new ProducerRecord<>(words[1], value)).get();
                System.out.println("ready");
                input.readLine();
                System.out.println(produce(producer, words[1], value, durationMs));
            }
        }
    }

    private static String produce(KafkaProducer<byte[], byte[]> producer, String topic, byte[] value, long durationMs) {
        AtomicLong acked = new AtomicLong();
        Callback count = (metadata, error) -> acked.addAndGet(error == null ? 1 : 0);
        long sent = 0;
        long start = System.nanoTime();
        while (System.nanoTime() - start < TimeUnit.MILLISECONDS.toNanos(durationMs)) {
            for (int at = 0; at < SENDS_PER_CLOCK_READ; at++, sent++) {
                producer.send(new ProducerRecord<>(topic, value), count);
            }
        }
        producer.flush();
        return "sent=" + sent + " acked=" + acked + " elapsed_us=" + (System.nanoTime() - start) / 1000;
    }
}
