import java.io.FileInputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.typeinfo.TypeInformation;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.java.tuple.Tuple3;
import org.apache.flink.configuration.ConfigurationUtils;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.reader.deserializer.KafkaRecordDeserializationSchema;
import org.apache.flink.runtime.state.StateSnapshotContext;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;
import org.apache.flink.util.Collector;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;

/**
 * Copies each partition of a topic to the same partition of another topic, with Flink's exactly-once sink. Usage:
 * {@code Copy FLINK_PROPERTIES_FILE KAFKA_PROPERTIES_FILE INPUT_TOPIC OUTPUT_TOPIC STALL_FILE}.
 *
 * <p>The job runs in a MiniCluster in this JVM, and represents a record as its partition, key and value.
 */
public final class Copy {
    private static final TypeInformation<Tuple3<Integer, byte[], byte[]>> RECORD =
        Types.TUPLE(Types.INT, Types.PRIMITIVE_ARRAY(Types.BYTE), Types.PRIMITIVE_ARRAY(Types.BYTE));

    public static void main(String[] args) throws Exception {
        Properties kafka = load(args[1]);
        String output = args[3];
        var source = KafkaSource.<Tuple3<Integer, byte[], byte[]>>builder()
            .setProperties(kafka)
            .setTopics(args[2])
            .setDeserializer(new Deserializer())
            .build();
        var sink = KafkaSink.<Tuple3<Integer, byte[], byte[]>>builder()
            .setKafkaProducerConfig(kafka)
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("flink")
            .setRecordSerializer((copy, context, time) -> new ProducerRecord<>(output, copy.f0, copy.f1, copy.f2))
            .build();
        var flink = ConfigurationUtils.createConfiguration(load(args[0]));
        var environment = StreamExecutionEnvironment.getExecutionEnvironment(flink);
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "source")
            .transform("stall", RECORD, new Stall(args[4]))
            .sinkTo(sink);
        environment.execute();
    }

    private static Properties load(String path) throws Exception {
        Properties settings = new Properties();
        try (var file = new FileInputStream(path)) {
            settings.load(file);
        }
        return settings;
    }

    private static final class Deserializer
        implements KafkaRecordDeserializationSchema<Tuple3<Integer, byte[], byte[]>> {
        @Override
        public void deserialize(ConsumerRecord<byte[], byte[]> record, Collector<Tuple3<Integer, byte[], byte[]>> out) {
            out.collect(Tuple3.of(record.partition(), record.key(), record.value()));
        }

        @Override
        public TypeInformation<Tuple3<Integer, byte[], byte[]>> getProducedType() {
            return RECORD;
        }
    }

    /**
     * An operator that forwards records. If the stall file exists, it blocks subtask 0 between the next checkpoint and
     * the commit of that checkpoint's transaction. Another subtask prints the checkpoint's ID after its own commit.
     */
    private static final class Stall<T> extends AbstractStreamOperator<T> implements OneInputStreamOperator<T, T> {
        private static volatile long stalledCheckpoint = -1;
        private final String file;
        private boolean hasNewRecords;

        Stall(String file) {
            this.file = file;
        }

        @Override
        public void processElement(StreamRecord<T> record) {
            hasNewRecords = true;
            output.collect(record);
        }

        @Override
        public void snapshotState(StateSnapshotContext context) {
            boolean isFirstSubtask = getRuntimeContext().getTaskInfo().getIndexOfThisSubtask() == 0;
            if (isFirstSubtask && hasNewRecords && Files.exists(Path.of(file))) {
                stalledCheckpoint = context.getCheckpointId();
                // The subtask's thread runs this after the snapshot and before the notification that makes it commit.
                getContainingTask().getMailboxExecutorFactory().createExecutor(0)
                    .execute(() -> Thread.sleep(Long.MAX_VALUE), "stall");
            }
            hasNewRecords = false;
        }

        /** Runs after the sink's commit, because Flink notifies chained operators in reverse order. */
        @Override
        public void notifyCheckpointComplete(long checkpoint) {
            if (checkpoint == stalledCheckpoint) {
                System.out.println(checkpoint);
            }
        }
    }
}
