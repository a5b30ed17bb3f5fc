import java.io.FileInputStream;
import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

/**
 * Sums orders by customer. Usage: {@code Sums PROPERTIES_FILE ORDERS_TOPIC SUMS_TOPIC}.
 *
 * <p>An order has the order number as its key and "CUSTOMER AMOUNT" as its value. A sum has the customer as its key
 * and "SUM NUMBER" as its value; NUMBER is the highest order number included. A customer's orders are spread over
 * several partitions, so the topology uses both a repartition topic and a changelog topic.
 */
public final class Sums {
    public static void main(String[] args) throws Exception {
        Properties settings = new Properties();
        try (var file = new FileInputStream(args[0])) {
            settings.load(file);
        }
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(args[1])
            .map((number, order) -> {
                String[] words = order.split(" ");
                return new KeyValue<>(words[0], words[1] + " " + number);
            })
            .groupByKey()
            .reduce(Sums::add)
            .toStream()
            .to(args[2]);
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        // Exit the process if a stream thread fails, so that the test notices the failure.
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close(Duration.ofSeconds(60))));
        streams.start();
    }

    private static String add(String sum, String order) {
        String[] a = sum.split(" ");
        String[] b = order.split(" ");
        long total = Long.parseLong(a[0]) + Long.parseLong(b[0]);
        return total + " " + Math.max(Long.parseLong(a[1]), Long.parseLong(b[1]));
    }
}
