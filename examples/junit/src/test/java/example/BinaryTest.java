package example;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;

import com.fasterxml.jackson.databind.ObjectMapper;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;

class BinaryTest {
    static Process broker;
    static String bootstrapServers;

    @BeforeAll
    static void startBroker() throws Exception {
        broker = new ProcessBuilder("chronik", "start", "--ephemeral", "--stop-with-parent",
                        "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--ready-file", "-")
                .redirectError(ProcessBuilder.Redirect.INHERIT)
                .start();
        String line = broker.inputReader().readLine();
        assertNotNull(line, "chronik exited before it was ready");
        bootstrapServers = new ObjectMapper().readTree(line).get("bootstrap_servers").asText();
    }

    @AfterAll
    static void stopBroker() throws Exception {
        if (broker != null) {
            broker.destroy();
            broker.waitFor();
        }
    }

    @Test
    void orderIsDelivered() throws Exception {
        assertEquals("book", Orders.roundTrip(bootstrapServers, "book"));
    }
}
