import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.Network;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the development image as an application's tests do, and prints what their clients see. */
public class Containers {
    private static final DockerImageName IMAGE = DockerImageName.parse("tidelog-dev");
    private static final String TOPIC = "greetings";

    public static void main(String[] arguments) throws Exception {
        var image = IMAGE.asCompatibleSubstituteFor("apache/kafka");
        try (var kafka = new KafkaContainer(image)) {
            start(kafka);
            exchange("apache", kafka.getBootstrapServers());
        }
        try (var kafka = new ConfluentKafkaContainer(IMAGE.asCompatibleSubstituteFor("confluentinc/cp-kafka"))) {
            start(kafka);
            exchange("confluent", kafka.getBootstrapServers());
        }
        try (var network = Network.newNetwork();
                var kafka = new KafkaContainer(image).withNetwork(network).withListener("kafka:19092");
                var neighbour = new GenericContainer<>(IMAGE)) {
            start(kafka.withEnv("KAFKA_NUM_PARTITIONS", "4"));
            exchange("customized", kafka.getBootstrapServers());
            start(neighbour.withNetwork(network).withCommand("sleep", "600"));
            var result = neighbour.execInContainer("tidelog", "consume", TOPIC, "--bootstrap", "kafka:19092");
            System.out.print("neighbour: received " + result.getStdout());
        }
    }

    private static void start(GenericContainer<?> container) {
        container.withImagePullPolicy(name -> false).start();
    }

    /** Writes in a transaction and reads in a consumer group, which need the internal topics. */
    private static void exchange(String name, String bootstrap) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", name, "group.id", name,
                "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(TOPIC, "hello"));
            producer.commitTransaction();
            consumer.subscribe(List.of(TOPIC));
            String value = consumer.poll(Duration.ofMinutes(3)).iterator().next().value();
            System.out.printf("%s: %d partitions, received %s%n", name, consumer.assignment().size(), value);
        }
    }
}
