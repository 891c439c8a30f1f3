package upstream;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.lang.reflect.Method;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.stream.Collectors;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import net.bytebuddy.implementation.bind.annotation.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.raft.LogOffsetMetadata;

/** A Tidelog cluster. Its public methods stand in for those of Kafka's ControllerServer. */
public final class Cluster {
    private static final Map<String, Cluster> ALL = new ConcurrentHashMap<>();

    final String name;
    final Map<Integer, Broker> brokers = new ConcurrentSkipListMap<>();
    volatile ControllerServer controller;
    volatile String seeds;
    private Admin admin;

    private Cluster(String name) {
        this.name = name;
        Job.CURRENT.get().clusters.add(this);
    }

    @RuntimeType
    public static Object dispatch(@This Object self, @Origin Method method, @AllArguments Object[] args)
            throws Throwable {
        var shared = self instanceof BrokerServer b ? b.sharedServer() : ((ControllerServer) self).sharedServer();
        Cluster cluster = ALL.computeIfAbsent(shared.clusterId(), Cluster::new);
        if (!method.getName().matches("startup|shutdown|awaitShutdown")) cluster.form();
        if (self instanceof BrokerServer server) {
            Broker broker = cluster.brokers.computeIfAbsent(server.config().nodeId(), id -> new Broker(cluster, id));
            if (broker.server == null || method.getName().equals("startup")) broker.server = server;
            return Facade.call(broker, method, args);
        }
        cluster.controller = (ControllerServer) self;
        cluster.controller.socketServerFirstBoundPortFuture().complete(1);
        return Facade.call(cluster, method, args);
    }

    /** Kafka starts brokers one by one, but seed brokers must know each other, so all start at the first use. */
    synchronized void form() throws Exception {
        if (seeds != null || running().isEmpty()) return;
        seeds = running().stream().map(b -> b.id + "@127.0.0.1:" + b.port("peer")).collect(Collectors.joining(","));
        for (Broker broker : running()) broker.launch();
        for (Broker broker : running()) broker.awaitReady();
        for (Broker broker : running()) await(() -> broker.metadata().brokers().size() == running().size());
        for (var user : any().settings.users.entrySet()) {
            var info = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096);
            admin().alterUserScramCredentials(
                    List.of(new UserScramCredentialUpsertion(user.getKey(), info, user.getValue()))).all().get();
        }
        Map.of("transaction.version", 2, "group.version", 1, "share.version", 1, "streams.version", 1)
                .forEach(this::lowerFeature);
    }

    private void lowerFeature(String feature, int usual) {
        short level = controller.bootstrapMetadata().featureLevel(feature);
        if (level >= usual) return;
        try {
            var update = new FeatureUpdate(level, FeatureUpdate.UpgradeType.SAFE_DOWNGRADE);
            admin().updateFeatures(Map.of(feature, update), new UpdateFeaturesOptions()).all().get();
        } catch (ExecutionException | InterruptedException e) {
            Job.note("refused " + feature + "=" + level);
        }
    }

    List<Broker> running() { return brokers.values().stream().filter(b -> b.wanted).toList(); }

    Broker any() { return running().get(0); }

    synchronized Admin admin() {
        if (admin != null) return admin;
        Map<String, Object> config = new HashMap<>();
        config.put("bootstrap.servers", running().stream().map(b -> "127.0.0.1:" + b.port(Settings.OWN)).toList());
        config.put("metric.reporters", "");
        if (any().settings.login) {
            config.putAll(Map.of("security.protocol", "SASL_PLAINTEXT", "sasl.mechanism", "PLAIN", "sasl.jaas.config",
                    "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"harness\" password=\""
                            + Wire.PASSWORD + "\";"));
        }
        return admin = Admin.create(config);
    }

    boolean hasMajority() { return running().size() * 2 > brokers.size(); }

    static boolean await(Callable<Boolean> condition) throws Exception {
        for (long end = System.currentTimeMillis() + 20000; System.currentTimeMillis() < end; Thread.sleep(30)) {
            if (condition.call()) return true;
        }
        return false;
    }

    void destroy() {
        brokers.values().forEach(Broker::kill);
        shutdown();
    }

    public void startup() {}

    public void shutdown() {
        if (admin != null) admin.close(Duration.ZERO);
        admin = null;
        // Some tests reuse a cluster id.
        if (running().isEmpty()) ALL.remove(name, this);
    }

    public void awaitShutdown() {}

    public String clusterId() throws Exception { return any().clusterId(); }

    public Object authorizerPlugin() { return any().authorizerPlugin(); }

    public record Listener(int boundPort) {}

    /** One test sends an ordinary request to the controller's listener. Any broker serves it here. */
    public Object socketServer() {
        if (!Job.isCalledBy("sendDeleteTopicsRequest")) throw new Facade.NeedsInternals("a controller listener");
        return new Listener(any().port(Settings.OWN));
    }

    public Object controller() { return this; }

    public boolean isActive() { return true; }

    public Object waitForReadyBrokers() { return completedFuture(null); }

    public Object findAllTopicIds() throws Exception { return completedFuture(new View(any()).topicNamesToIds()); }

    public Object findTopicIds() throws Exception {
        Map<String, Object> ids = new HashMap<>();
        new View(any()).topicNamesToIds().forEach((topic, id) -> ids.put(topic, ResultOrError.of(id)));
        return completedFuture(ids);
    }

    public Object raftManager() { return this; }

    public Object raftLog() { return this; }

    /** Tests read this offset to wait until all brokers have the same metadata. */
    public Object endOffset() throws Exception {
        await(() -> {
            Set<Object> views = new HashSet<>();
            for (Broker broker : running()) views.add(Set.copyOf(broker.metadata().data().topics()));
            return views.size() <= 1;
        });
        return new LogOffsetMetadata(0);
    }
}
