import java.io.FileReader;
import java.nio.charset.StandardCharsets;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.resource.*;

/** Sends the requests of Strimzi's Topic Operator and User Operator. Each line of the input names a step. */
public class Operators {
    /** The operators' largest batch. */
    static final int BATCH = 100;
    static final List<String> USERS = IntStream.range(0, 1000).mapToObj(number -> "user-" + number).toList();
    static final Map<String, String> SETTINGS = Map.of(
            "retention.ms", "604800000", "cleanup.policy", "compact,delete", "min.cleanable.dirty.ratio", "0.25",
            "compression.type", "lz4", "message.timestamp.type", "LogAppendTime", "min.insync.replicas", "1");
    static final Properties connection = new Properties();
    static Admin admin;

    public static void main(String[] args) throws Exception {
        connection.load(new FileReader(args[0]));
        connection.putAll(Map.of("request.timeout.ms", "10000", "retries", "3", "default.api.timeout.ms", "40000"));
        admin = Admin.create(connection);
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            try {
                String step = input.nextLine();
                switch (step) {
                    case "topics" -> topics();
                    case "users" -> users();
                    case "passwords" -> passwords();
                    default -> deletions();
                }
                System.out.println(step);
            } catch (Exception | AssertionError error) {
                error.printStackTrace();
                System.out.println(error);
            }
        }
    }

    static void topics() throws Exception {
        for (var node : admin.describeCluster().nodes().get()) {
            var broker = new ConfigResource(ConfigResource.Type.BROKER, node.idString());
            var settings = admin.describeConfigs(List.of(broker)).all().get().get(broker);
            expect(settings.get("auto.create.topics.enable").value(), "true");
            expect(settings.get("min.insync.replicas").value(), "1");
        }
        var names = IntStream.range(0, 20).mapToObj(number -> "topic-" + number).toList();
        expect(Set.copyOf(failures(admin.describeTopics(names).topicNameValues()).values()), Set.of("UnknownTopicOrPartition"));
        var topics = new ArrayList<>(names.stream().map(name -> new NewTopic(name, 2, (short) -1).configs(SETTINGS)).toList());
        topics.add(3, new NewTopic("wide", 1, (short) 9));
        topics.add(7, new NewTopic("typo", -1, (short) -1).configs(Map.of("retention", "1")));
        var created = admin.createTopics(topics);
        expect(failures(created.values()), Map.of("wide", "InvalidReplicationFactor", "typo", "InvalidConfiguration"));
        for (String name : names) {
            eventually(() -> ownSettings(name), SETTINGS);
            eventually(() -> describe(name).topicId(), created.topicId(name).get());
        }
        var growth = Map.of("topic-0", NewPartitions.increaseTo(3), "topic-1", NewPartitions.increaseTo(1));
        expect(failures(admin.createPartitions(growth).values()), Map.of("topic-1", "InvalidPartitions"));
        eventually(() -> describe("topic-0").partitions().size(), 3);
        var altered = admin.incrementalAlterConfigs(Map.of(
                topic("topic-0"), List.of(change("retention.ms", "1000"), change("compression.type", null)),
                topic("topic-1"), List.of(change("compression.type", null), change("retention.ms", "soon"))));
        expect(failures(altered.values()), Map.of(topic("topic-1"), "InvalidConfiguration"));
        var changed = new HashMap<>(SETTINGS);
        changed.put("retention.ms", "1000");
        changed.remove("compression.type");
        eventually(() -> ownSettings("topic-0"), changed);
        expect(ownSettings("topic-1"), SETTINGS);
        eventually(() -> admin.listPartitionReassignments().reassignments().get(), Map.of());
    }

    static void users() throws Exception {
        writePasswords();
        for (var users : batches()) {
            var quotas = new ArrayList<>(users.stream().map(user -> quota(user, 1e6)).toList());
            quotas.add(5, quota("negative", -1.0));
            expect(failures(admin.alterClientQuotas(quotas).values()), Map.of(entity("negative"), "InvalidRequest"));
            admin.createAcls(users.stream().map(Operators::acl).toList()).all().get();
        }
        checkListings(USERS);
    }

    static void passwords() throws Exception {
        var settings = (Properties) connection.clone();
        settings.put("sasl.jaas.config", connection.getProperty("sasl.jaas.config").replace("strimzi", "user-0"));
        try (var user = Admin.create(settings)) {
            // A listing of groups asks every broker.
            user.listGroups().all().get();
            Object closed = closedConnections(user);
            writePasswords();
            checkListings(USERS);
            user.listGroups().all().get();
            expect(closedConnections(user), closed);
        }
    }

    /** A broker may just have died, in which case the operators repeat a failed request in their next round. */
    static void deletions() throws Exception {
        eventually(() -> failures(admin.alterClientQuotas(List.of(quota("user-0", 1e6))).values()), Map.of());
        var topics = admin.deleteTopics(List.of("topic-0", "missing", "topic-1"));
        expect(failures(topics.topicNameValues()), Map.of("missing", "UnknownTopicOrPartition"));
        var users = batches().get(0);
        List<UserScramCredentialAlteration> deletions = new ArrayList<>();
        users.forEach(user -> deletions.add(new UserScramCredentialDeletion(user, ScramMechanism.SCRAM_SHA_512)));
        admin.alterUserScramCredentials(deletions).all().get();
        admin.alterClientQuotas(users.stream().map(user -> quota(user, null)).toList()).all().get();
        expect(admin.deleteAcls(users.stream().map(user -> acl(user).toFilter()).toList()).all().get().size(), BATCH);
        checkListings(USERS.subList(BATCH, USERS.size()));
    }

    /** For a user with a certificate, the operator deletes a password that usually does not exist. */
    static void writePasswords() throws Exception {
        var kind = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096);
        byte[] password = "secret".getBytes(StandardCharsets.UTF_8);
        // A restarted operator has another salt.
        byte[] salt = UUID.randomUUID().toString().getBytes(StandardCharsets.UTF_8);
        for (var users : batches()) {
            List<UserScramCredentialAlteration> changes = new ArrayList<>();
            users.forEach(user -> changes.add(new UserScramCredentialUpsertion(user, kind, password, salt)));
            changes.add(5, new UserScramCredentialDeletion("certified", kind.mechanism()));
            expect(failures(admin.alterUserScramCredentials(changes).values()), Map.of("certified", "ResourceNotFound"));
        }
    }

    static void checkListings(List<String> users) throws Exception {
        var names = new HashSet<>(users);
        names.add("strimzi");
        eventually(() -> Set.copyOf(admin.describeUserScramCredentials().users().get()), names);
        var quotas = new HashMap<>();
        users.forEach(user -> quotas.put(entity(user), Map.of("producer_byte_rate", 1e6)));
        eventually(() -> admin.describeClientQuotas(ClientQuotaFilter.all()).entities().get(), quotas);
        eventually(() -> {
            var acls = new HashSet<>(admin.describeAcls(AclBindingFilter.ANY).values().get());
            acls.removeIf(acl -> acl.entry().principal().equals("User:strimzi"));
            return acls;
        }, Set.copyOf(users.stream().map(Operators::acl).toList()));
    }

    static List<List<String>> batches() {
        return IntStream.range(0, USERS.size() / BATCH).mapToObj(at -> USERS.subList(at * BATCH, (at + 1) * BATCH)).toList();
    }

    static Object closedConnections(Admin client) {
        var metrics = client.metrics().values().stream();
        return metrics.filter(it -> it.metricName().name().equals("connection-close-total")).findAny().orElseThrow().metricValue();
    }

    static TopicDescription describe(String name) throws Exception {
        return admin.describeTopics(List.of(name)).allTopicNames().get().get(name);
    }

    /** The operator deletes those of these that the resource lacks, and sets those whose text differs. */
    static Map<String, String> ownSettings(String name) throws Exception {
        var own = new HashMap<String, String>();
        for (var entry : admin.describeConfigs(List.of(topic(name))).all().get().get(topic(name)).entries()) {
            if (entry.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG) {
                own.put(entry.name(), entry.value());
            }
        }
        return own;
    }

    static ConfigResource topic(String name) {
        return new ConfigResource(ConfigResource.Type.TOPIC, name);
    }

    static AlterConfigOp change(String name, String value) {
        return new AlterConfigOp(new ConfigEntry(name, value), value == null ? AlterConfigOp.OpType.DELETE : AlterConfigOp.OpType.SET);
    }

    static ClientQuotaEntity entity(String user) {
        return new ClientQuotaEntity(Map.of(ClientQuotaEntity.USER, user));
    }

    /** The operator names all four quotas, and removes those that the resource lacks. */
    static ClientQuotaAlteration quota(String user, Double produceRate) {
        var changes = new ArrayList<>(List.of(new ClientQuotaAlteration.Op("producer_byte_rate", produceRate)));
        for (String name : List.of("consumer_byte_rate", "request_percentage", "controller_mutation_rate")) {
            changes.add(new ClientQuotaAlteration.Op(name, null));
        }
        return new ClientQuotaAlteration(entity(user), changes);
    }

    static AclBinding acl(String user) {
        return new AclBinding(
                new ResourcePattern(ResourceType.TOPIC, user, PatternType.PREFIXED),
                new AccessControlEntry("User:" + user, "*", AclOperation.READ, AclPermissionType.ALLOW));
    }

    /** The kind of error of each result that has failed. */
    static <K> Map<K, String> failures(Map<K, ? extends KafkaFuture<?>> results) throws InterruptedException {
        var failures = new HashMap<K, String>();
        for (var result : results.entrySet()) {
            try {
                result.getValue().get();
            } catch (ExecutionException error) {
                failures.put(result.getKey(), error.getCause().getClass().getSimpleName().replace("Exception", ""));
            }
        }
        return failures;
    }

    static void expect(Object actual, Object expected) {
        if (!actual.equals(expected)) {
            throw new AssertionError(actual + ", expected " + expected);
        }
    }

    /** A broker may respond from metadata that lacks the latest change. */
    static void eventually(Callable<Object> read, Object expected) throws Exception {
        for (long deadline = System.nanoTime() + 60_000_000_000L; ; Thread.sleep(100)) {
            try {
                expect(read.call(), expected);
                return;
            } catch (ExecutionException | AssertionError error) {
                if (System.nanoTime() > deadline) {
                    throw error;
                }
            }
        }
    }
}
