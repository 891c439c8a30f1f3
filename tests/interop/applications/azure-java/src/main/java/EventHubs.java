import com.azure.messaging.eventhubs.EventData;
import com.azure.messaging.eventhubs.EventHubClientBuilder;
import com.azure.messaging.eventhubs.models.EventPosition;
import com.azure.messaging.eventhubs.models.SendOptions;
import java.util.List;
import java.util.stream.Stream;

/** Events in one partition of a hub. */
final class EventHubs {
    private static EventHubClientBuilder connect(int broker) {
        return new EventHubClientBuilder().connectionString(Main.addresses.get(broker), "hub");
    }

    /** The partition has {@code earlier} events. */
    static void sendAndReceive(long earlier) {
        try (var producer = connect(0).buildProducerClient();
            var consumer = connect(1).consumerGroup(EventHubClientBuilder.DEFAULT_CONSUMER_GROUP_NAME).buildConsumerClient()) {
            Main.expect(producer.getPartitionIds().stream().toList(), List.of("0", "1"));
            producer.send(Stream.of("a", "b", "c").map(EventData::new).toList(), new SendOptions().setPartitionId("1"));
            Main.expect(producer.getPartitionProperties("1").getLastEnqueuedSequenceNumber(), earlier + 2);
            var events = consumer.receiveFromPartition("1", 2, EventPosition.fromSequenceNumber(earlier), Main.TIMEOUT);
            Main.expect(
                events.stream().map(event -> event.getData().getSequenceNumber() + event.getData().getBodyAsString()).toList(),
                List.of(earlier + 1 + "b", earlier + 2 + "c"));
        }
    }
}
