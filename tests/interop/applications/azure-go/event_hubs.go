package main

import (
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/to"
	eh "github.com/Azure/azure-sdk-for-go/sdk/messaging/azeventhubs/v2"
)

func produce(producer *eh.ProducerClient, bodies ...string) {
	batch := must(producer.NewEventDataBatch(ctx, &eh.EventDataBatchOptions{PartitionID: to.Ptr("1")}))
	for _, body := range bodies {
		ok(batch.AddEventData(&eh.EventData{Body: []byte(body)}, nil))
	}
	ok(producer.SendEventDataBatch(ctx, batch, nil))
}

// readAfter reads the events after a sequence number.
func readAfter(address string, number, epoch int64) *eh.PartitionClient {
	consumer := must(eh.NewConsumerClientFromConnectionString(address, "hub", eh.DefaultConsumerGroup, nil))
	options := &eh.PartitionClientOptions{StartPosition: eh.StartPosition{SequenceNumber: &number}, OwnerLevel: &epoch}
	return must(consumer.NewPartitionClient("1", options))
}

func eventHubs() {
	producer := must(eh.NewProducerClientFromConnectionString(addresses[0], "Hub", nil))
	defer producer.Close(ctx)
	expect(must(producer.GetEventHubProperties(ctx, nil)).PartitionIDs, []string{"0", "1"})
	produce(producer, "a", "b")
	expect(must(producer.GetPartitionProperties(ctx, "1", nil)).LastEnqueuedSequenceNumber, int64(1))
	low := readAfter(addresses[1], 0, 1)
	event := must(low.ReceiveEvents(ctx, 1, nil))[0]
	expect([]string{string(event.Body), event.Offset}, []string{"b", "1"})
	high := readAfter(addresses[2], 0, 2)
	defer high.Close(ctx)
	expect(must(high.ReceiveEvents(ctx, 1, nil))[0].SequenceNumber, int64(1))
	fails(errorOf(low.ReceiveEvents(ctx, 1, nil)), string(eh.ErrorCodeOwnershipLost))
}

func eventHubsAfterAFailover() {
	producer := must(eh.NewProducerClientFromConnectionString(addresses[0], "hub", nil))
	defer producer.Close(ctx)
	produce(producer, "c")
	events := must(readAfter(addresses[1], 0, 3).ReceiveEvents(ctx, 2, nil))
	expect([]string{string(events[0].Body), string(events[1].Body)}, []string{"b", "c"})
}
