import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HexFormat;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Produces the records that come on the standard input, and prints what became of each. */
record Relay(String bootstrap, boolean idempotent) {
    void run() {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "enable.idempotence", idempotent);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
                String[] words = line.split(" ", -1);
                producer.send(relayed(words), (stored, error) ->
                        System.out.println(words[0] + (error == null ? " at " + stored.offset() : " failed " + error)));
            });
        }
    }

    private static ProducerRecord<byte[], byte[]> relayed(String[] words) {
        var record = new ProducerRecord<>(
                words[1], Integer.valueOf(words[2]), Long.valueOf(words[3]), decoded(words[4]), decoded(words[5]));
        for (int at = 6; at < words.length; at += 2) {
            record.headers().add(words[at], decoded(words[at + 1]));
        }
        return record;
    }

    private static byte[] decoded(String word) {
        return word.equals("-") ? null : HexFormat.of().parseHex(word);
    }
}
