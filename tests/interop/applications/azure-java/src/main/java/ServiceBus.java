import com.azure.core.amqp.AmqpRetryOptions;
import com.azure.core.amqp.exception.AmqpErrorCondition;
import com.azure.core.amqp.exception.AmqpException;
import com.azure.messaging.servicebus.ServiceBusClientBuilder;
import com.azure.messaging.servicebus.ServiceBusException;
import com.azure.messaging.servicebus.ServiceBusFailureReason;
import com.azure.messaging.servicebus.ServiceBusMessage;
import com.azure.messaging.servicebus.ServiceBusReceivedMessage;
import com.azure.messaging.servicebus.ServiceBusReceiverClient;
import com.azure.messaging.servicebus.ServiceBusSenderClient;
import com.azure.messaging.servicebus.administration.models.CreateRuleOptions;
import com.azure.messaging.servicebus.administration.models.SqlRuleAction;
import com.azure.messaging.servicebus.administration.models.SqlRuleFilter;
import com.azure.messaging.servicebus.models.CompleteOptions;
import com.azure.messaging.servicebus.models.DeadLetterOptions;
import com.azure.messaging.servicebus.models.ServiceBusMessageState;
import com.azure.messaging.servicebus.models.ServiceBusReceiveMode;
import com.azure.messaging.servicebus.models.SubQueue;
import java.time.Duration;
import java.time.OffsetDateTime;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;

/** The scenarios of queues, topics and sessions. The clients of one builder share a connection. */
final class ServiceBus {
    static ServiceBusClientBuilder connect(int broker) {
        return new ServiceBusClientBuilder().connectionString(Main.addresses.get(broker));
    }

    static ServiceBusSenderClient sender(ServiceBusClientBuilder client, String queue) {
        return client.sender().queueName(queue).buildClient();
    }

    static ServiceBusReceiverClient receiver(ServiceBusClientBuilder client, String queue, SubQueue part) {
        return client.receiver().queueName(queue).subQueue(part).maxAutoLockRenewDuration(Duration.ZERO).buildClient();
    }

    static ServiceBusReceivedMessage one(ServiceBusReceiverClient receiver) {
        return receiver.receiveMessages(1, Main.TIMEOUT).stream().toList().get(0);
    }

    static String body(ServiceBusReceivedMessage message) {
        return message.getBody().toString();
    }

    static ServiceBusMessage with(String property, int value) {
        var message = new ServiceBusMessage(String.valueOf(value));
        message.getApplicationProperties().put(property, value);
        return message;
    }

    static void fails(ServiceBusFailureReason reason, Runnable attempt) {
        Main.expect(Main.failure(ServiceBusException.class, attempt).getReason(), reason);
    }

    static void locksAndDeadLetters() {
        var client = connect(0);
        try (var sender = sender(client, "JOBS");
            var receiver = receiver(client, "jobs", SubQueue.NONE);
            var dead = receiver(client, "jobs", SubQueue.DEAD_LETTER_QUEUE)) {
            sender.sendMessages(List.of(with("n", 1), new ServiceBusMessage("b".repeat(200_000))));
            Main.expect(receiver.peekMessages(5).stream().map(m -> body(m).length()).toList(), List.of(1, 200_000));
            var message = one(receiver);
            Main.expect(receiver.renewMessageLock(message).isAfter(OffsetDateTime.now()), true);
            Main.expect(message.getTimeToLive(), Duration.ofHours(1));
            receiver.deadLetter(message, new DeadLetterOptions().setDeadLetterReason("bad"));
            Main.expect(one(dead).getApplicationProperties(), Map.of("n", 1, "DeadLetterReason", "bad"));
            for (long count = 0; count < 2; count++) {
                message = one(receiver);
                Main.expect(message.getDeliveryCount(), count);
                receiver.abandon(message);
            }
            Main.expect(one(dead).getDeadLetterReason(), "MaxDeliveryCountExceeded");
        }
        try (var sender = sender(client, "plain");
            var receiver = receiver(client, "plain", SubQueue.NONE);
            var dead = receiver(client, "plain", SubQueue.DEAD_LETTER_QUEUE)) {
            sender.sendMessage(new ServiceBusMessage("c"));
            receiver.deadLetter(one(receiver));
            Main.expect(body(one(dead)), "c");
        }
        try (var sender = sender(client, "missing")) {
            fails(ServiceBusFailureReason.MESSAGING_ENTITY_NOT_FOUND, () -> sender.sendMessage(new ServiceBusMessage("")));
        }
    }

