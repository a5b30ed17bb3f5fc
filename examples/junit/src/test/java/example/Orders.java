package example;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

final class Orders {
    /** Produces one record and returns the value that a consumer reads. Replace this with your application. */
    static String roundTrip(String bootstrapServers, String value) throws Exception {
        Map<String, Object> producerConfig = Map.of("bootstrap.servers", bootstrapServers);
        try (var producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("orders", value)).get();
        }
        Map<String, Object> consumerConfig =
                Map.of("bootstrap.servers", bootstrapServers, "group.id", "billing", "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(consumerConfig, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            return consumer.poll(Duration.ofSeconds(30)).iterator().next().value();
        }
    }
}
