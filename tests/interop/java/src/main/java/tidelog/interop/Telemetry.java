package tidelog.interop;

import java.io.DataInputStream;
import java.net.Socket;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.AlterConfigOp.OpType;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * A producer and a consumer with default settings send their metrics, which brokers show: Telemetry BOOTSTRAP.
 * The brokers' metrics are at ports 200 above those of BOOTSTRAP.
 */
public final class Telemetry {
    private static final String CLIENT = "kafka-clients (Java)";
    private static final String TOPIC = "telemetry-" + Long.toHexString(System.nanoTime());
    private static final Duration LIMIT = Duration.ofSeconds(30);
    private static final int RECORDS = 100;

    private final HttpClient http = HttpClient.newHttpClient();
    private final List<URI> brokers;

    private Telemetry(String bootstrap) {
        brokers = Stream.of(bootstrap.split(",")).map(broker -> {
            int colon = broker.lastIndexOf(':');
            int port = Integer.parseInt(broker.substring(colon + 1)) + 200;
            return URI.create("http://" + broker.substring(0, colon) + ":" + port + "/metrics");
        }).toList();
    }

    public static void main(String[] args) throws Exception {
        ConfigResource all = new ConfigResource(ConfigResource.Type.CLIENT_METRICS, "interop");
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", args[0]))) {
            alter(admin, all, OpType.SET);
            for (String broker : args[0].split(",")) {
                until(() -> advertisesTelemetry(broker));
            }
            new Telemetry(args[0]).check(args[0]);
            alter(admin, all, OpType.DELETE);
        }
        System.out.println("pass " + CLIENT + ": metrics of a producer and a consumer are in /metrics");
    }

    private static void alter(Admin admin, ConfigResource resource, OpType type) throws Exception {
        Collection<AlterConfigOp> changes = List.of(
            new AlterConfigOp(new ConfigEntry("metrics", "*"), type),
            new AlterConfigOp(new ConfigEntry("interval.ms", "500"), type));
        admin.incrementalAlterConfigs(Map.of(resource, changes)).all().get();
    }

    /** Sends ApiVersions v0, and looks for GetTelemetrySubscriptions in the response. */
    private static boolean advertisesTelemetry(String broker) throws Exception {
        int colon = broker.lastIndexOf(':');
        try (Socket socket = new Socket(broker.substring(0, colon), Integer.parseInt(broker.substring(colon + 1)))) {
            socket.getOutputStream().write(new byte[] {0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0});
            DataInputStream response = new DataInputStream(socket.getInputStream());
            // The size, the correlation ID and the error code.
            response.readNBytes(10);
            for (int apis = response.readInt(); apis > 0; apis--) {
                if (response.readShort() == 71) {
                    return true;
                }
                response.readInt();
            }
            return false;
        }
    }

    private void check(String bootstrap) throws Exception {
        Map<String, Object> producing = Map.of("bootstrap.servers", bootstrap);
        Map<String, Object> consuming = Map.of("bootstrap.servers", bootstrap, "group.id", TOPIC, "auto.offset.reset", "earliest");
        StringDeserializer reader = new StringDeserializer();
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(producing, new StringSerializer(), new StringSerializer());
                KafkaConsumer<String, String> consumer = new KafkaConsumer<>(consuming, reader, reader)) {
            Uuid id = producer.clientInstanceId(LIMIT);
            send(producer, RECORDS);
            shown("org_apache_kafka_producer_record_send_total", id, "", RECORDS);
            consumer.subscribe(List.of(TOPIC));
            for (int got = 0; got < RECORDS; ) {
                got += consumer.poll(LIMIT).count();
            }
            // The consumer sends them while it polls.
            Uuid of = consumer.clientInstanceId(LIMIT);
            String group = "group_id=\"" + TOPIC + "\"";
            until(() -> {
                consumer.poll(Duration.ofMillis(100));
                return has("org_apache_kafka_consumer_fetch_manager_records_consumed_total", of, group, RECORDS);
            });
            send(producer, 1);
            // A Java producer that is closed right away may take this with it.
            shown("org_apache_kafka_producer_record_send_total", id, "", RECORDS + 1);
        }
    }

    private static void send(KafkaProducer<String, String> producer, int count) {
        for (int record = 0; record < count; record++) {
            producer.send(new ProducerRecord<>(TOPIC, "value"));
        }
        producer.flush();
    }

    private interface Condition {
        boolean holds() throws Exception;
    }

    private void shown(String name, Uuid client, String label, double value) throws Exception {
        until(() -> has(name, client, label, value));
    }

    private static void until(Condition condition) throws Exception {
        long end = System.nanoTime() + LIMIT.toNanos();
        while (!condition.holds()) {
            if (System.nanoTime() > end) {
                throw new AssertionError("the brokers do not show it in time");
            }
            Thread.sleep(100);
        }
    }

    /** Whether a broker shows this value of a client. */
    private boolean has(String name, Uuid client, String label, double value) throws Exception {
        String instance = "client_instance_id=\"" + client + "\"";
        for (URI broker : brokers) {
            String text = http.send(HttpRequest.newBuilder(broker).build(), BodyHandlers.ofString()).body();
            boolean found = text.lines().anyMatch(line -> line.startsWith(name + "{") && line.contains(instance)
                && line.contains(label) && Double.parseDouble(line.substring(line.lastIndexOf(' '))) == value);
            if (found) {
                return true;
            }
        }
        return false;
    }
}
