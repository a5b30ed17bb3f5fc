import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.AlterConfigsOptions;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.FeatureUpdate;
import org.apache.kafka.clients.admin.FeatureUpdate.UpgradeType;
import org.apache.kafka.clients.admin.FinalizedVersionRange;
import org.apache.kafka.clients.admin.ListConfigResourcesOptions;
import org.apache.kafka.clients.admin.UpdateFeaturesOptions;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.InvalidConfigurationException;
import org.apache.kafka.common.errors.InvalidRequestException;
import org.apache.kafka.common.errors.InvalidUpdateVersionException;
import org.apache.kafka.common.errors.UnsupportedVersionException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Checks for feature versions (KIP-584) and logger levels (KIP-412). Each check restores the state it changes. */
final class Administration {
    private static final String GROUP_VERSION = "group.version";
    private static final String ROOT = "root";

    private final Client client;
    private final Admin admin;
    private final String prefix;
    private final Main.Checks checks;

    Administration(Client client, String prefix, Main.Checks checks) {
        this.client = client;
        this.admin = client.admin();
        this.prefix = prefix;
        this.checks = checks;
    }

    void run() {
        checks.check("feature versions and update errors match Kafka", this::features);
        checks.check("group.version=0 disables the consumer protocol", this::withoutConsumerProtocol);
        checks.check("logger levels are set and inherited", this::loggers);
        checks.check("logger level errors match Kafka", this::loggerErrors);
    }

    private static <T> T get(KafkaFuture<T> future) throws Exception {
        return future.get(Client.TIMEOUT_S, TimeUnit.SECONDS);
    }

    /** Checks that the request fails with this exception type and a message with this prefix and suffix. */
    private static void expectError(KafkaFuture<?> future, Class<?> error, String start, String end) throws Exception {
        try {
            get(future);
        } catch (ExecutionException failure) {
            Throwable cause = failure.getCause();
            String message = String.valueOf(cause.getMessage());
            if (error.isInstance(cause) && message.startsWith(start) && message.endsWith(end)) {
                return;
            }
            throw new AssertionError("request failed with an unexpected error: " + cause);
        }
        throw new AssertionError("request succeeded, but expected the error: " + start + "..." + end);
    }

    private short level() throws Exception {
        var features = get(admin.describeFeatures().featureMetadata());
        FinalizedVersionRange found = features.finalizedFeatures().get(GROUP_VERSION);
        if (found == null) {
            return 0;
        }
        Main.expect("minimum and maximum finalized level", found.minVersionLevel(), found.maxVersionLevel());
        return found.maxVersionLevel();
    }

    private KafkaFuture<Void> update(String feature, int level, UpgradeType type, boolean validateOnly) {
        return admin.updateFeatures(Map.of(feature, new FeatureUpdate((short) level, type)),
                new UpdateFeaturesOptions().validateOnly(validateOnly)).all();
    }

    private void features() throws Exception {
        var supported = get(admin.describeFeatures().featureMetadata()).supportedFeatures().get(GROUP_VERSION);
        Main.expect("minimum supported version", supported.minVersion(), (short) 0);
        Main.expect("maximum supported version", supported.maxVersion(), (short) 1);
        Main.expect("level", level(), (short) 1);
        String all = "The update failed for all features since the following feature had an error: ";
        Class<?> error = InvalidUpdateVersionException.class;
        expectError(update(GROUP_VERSION, 2, UpgradeType.UPGRADE, false), error,
                all + "Invalid update version 2 for feature group.version. Local controller ",
                " only supports versions 0-1");
        expectError(update("no.such", 1, UpgradeType.UPGRADE, false), error,
                all + "Invalid update version 1 for feature no.such. Local controller ",
                " does not support this feature.");
        expectError(update("no.such", 0, UpgradeType.SAFE_DOWNGRADE, false), error,
                all + "Invalid update version 0 for feature no.such. ", "Feature no.such not found.");
        get(update(GROUP_VERSION, 0, UpgradeType.SAFE_DOWNGRADE, true));
        get(update(GROUP_VERSION, 1, UpgradeType.UPGRADE, false));
        Main.expect("level", level(), (short) 1);
    }

    private void withoutConsumerProtocol() throws Exception {
        String topic = prefix + "-no-protocol";
        client.createTopic(topic, 1, Map.of());
        get(update(GROUP_VERSION, 0, UpgradeType.UNSAFE_DOWNGRADE, false));
        try (KafkaConsumer<byte[], byte[]> consumer = consumer(topic)) {
            Main.until("finalized level 0", () -> level() == 0);
            expectError(update(GROUP_VERSION, 1, UpgradeType.SAFE_DOWNGRADE, false),
                    InvalidUpdateVersionException.class, "", "Can't downgrade to a newer version.");
            Main.until("the consumer to be rejected", () -> {
                try {
                    consumer.poll(Duration.ofMillis(200));
                    return false;
                } catch (UnsupportedVersionException error) {
                    return true;
                }
            });
        } finally {
            get(update(GROUP_VERSION, 1, UpgradeType.UPGRADE, false));
            Main.until("finalized level 1", () -> level() == 1);
        }
    }

