import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** One command of the {@code --secured} mode. See README.md. */
final class Secured {
    private static final String SECURITY = "org.apache.kafka.common.security.";

    private final Map<String, String> command = new HashMap<>();
    private final String caFile;

    private record Load(KafkaProducer<String, String> producer, KafkaConsumer<String, String> consumer) {
        long sum(String... names) {
            return Stream.of(producer.metrics(), consumer.metrics())
                    .flatMap(metrics -> metrics.values().stream())
                    .filter(metric -> List.of(names).contains(metric.metricName().name()))
                    .mapToLong(metric -> ((Number) metric.metricValue()).longValue())
                    .sum();
        }
    }

    private Secured(String line, String caFile) {
        this.caFile = caFile;
        for (String field : line.split("&")) {
            String[] parts = field.split("=", 2);
            command.put(parts[0], URLDecoder.decode(parts[1], StandardCharsets.UTF_8));
        }
    }

    static void runCommands(String caFile) throws IOException {
        Map<String, Load> loads = new HashMap<>();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            try {
                System.out.println("done " + new Secured(line, caFile).execute(loads));
            } catch (Exception error) {
                List<Throwable> causes = Stream.<Throwable>iterate(error, e -> e != null, Throwable::getCause).toList();
                System.out.println("error " + causes.toString().replace('\n', ' '));
            }
        }
    }

    private String execute(Map<String, Load> loads) throws Exception {
        switch (command.get("action")) {
            case "produce":
                KafkaProducer<String, String> producer = producer();
                try {
                    write(producer, 1);
                    return "";
                } finally {
                    producer.close(Duration.ZERO);
                }
            case "consume":
                try (KafkaConsumer<String, String> consumer = consumer()) {
                    return read(consumer, 1);
                }
            default:
                Load load = loads.computeIfAbsent(command.get("topic"), topic -> new Load(producer(), consumer()));
                int count = Integer.parseInt(command.get("count"));
                write(load.producer(), count);
                read(load.consumer(), count);
                return load.sum("successful-reauthentication-total") + " "
                        + load.sum("connection-close-total", "failed-reauthentication-total", "record-retry-total");
        }
    }

    private void write(KafkaProducer<String, String> producer, int count) throws Exception {
        List<Future<?>> futures = new ArrayList<>();
        for (int key = 0; key < count; key++) {
            futures.add(producer.send(new ProducerRecord<>(command.get("topic"), "" + key, command.get("value"))));
        }
        for (Future<?> future : futures) {
            future.get();
        }
    }

    /** Consumes {@code count} records, commits their offsets and returns the last value. */
    private static String read(KafkaConsumer<String, String> consumer, int count) {
        List<String> values = new ArrayList<>();
        while (values.size() < count) {
            consumer.poll(Duration.ofSeconds(1)).forEach(record -> values.add(record.value()));
        }
        consumer.commitSync();
        return values.get(count - 1);
    }

    private KafkaProducer<String, String> producer() {
        return new KafkaProducer<>(settings(), new StringSerializer(), new StringSerializer());
    }

    private KafkaConsumer<String, String> consumer() {
        Map<String, Object> settings = settings();
        settings.putAll(Map.of("group.id", command.get("group"), "auto.offset.reset", "earliest"));
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(command.get("topic")));
        return consumer;
    }

    private Map<String, Object> settings() {
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", command.get("bootstrap"));
        settings.putAll(Map.of("ssl.truststore.type", "PEM", "ssl.truststore.location", caFile));
        if (command.containsKey("certificate")) {
            settings.put("security.protocol", "SSL");
            settings.putAll(Map.of("ssl.keystore.type", "PEM", "ssl.keystore.location", command.get("certificate")));
            return settings;
        }
        String mechanism = command.get("mechanism");
        settings.putAll(Map.of("security.protocol", "SASL_SSL", "sasl.mechanism", mechanism));
        if (mechanism.equals("OAUTHBEARER")) {
            System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", command.get("endpoint"));
            settings.put("sasl.jaas.config", SECURITY + "oauthbearer.OAuthBearerLoginModule required;");
            settings.put("sasl.login.callback.handler.class", SECURITY + "oauthbearer.OAuthBearerLoginCallbackHandler");
            settings.put("sasl.oauthbearer.token.endpoint.url", command.get("endpoint"));
            settings.put("sasl.oauthbearer.client.credentials.client.id", command.get("user"));
            settings.put("sasl.oauthbearer.client.credentials.client.secret", command.get("password"));
            return settings;
        }
        String module = SECURITY + (mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule");
        String token = command.containsKey("tokenauth") ? " tokenauth=true" : "";
        settings.put("sasl.jaas.config", "%s required username=\"%s\" password=\"%s\"%s;"
                .formatted(module, command.get("user"), command.get("password"), token));
        return settings;
    }
}
