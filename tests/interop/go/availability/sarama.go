package main

import (
	"context"
	"log"
	"time"

	"github.com/IBM/sarama"
)

// Repeats a step with one producer until the step fails.
func saramaLoop(c client, config *sarama.Config, step func(sarama.SyncProducer, []*sarama.ProducerMessage) error) error {
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	producer, err := sarama.NewSyncProducer(c.bootstrap, config)
	if err != nil {
		return err
	}
	defer producer.Close()
	for ; err == nil; time.Sleep(pause) {
		var messages []*sarama.ProducerMessage
		for partition := range c.partitions {
			messages = append(messages, &sarama.ProducerMessage{Topic: c.topic, Partition: partition, Value: sarama.ByteEncoder(value())})
		}
		err = step(producer, messages)
	}
	return err
}

func saramaWrite(c client) error {
	return saramaLoop(c, sarama.NewConfig(), func(producer sarama.SyncProducer, messages []*sarama.ProducerMessage) error {
		for _, message := range messages {
			if partition, _, err := producer.SendMessage(message); err != nil {
				log.Println(c.name, err)
			} else {
				c.report(partition)
			}
		}
		return nil
	})
}

func saramaTransaction(c client) error {
	// Sarama demands these settings for transactions.
	config := sarama.NewConfig()
	config.Producer.Transaction.ID = c.name
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Net.MaxOpenRequests = 1
	return saramaLoop(c, config, func(producer sarama.SyncProducer, messages []*sarama.ProducerMessage) error {
		if err := producer.BeginTxn(); err != nil {
			return err
		}
		if err := producer.SendMessages(messages); err != nil {
			return err
		}
		if err := producer.CommitTxn(); err != nil {
			return err
		}
		for partition := range c.partitions {
			c.report(partition)
		}
		return nil
	})
}

func saramaGroup(c client) error {
	group, err := sarama.NewConsumerGroup(c.bootstrap, c.name, sarama.NewConfig())
	if err != nil {
		return err
	}
	for ; ; time.Sleep(pause) {
		log.Println(c.name, "the session has ended:", group.Consume(context.Background(), []string{c.topic}, c))
	}
}

func (client) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (client) Cleanup(sarama.ConsumerGroupSession) error { return nil }

// Sarama's Commit waits for the coordinator, but returns no error.
func (c client) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	var committed time.Time
	for message := range claim.Messages() {
		session.MarkMessage(message, "")
		if time.Since(committed) >= pause {
			session.Commit()
			committed = time.Now()
			c.report(message.Partition)
		}
	}
	return nil
}
