import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Produces records without keys as fast as possible, with the default settings of Kafka's producer.
 *
 * <p>Each input line, {@code BOOTSTRAP TOPIC RECORDS SIZE NANOS}, runs one load with a new producer, which stops
 * sending after RECORDS or NANOS. The response is one line with the number of records and the nanoseconds until the
 * last acknowledgement. The program exits at the end of its input, or when a record fails.
 */
public final class DefaultProducer {
    private record Result(long records, long nanos) { }

    private DefaultProducer() { }

    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] fields = line.split(" ");
            byte[] value = new byte[Integer.parseInt(fields[3])];
            new Random().nextBytes(value);
            Result result;
            try (KafkaProducer<byte[], byte[]> producer = newProducer(fields[0])) {
                connect(producer, fields[1], value);
                result = produce(producer, fields[1], Long.parseLong(fields[2]), Long.parseLong(fields[4]), value);
            }
            System.out.println(result.records() + " " + result.nanos());
            System.out.flush();
        }
    }

    private static KafkaProducer<byte[], byte[]> newProducer(String bootstrap) {
        // The defaults of Kafka 4, spelled out so that --kafka-version does not change the load.
        Map<String, Object> settings = Map.of(
            ProducerConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrap,
            ProducerConfig.ACKS_CONFIG, "all",
            ProducerConfig.ENABLE_IDEMPOTENCE_CONFIG, "true",
            ProducerConfig.BATCH_SIZE_CONFIG, "16384",
            ProducerConfig.LINGER_MS_CONFIG, "5");
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    /** Writes one record to each partition, so that metadata, connections and the producer ID are not measured. */
    private static void connect(KafkaProducer<byte[], byte[]> producer, String topic, byte[] value) throws Exception {
        for (PartitionInfo partition : producer.partitionsFor(topic)) {
            producer.send(new ProducerRecord<byte[], byte[]>(topic, partition.partition(), null, value)).get();
        }
    }

    private static Result produce(
            KafkaProducer<byte[], byte[]> producer, String topic, long records, long nanos, byte[] value) {
        AtomicReference<Exception> failure = new AtomicReference<>();
        Callback callback = (metadata, error) -> {
            if (error != null) {
                failure.compareAndSet(null, error);
            }
        };
        long start = System.nanoTime();
        long sent = 0;
        for (; sent < records && System.nanoTime() - start < nanos && failure.get() == null; sent++) {
            producer.send(new ProducerRecord<byte[], byte[]>(topic, value), callback);
        }
        producer.flush();
        if (failure.get() != null) {
            throw new IllegalStateException("a record for " + topic + " was not acknowledged", failure.get());
        }
        return new Result(sent, System.nanoTime() - start);
    }
}