    static void schedulingAndDeferral() {
        var client = connect(1);
        try (var sender = sender(client, "once"); var dead = receiver(client, "once", SubQueue.DEAD_LETTER_QUEUE)) {
            try (var receiver = receiver(client, "once", SubQueue.NONE)) {
                sender.cancelScheduledMessage(sender.scheduleMessage(new ServiceBusMessage("never"), OffsetDateTime.now().plusHours(1)));
                var soon = OffsetDateTime.now().plusSeconds(1);
                long number = sender.scheduleMessage(new ServiceBusMessage("soon").setMessageId("1"), soon);
                sender.sendMessage(new ServiceBusMessage("duplicate").setMessageId("1"));
                var message = one(receiver);
                Main.expect(List.of(body(message), OffsetDateTime.now().isAfter(soon.minusNanos(1_000_000))), List.of("soon", true));
                receiver.defer(message);
                Main.expect(receiver.peekMessages(5, 1).stream().map(m -> m.getState()).toList(), List.of(ServiceBusMessageState.DEFERRED));
                receiver.complete(receiver.receiveDeferredMessage(number));
                Main.expect(receiver.peekMessages(5, 1).stream().count(), 0L);
            }
            sender.sendMessage(new ServiceBusMessage("stale").setTimeToLive(Duration.ofSeconds(1)));
            Main.expect(one(dead).getDeadLetterReason(), "TTLExpiredException");
        }
    }

    static void topics() {
        var client = connect(2);
        var deleting = client.receiver().topicName("orders").receiveMode(ServiceBusReceiveMode.RECEIVE_AND_DELETE);
        try (var relay = sender(client, "relay");
            var some = deleting.subscriptionName("some").buildClient();
            var all = deleting.subscriptionName("all").buildClient();
            var rules = client.ruleManager().topicName("orders").subscriptionName("some").buildClient()) {
            relay.sendMessages(List.of(with("total", 5), with("total", 500), new ServiceBusMessage("eu").setTo("eu")));
            Main.expect(one(some).getApplicationProperties(), Map.of("total", 500, "size", "large", "RuleName", "large"));
            Main.expect(body(one(some)), "eu");
            Main.expect(all.receiveMessages(3, Main.TIMEOUT).stream().map(ServiceBus::body).toList(), List.of("5", "500", "eu"));
            rules.createRule("seven", new CreateRuleOptions(new SqlRuleFilter("n = 7")).setAction(new SqlRuleAction("REMOVE n")));
            var seven = rules.listRules().stream().filter(rule -> rule.getName().equals("seven")).findAny().orElseThrow();
            Main.expect(((SqlRuleAction) seven.getAction()).getSqlExpression(), "REMOVE n");
            relay.sendMessages(IntStream.range(0, 600).mapToObj(n -> with("n", n)).toList());
            Main.expect(
                all.receiveMessages(600, Main.TIMEOUT).stream().map(ServiceBus::body).toList(),
                IntStream.range(0, 600).mapToObj(String::valueOf).toList());
            Main.expect(one(some).getApplicationProperties(), Map.of("RuleName", "seven"));
        }
    }

    static void sessionsAcrossAFailover() {
        Main.addresses = Main.ask("leader carts").subList(1, 3);
        var client = connect(0);
        var once = new AmqpRetryOptions().setMaxRetries(0);
        try (var sender = sender(client, "carts");
            var sessions = client.sessionReceiver().queueName("carts").buildClient();
            var rival = connect(1).retryOptions(once).sessionReceiver().queueName("carts").buildClient()) {
            for (String body : List.of("a1", "b1", "a2")) {
                sender.sendMessage(new ServiceBusMessage(body).setSessionId(body.substring(0, 1)));
            }
            try (var session = sessions.acceptNextSession()) {
                var held = one(session);
                session.setSessionState("one item".getBytes());
                var transaction = sender.createTransaction();
                session.complete(held, new CompleteOptions().setTransactionContext(transaction));
                sender.sendMessage(new ServiceBusMessage("c1").setSessionId("c"), transaction);
                Main.ask("kill");
                var refusal = Main.failure(AmqpException.class, () -> rival.acceptSession("a"));
                Main.expect(refusal.getErrorCondition(), AmqpErrorCondition.SESSION_CANNOT_BE_LOCKED);
                session.renewSessionLock();
                sender.commitTransaction(transaction);
                Main.expect(List.of(session.getSessionId(), body(one(session))), List.of("a", "a2"));
            }
            for (String body : List.of("b1", "c1", "a2")) {
                try (var session = rival.acceptSession(body.substring(0, 1))) {
                    Main.expect(body(one(session)), body);
                    if (body.equals("a2")) {
                        Main.expect(new String(session.getSessionState()), "one item");
                    }
                }
            }
        }
    }
}
