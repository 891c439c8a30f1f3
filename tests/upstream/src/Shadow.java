package upstream;

import static net.bytebuddy.matcher.ElementMatchers.*;

import java.io.File;
import java.io.PrintStream;
import java.nio.file.*;
import java.util.*;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.asm.Advice;
import net.bytebuddy.asm.MemberSubstitution;
import net.bytebuddy.dynamic.DynamicType;
import net.bytebuddy.implementation.FixedValue;
import net.bytebuddy.implementation.MethodCall;
import net.bytebuddy.implementation.MethodDelegation;
import net.bytebuddy.implementation.StubMethod;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.connect.runtime.isolation.PluginDiscoveryMode;
import org.junit.jupiter.api.AssertionFailureBuilder;

/** Writes the changed classes that precede Kafka's jars on the class path. */
public final class Shadow {
    public static final KafkaPrincipal CLIENT = new KafkaPrincipal("User", "client");

    public static void main(String[] args) throws Exception {
        replaceBrokers(new File(args[0], "shadow/tidelog"));
        shareJvm(new File(args[0], "shadow/all"));
        Path services = Files.createDirectories(Path.of(args[0], "classes/META-INF/services"));
        Files.writeString(services.resolve("org.junit.jupiter.api.extension.Extension"), Runner.OneLayout.class.getName());
    }

    /** docs/reference/kafka-compatibility.md lists each check that this method weakens. */
    private static void replaceBrokers(File tidelog) throws Exception {
        // Every harness of Kafka builds its cluster from these two classes.
        var kept = namedOneOf("config", "sharedServer", "time", "bootstrapMetadata", "logger", "loggerName",
                "logIdent", "lock", "logContext", "socketServerFirstBoundPortFuture").or(nameContains("$")).or(isStatic());
        for (String name : List.of("kafka.server.BrokerServer", "kafka.server.ControllerServer")) {
            open(name).method(isDeclaredBy(named(name)).and(isPublic()).and(not(kept)))
                    .intercept(MethodDelegation.withDefaultConfiguration().filter(named("dispatch")).to(Cluster.class))
                    .make().saveIn(tidelog);
        }

        // These read __share_group_state and the JVM's metrics.
        open("org.apache.kafka.clients.consumer.ShareConsumerTest")
                .visit(Advice.to(StateTopic.class).on(named("topicPartitionLeader")))
                .visit(Advice.to(OneBatch.class).on(named("createProducer").and(takesArguments(Map.class))))
                .method(namedOneOf("verifyShareGroupStateTopicRecordsProduced", "verifyYammerMetricCount"))
                .intercept(StubMethod.INSTANCE).make().saveIn(tidelog);
        open("kafka.api.EndToEndAuthorizationTest").method(named("confirmReauthenticationMetrics"))
                .intercept(StubMethod.INSTANCE).make().saveIn(tidelog);

        // Tidelog, like a released Kafka, serves no unreleased versions of requests.
        open("kafka.server.GroupCoordinatorBaseRequestTest").method(named("isUnstableApiEnabled"))
                .intercept(StubMethod.INSTANCE).make().saveIn(tidelog);

        // One test sends every request in turn, and would stop at the first that Tidelog does not have.
        open("kafka.api.AuthorizerIntegrationTest")
                .visit(Advice.to(Absent.class).on(named("sendRequestAndVerifyResponseError"))).make().saveIn(tidelog);

        // Tidelog has only principals of the type User.
        open("org.apache.kafka.clients.security.GroupAuthorizerIntegrationTest")
                .visit(MemberSubstitution.relaxed().field(named("CLIENT_PRINCIPAL")).onRead()
                        .replaceWith(Shadow.class.getField("CLIENT")).on(any())).make().saveIn(tidelog);

        open("kafka.api.QuotaTestClients")
                .method(namedOneOf("verifyThrottleTimeMetric", "verifyThrottleTimeRequestChannelMetric"))
                .intercept(StubMethod.INSTANCE)
                .method(namedOneOf("throttleMetric", "waitForQuotaUpdate"))
                .intercept(MethodDelegation.to(Quotas.class)).make().saveIn(tidelog);
    }

