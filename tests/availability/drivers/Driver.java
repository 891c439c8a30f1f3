import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The driver of the Java client. clients.py describes its input and output. */
public record Driver(String bootstrap, String topic, String role, String name, int partitions) implements Runnable {
    private static final Duration PAUSE = Duration.ofMillis(250);

    public static void main(String[] args) {
        var input = new Scanner(System.in);
        while (input.hasNext()) {
            new Thread(new Driver(args[0], args[1], input.next(), input.next(), input.nextInt())).start();
        }
        System.exit(0);
    }

    @Override
    public void run() {
        while (true) {
            var config = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap));
            try {
                if (role.equals("group")) consume(config);
                else produce(config, role.equals("transaction"));
            } catch (KafkaException error) {
                System.err.println(name + " " + error);
            }
        }
    }

    private void produce(Map<String, Object> config, boolean isTransactional) {
        if (isTransactional) config.put("transactional.id", name);
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            if (isTransactional) producer.initTransactions();
            while (true) {
                if (isTransactional) producer.beginTransaction();
                for (int partition = 0; partition < partitions; partition++) {
                    producer.send(new ProducerRecord<>(topic, partition, null, new byte[2000]), (written, error) -> {
                        if (error == null && !isTransactional) report(written.partition());
                    });
                }
                if (isTransactional) {
                    producer.commitTransaction();
                    for (int partition = 0; partition < partitions; partition++) report(partition);
                }
                LockSupport.parkNanos(PAUSE.toNanos());
            }
        }
    }

    private void consume(Map<String, Object> config) {
        config.put("group.id", name);
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                var records = consumer.poll(PAUSE);
                if (records.isEmpty()) continue;
                consumer.commitSync();
                records.partitions().forEach(read -> report(read.partition()));
                LockSupport.parkNanos(PAUSE.toNanos());
            }
        }
    }

    private void report(int partition) {
        System.out.println(name + " " + partition);
    }
}
