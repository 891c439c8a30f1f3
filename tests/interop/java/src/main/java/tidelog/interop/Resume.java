package tidelog.interop;

import java.io.OutputStream;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Members of consumer groups: Resume BOOTSTRAP TOPICS GROUP... The names of the groups and the output are described
 * in recovery/resume.py.
 */
public final class Resume {
    private static volatile boolean isStopping;

    private static void consume(String bootstrap, List<String> topics, String group) {
        String[] parts = group.split("\\.");
        Properties settings = new Properties();
        settings.put("bootstrap.servers", bootstrap);
        settings.put("group.id", group);
        settings.put("group.protocol", parts[1]);
        settings.put("auto.offset.reset", parts[2]);
        settings.put("enable.auto.commit", "false");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(topics);
            boolean isPositioned = false;
            while (!isStopping) {
                var records = consumer.poll(Duration.ofMillis(200));
                records.forEach(record -> System.out.println(group + " record " + record.topic() + " " + record.value()));
                try {
                    if (!isPositioned && consumer.assignment().size() == topics.size()) {
                        consumer.assignment().forEach(consumer::position);
                        isPositioned = true;
                        System.out.println(group + " positioned");
                    }
                    if (!records.isEmpty()) {
                        consumer.commitSync();
                        System.out.println(group + " committed");
                    }
                } catch (RetriableException e) {
                    System.err.println(e);
                }
            }
        } catch (KafkaException e) {
            System.out.println(group + " error " + e.getClass().getSimpleName());
        }
    }

    public static void main(String[] args) throws Exception {
        for (String group : List.of(args).subList(2, args.length)) {
            new Thread(() -> consume(args[0], List.of(args[1].split(",")), group)).start();
        }
        System.in.transferTo(OutputStream.nullOutputStream());
        isStopping = true;
    }
}
