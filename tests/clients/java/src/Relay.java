import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HexFormat;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The {@code --relay} mode: produces the records read from stdin and prints each record's offset or error. */
record Relay(String bootstrap, boolean idempotent) {
    void run() {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "enable.idempotence", idempotent);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
                String[] words = line.split(" ", -1);
                producer.send(parseRecord(words), (stored, error) ->
                        System.out.println(words[0] + (error == null ? " at " + stored.offset() : " failed " + error)));
            });
        }
    }

    private static ProducerRecord<byte[], byte[]> parseRecord(String[] words) {
        var record = new ProducerRecord<>(
                words[1], Integer.valueOf(words[2]), Long.valueOf(words[3]), decode(words[4]), decode(words[5]));
        for (int at = 6; at < words.length; at += 2) {
            record.headers().add(words[at], decode(words[at + 1]));
        }
        return record;
    }

    private static byte[] decode(String word) {
        return word.equals("-") ? null : HexFormat.of().parseHex(word);
    }
}