    private KafkaConsumer<byte[], byte[]> consumer(String topic) {
        Map<String, Object> config = new HashMap<>();
        config.put("bootstrap.servers", client.bootstrap());
        config.put("group.id", topic);
        config.put("group.protocol", "consumer");
        var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    /** Returns the BROKER_LOGGER resource of each broker. */
    private List<ConfigResource> brokers() throws Exception {
        return get(admin.describeCluster().nodes()).stream().map(Node::idString).sorted()
                .map(id -> new ConfigResource(ConfigResource.Type.BROKER_LOGGER, id)).toList();
    }

    private ConfigResource broker() throws Exception {
        return brokers().get(0);
    }

    private Map<String, String> levels() throws Exception {
        ConfigResource broker = broker();
        Map<String, String> levels = new TreeMap<>();
        for (ConfigEntry entry : get(admin.describeConfigs(List.of(broker)).all()).get(broker).entries()) {
            Main.expect("source", entry.source(), ConfigEntry.ConfigSource.DYNAMIC_BROKER_LOGGER_CONFIG);
            levels.put(entry.name(), entry.value());
        }
        return levels;
    }

    /** Returns a leaf logger whose level equals the root logger's level. */
    private String logger() throws Exception {
        Map<String, String> levels = levels();
        List<String> leaves = new ArrayList<>();
        for (String name : levels.keySet()) {
            boolean leaf = levels.keySet().stream().filter(other -> other.startsWith(name)).count() == 1;
            if (leaf && !name.equals(ROOT) && levels.get(name).equals(levels.get(ROOT))) {
                leaves.add(name);
            }
        }
        return leaves.get(0);
    }

    private KafkaFuture<Void> alter(boolean validateOnly, AlterConfigOp... changes) throws Exception {
        return admin.incrementalAlterConfigs(Map.of(broker(), List.of(changes)),
                new AlterConfigsOptions().validateOnly(validateOnly)).all();
    }

    private static AlterConfigOp set(String logger, String level) {
        return new AlterConfigOp(new ConfigEntry(logger, level), AlterConfigOp.OpType.SET);
    }

    private static AlterConfigOp delete(String logger) {
        return new AlterConfigOp(new ConfigEntry(logger, ""), AlterConfigOp.OpType.DELETE);
    }

    private void loggers() throws Exception {
        var listed = get(admin.listConfigResources(Set.of(ConfigResource.Type.BROKER_LOGGER),
                new ListConfigResourcesOptions()).all());
        Main.expect("listed", Set.copyOf(listed), Set.copyOf(brokers()));
        String logger = logger();
        String root = levels().get(ROOT);
        String other = root.equals("WARN") ? "ERROR" : "WARN";
        get(alter(true, set(logger, "TRACE")));
        Main.expect("level after a validate-only request", levels().get(logger), root);
        try {
            for (String level : List.of("TRACE", "DEBUG", "INFO", "WARN", "ERROR")) {
                get(alter(false, set(logger, level)));
                Main.expect("level", levels().get(logger), level);
            }
            get(alter(false, set(logger, "FATAL")));
            get(alter(false, delete(logger), set(ROOT, other)));
            Main.expect("inherited level", levels().get(logger), other);
        } finally {
            get(alter(false, delete(logger), set(ROOT, root)));
        }
        Main.expect("inherited level", levels().get(logger), root);
    }

    private void loggerErrors() throws Exception {
        String logger = logger();
        Map<String, String> before = levels();
        Class<?> config = InvalidConfigurationException.class;
        Class<?> request = InvalidRequestException.class;
        expectError(alter(false, set(logger, "TRACE"), set("no.such", "INFO")), config,
                "Logger no.such does not exist!", "");
        expectError(alter(false, delete("no.such")), config, "Logger no.such does not exist!", "");
        expectError(alter(false, set(logger, "trace")), config,
                "Cannot set the log level of " + logger + " to trace as it is not a supported log level. ",
                "Valid log levels are DEBUG, ERROR, FATAL, INFO, TRACE, WARN");
        expectError(alter(false, delete(ROOT)), request,
                "Removing the log level of the root logger is not allowed", "");
        expectError(alter(false, set(logger, "INFO"), set(logger, "WARN")), request,
                "Error due to duplicate config keys", "");
        var append = new AlterConfigOp(new ConfigEntry(logger, "INFO"), AlterConfigOp.OpType.APPEND);
        expectError(alter(false, append), request,
                "APPEND operation is not allowed for the BROKER_LOGGER resource", "");
        Main.expect("levels", levels(), before);
    }
}
