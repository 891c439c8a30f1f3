import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Copies the topic `input` to `output` exactly once. The job fails once, at the value `fail`. */
public class Copy {
    private static volatile boolean hasFailed;

    public static void main(String[] args) throws Exception {
        var settings = new Configuration();
        for (String name : new String[] {
            "rest.address", "rest.bind-address", "jobmanager.rpc.address", "jobmanager.bind-host",
            "taskmanager.host", "taskmanager.bind-host"
        }) {
            settings.setString(name, "127.0.0.1");
        }
        var environment = StreamExecutionEnvironment.createLocalEnvironment(1, settings).enableCheckpointing(500);
        var source = KafkaSource.<String>builder()
                .setBootstrapServers(args[0])
                .setTopics("input")
                .setGroupId("flink")
                .setValueOnlyDeserializer(new SimpleStringSchema());
        var records = KafkaRecordSerializationSchema.<String>builder()
                .setTopic("output")
                .setValueSerializationSchema(new SimpleStringSchema());
        var sink = KafkaSink.<String>builder()
                .setBootstrapServers(args[0])
                .setRecordSerializer(records.build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("flink")
                // Flink's default of an hour exceeds transaction.max.timeout.ms, as it does on Kafka.
                .setProperty("transaction.timeout.ms", "600000");
        environment.fromSource(source.build(), WatermarkStrategy.noWatermarks(), "input").map(Copy::pass).sinkTo(sink.build());
        environment.execute();
    }

    private static String pass(String value) {
        if (value.equals("fail") && !hasFailed) {
            hasFailed = true;
            throw new IllegalStateException("the job must recover from its last checkpoint");
        }
        return value;
    }
}