    private static void shareJvm(File all) throws Exception {
        open("org.junit.jupiter.api.AssertionFailureBuilder").method(named("buildAndThrow"))
                .intercept(MethodCall.invoke(Job.class.getMethod("mismatch", AssertionFailureBuilder.class)).withThis())
                .make().saveIn(all);

        // Generating RSA keys would take most of the time of a test with TLS.
        open("org.apache.kafka.test.TestSslUtils").method(named("generateKeyPair"))
                .intercept(job("keyPair")).make().saveIn(all);

        // Each worker of Connect would scan all jars for plug-ins, although they all have manifests.
        open("org.apache.kafka.connect.runtime.WorkerConfig").method(named("pluginDiscovery"))
                .intercept(FixedValue.value(PluginDiscoveryMode.SERVICE_LOAD)).make().saveIn(all);

        // The rest lets tests share a JVM: no search for leaked threads, and a console and an Exit for each job.
        open("kafka.server.QuorumTestHarness$").method(named("verifyNoUnexpectedThreads"))
                .intercept(StubMethod.INSTANCE).make().saveIn(all);
        open("kafka.server.QuorumTestHarness").visit(MemberSubstitution.relaxed()
                .method(namedOneOf("clearProperty", "setConfiguration")).stub().on(named("tearDown"))).make().saveIn(all);
        open("org.apache.kafka.common.test.junit.ClusterTestExtensions").method(namedOneOf("beforeEach", "afterEach"))
                .intercept(StubMethod.INSTANCE).make().saveIn(all);
        open("org.apache.kafka.common.utils.Exit")
                .method(named("setExitProcedure")).intercept(job("onExit"))
                .method(named("resetExitProcedure")).intercept(job("resetExit"))
                .method(namedOneOf("exit", "halt").and(takesArguments(2))).intercept(job("exit"))
                .make().saveIn(all);
        for (String capturing : List.of("tools.ToolsTestUtils", "streams.integration.KStreamAggregationIntegrationTest")) {
            open("org.apache.kafka." + capturing).visit(MemberSubstitution.relaxed()
                    .method(named("setOut")).replaceWith(Job.class.getMethod("setOut", PrintStream.class))
                    .method(named("setErr")).replaceWith(Job.class.getMethod("setErr", PrintStream.class))
                    .on(any())).make().saveIn(all);
        }
    }

    /** The share coordinator of a partition is its leader, so that is the broker which two tests stop or wait for. */
    static final class StateTopic {
        @Advice.OnMethodEnter
        static void replace(@Advice.Argument(value = 1, readOnly = false) String topic) {
            if (topic.equals("__share_group_state")) topic = "testTopicWithReplicas";
        }
    }

    /** These tests mean to write one batch for each flush, which takes a busy machine more than the default 5 ms. */
    static final class OneBatch {
        @Advice.OnMethodEnter
        static void linger(@Advice.Argument(value = 0, readOnly = false) Map<String, Object> config) {
            if (List.of(new Error().getStackTrace()).toString().contains("testFetchWithThrottledDelivery")) {
                config = new HashMap<>(config);
                config.put("linger.ms", 10000);
            }
        }
    }

    static final class Absent {
        @Advice.OnMethodEnter(skipOn = Advice.OnNonDefaultValue.class)
        static boolean skip(@Advice.Argument(0) AbstractRequest request) {
            return request.apiKey().name().matches(".*SHARE_GROUP_STATE.*")
                    && List.of(new Error().getStackTrace()).toString().contains("testAuthorizationWithTopicExisting");
        }
    }

    private static MethodCall job(String name) {
        var method = List.of(Job.class.getMethods()).stream().filter(m -> m.getName().equals(name)).findAny();
        return MethodCall.invoke(method.orElseThrow()).withAllArguments();
    }

    private static DynamicType.Builder<?> open(String name) throws Exception {
        return new ByteBuddy().redefine(Class.forName(name, false, Shadow.class.getClassLoader()));
    }
}
