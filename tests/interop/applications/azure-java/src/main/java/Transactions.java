import com.azure.messaging.servicebus.ServiceBusException;
import com.azure.messaging.servicebus.ServiceBusMessage;
import com.azure.messaging.servicebus.ServiceBusReceiverClient;
import com.azure.messaging.servicebus.ServiceBusTransactionContext;
import com.azure.messaging.servicebus.models.CompleteOptions;
import com.azure.messaging.servicebus.models.DeadLetterOptions;
import com.azure.messaging.servicebus.models.SubQueue;
import java.time.OffsetDateTime;
import java.util.List;

/** Transactions that send and settle. */
final class Transactions {
    private static CompleteOptions within(ServiceBusTransactionContext transaction) {
        return new CompleteOptions().setTransactionContext(transaction);
    }

    private static List<String> stored(ServiceBusReceiverClient receiver) {
        return receiver.peekMessages(10, 1).stream().map(ServiceBus::body).toList();
    }

    static void commitAndRollback() {
        var client = ServiceBus.connect(0).enableCrossEntityTransactions();
        try (var input = ServiceBus.sender(client, "input");
            var output = ServiceBus.sender(client, "output");
            var receiver = ServiceBus.receiver(client, "input", SubQueue.NONE);
            var results = ServiceBus.receiver(ServiceBus.connect(1), "output", SubQueue.NONE)) {
            var first = input.createTransaction();
            input.sendMessages(List.of(new ServiceBusMessage("a"), new ServiceBusMessage("b")), first);
            Main.expect(stored(receiver), List.of());
            input.commitTransaction(first);

            var message = ServiceBus.one(receiver);
            var committed = receiver.createTransaction();
            receiver.complete(message, within(committed));
            output.sendMessage(new ServiceBusMessage("A"), committed);
            input.sendMessage(new ServiceBusMessage("c").setScheduledEnqueueTime(OffsetDateTime.now().plusHours(1)), committed);
            Main.expect(List.of(stored(receiver), stored(results)), List.of(List.of("a", "b"), List.of()));
            receiver.commitTransaction(committed);
            Main.expect(List.of(stored(receiver), stored(results)), List.of(List.of("b", "c"), List.of("A")));

            message = ServiceBus.one(receiver);
            var abandoned = receiver.createTransaction();
            output.sendMessage(new ServiceBusMessage("B"), abandoned);
            receiver.complete(message, within(abandoned));
            var refusal = Main.failure(ServiceBusException.class,
                () -> output.scheduleMessage(new ServiceBusMessage("C"), OffsetDateTime.now(), abandoned));
            Main.expect(refusal.getMessage().contains("scheduled enqueue time"), true);
            receiver.rollbackTransaction(abandoned);
            Main.expect(List.of(stored(receiver), stored(results)), List.of(List.of("b", "c"), List.of("A")));
            // The message is still locked.
            receiver.renewMessageLock(message);
        }
    }

    static void lostLock() {
        var client = ServiceBus.connect(1);
        try (var sender = ServiceBus.sender(client, "brief");
            var receiver = ServiceBus.receiver(client, "brief", SubQueue.NONE);
            var rival = ServiceBus.receiver(client, "brief", SubQueue.NONE)) {
            sender.sendMessage(new ServiceBusMessage("a"));
            var transaction = sender.createTransaction();
            receiver.complete(ServiceBus.one(receiver), within(transaction));
            sender.sendMessage(new ServiceBusMessage("A"), transaction);
            Main.expect(ServiceBus.one(rival).getDeliveryCount() > 0, true);
            Main.failure(ServiceBusException.class, () -> sender.commitTransaction(transaction));
            Main.expect(stored(receiver), List.of("a"));
        }
    }

    static void otherSettlements() {
        var client = ServiceBus.connect(2);
        try (var sender = ServiceBus.sender(client, "output");
            var receiver = ServiceBus.receiver(client, "output", SubQueue.NONE);
            var dead = ServiceBus.receiver(client, "output", SubQueue.DEAD_LETTER_QUEUE)) {
            sender.sendMessage(new ServiceBusMessage("B"));
            var first = ServiceBus.one(receiver);
            receiver.defer(first);
            var transaction = receiver.createTransaction();
            receiver.complete(receiver.receiveDeferredMessage(first.getSequenceNumber()), within(transaction));
            var options = new DeadLetterOptions().setDeadLetterReason("bad").setTransactionContext(transaction);
            receiver.deadLetter(ServiceBus.one(receiver), options);
            Main.expect(stored(receiver), List.of("A", "B"));
            receiver.commitTransaction(transaction);
            Main.expect(ServiceBus.one(dead).getDeadLetterReason(), "bad");
            Main.expect(stored(receiver), List.of());

            // A commit whose settlement is refused stores no message.
            sender.sendMessage(new ServiceBusMessage("C"));
            var oversized = receiver.createTransaction();
            sender.sendMessage(new ServiceBusMessage("D"), oversized);
            receiver.deadLetter(ServiceBus.one(receiver), new DeadLetterOptions()
                .setDeadLetterErrorDescription("x".repeat(30_000)).setTransactionContext(oversized));
            Main.failure(ServiceBusException.class, () -> receiver.commitTransaction(oversized));
            Main.expect(stored(receiver), List.of("C"));
        }
    }
}
