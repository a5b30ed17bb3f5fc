package example;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;
import org.testcontainers.junit.jupiter.Container;
import org.testcontainers.junit.jupiter.Testcontainers;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

@Testcontainers(disabledWithoutDocker = true)
class ContainerTest {
    @Container
    static final KafkaContainer BROKER = new KafkaContainer(
            DockerImageName.parse("localhost/chronik:0.1.0").asCompatibleSubstituteFor("apache/kafka"));

    @Test
    void orderIsDelivered() throws Exception {
        assertEquals("book", Orders.roundTrip(BROKER.getBootstrapServers(), "book"));
    }
}
