package main

import (
	"context"
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Repeats a step with one client until the step fails.
func franzLoop(c client, step func(context.Context, *kgo.Client) error, options ...kgo.Opt) error {
	options = append(options, kgo.SeedBrokers(c.bootstrap...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	kafka, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	defer kafka.Close()
	for ; err == nil; time.Sleep(pause) {
		err = step(context.Background(), kafka)
	}
	return err
}

func franzRecords(c client) (records []*kgo.Record) {
	for partition := range c.partitions {
		records = append(records, &kgo.Record{Topic: c.topic, Partition: partition, Value: value()})
	}
	return records
}

func franzWrite(c client) error {
	return franzLoop(c, func(ctx context.Context, kafka *kgo.Client) error {
		for _, record := range franzRecords(c) {
			kafka.Produce(ctx, record, func(record *kgo.Record, err error) {
				if err == nil {
					c.report(record.Partition)
				}
			})
		}
		return nil
	})
}

func franzGroup(c client) error {
	return franzLoop(c, func(ctx context.Context, kafka *kgo.Client) error {
		fetches := kafka.PollFetches(ctx)
		if err := kafka.CommitUncommittedOffsets(ctx); err != nil {
			log.Println(c.name, err)
			return nil
		}
		fetches.EachPartition(func(read kgo.FetchTopicPartition) {
			if len(read.Records) > 0 {
				c.report(read.Partition)
			}
		})
		return nil
	}, kgo.ConsumerGroup(c.name), kgo.ConsumeTopics(c.topic))
}

func franzTransaction(c client) error {
	return franzLoop(c, func(ctx context.Context, kafka *kgo.Client) error {
		if err := kafka.BeginTransaction(); err != nil {
			return err
		}
		if err := kafka.ProduceSync(ctx, franzRecords(c)...).FirstErr(); err != nil {
			return err
		}
		if err := kafka.EndTransaction(ctx, kgo.TryCommit); err != nil {
			return err
		}
		for partition := range c.partitions {
			c.report(partition)
		}
		return nil
	}, kgo.TransactionalID(c.name))
}
