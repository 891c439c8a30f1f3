import com.azure.core.exception.ResourceExistsException;
import com.azure.core.util.UrlBuilder;
import com.azure.messaging.servicebus.administration.ServiceBusAdministrationClient;
import com.azure.messaging.servicebus.administration.ServiceBusAdministrationClientBuilder;
import com.azure.messaging.servicebus.administration.models.CorrelationRuleFilter;
import com.azure.messaging.servicebus.administration.models.CreateQueueOptions;
import com.azure.messaging.servicebus.administration.models.CreateRuleOptions;
import com.azure.messaging.servicebus.administration.models.CreateSubscriptionOptions;
import com.azure.messaging.servicebus.administration.models.SqlRuleAction;
import com.azure.messaging.servicebus.administration.models.SqlRuleFilter;
import java.net.URI;
import java.time.Duration;
import java.util.List;

/** Creates the entities of the other checks. */
final class Administration {
    static ServiceBusAdministrationClient connect(String address) {
        int port = URI.create(address.split("[=;]")[1]).getPort();
        return new ServiceBusAdministrationClientBuilder()
            .connectionString(address)
            // The client would use port 443.
            .addPolicy((context, next) -> {
                var request = context.getHttpRequest();
                request.setUrl(UrlBuilder.parse(request.getUrl()).setPort(port).toString());
                return next.process();
            })
            .buildClient();
    }

    static void run() {
        var client = connect(Main.addresses.get(0));
        Duration minutes = Duration.ofMinutes(5);
        client.createTopic("orders");
        client.createQueue("jobs", new CreateQueueOptions()
            .setLockDuration(minutes).setMaxDeliveryCount(2).setDefaultMessageTimeToLive(Duration.ofHours(1)));
        client.createQueue("brief", new CreateQueueOptions().setLockDuration(Duration.ofMillis(500)));
        client.createQueue("once", new CreateQueueOptions()
            .setDuplicateDetectionRequired(true).setDeadLetteringOnMessageExpiration(true));
        client.createQueue("carts", new CreateQueueOptions().setSessionRequired(true));
        client.createQueue("relay", new CreateQueueOptions().setForwardTo("orders"));
        client.createQueue("input");
        client.createQueue("output");
        Main.failure(ResourceExistsException.class, () -> client.createQueue("JOBS"));
        Main.expect(List.of(client.getQueueExists("Jobs"), client.getQueueExists("missing")), List.of(true, false));
        Main.expect(client.updateQueue(client.getQueue("carts").setLockDuration(minutes)).getLockDuration(), minutes);
        Main.expect(
            client.listQueues().stream().map(queue -> queue.getName()).toList(),
            List.of("brief", "carts", "input", "jobs", "once", "output", "plain", "relay"));

        client.createSubscription("orders", "all");
        client.createSubscription("orders", "unused");
        client.deleteSubscription("orders", "unused");
        var large = new CreateRuleOptions(new SqlRuleFilter("total > 100")).setAction(new SqlRuleAction("SET size = 'large'"));
        client.createSubscription("orders", "some", "large", new CreateSubscriptionOptions(), large);
        client.createRule("orders", "eu", "some", new CreateRuleOptions(new CorrelationRuleFilter().setTo("eu")));
        Main.expect(client.listRules("orders", "some").stream().map(rule -> rule.getName()).toList(), List.of("eu", "large"));
        Main.expect(((SqlRuleAction) client.getRule("orders", "some", "large").getAction()).getSqlExpression(), "SET size = 'large'");
        Main.expect(client.getTopicRuntimeProperties("orders").getSubscriptionCount(), 2);
        Main.expect(client.getSubscriptionRuntimeProperties("orders", "all").getActiveMessageCount(), 0);
        Main.expect(client.getNamespaceProperties().getMessagingSku().toString(), "Standard");
    }
}
