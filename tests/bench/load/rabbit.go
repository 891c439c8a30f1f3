package main

import (
	"context"
	"errors"
	"fmt"
	"sync"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	// As many as RabbitMQ's own PerfTest is usually told to have on their way.
	unconfirmed = 1000
	prefetched  = 1000
	// Acknowledged together, as a share consumer does.
	together = 250
)

// rabbit is as many quorum queues as a topic would have partitions: each is one process of a server.
type rabbit struct {
	settings  *settings
	producers []*producing
	next      int
}

// producing is a channel, and what it waits for.
type producing struct {
	connection *amqp.Connection
	channel    *amqp.Channel
	waiting    chan confirming
	group      sync.WaitGroup
}

type confirming struct {
	confirmation *amqp.DeferredConfirmation
	done         func(error)
}

func openRabbit(s *settings) (queue, error) {
	q := &rabbit{settings: s}
	for number := range s.partitions {
		one, err := q.producer(number)
		if err != nil {
			q.close()
			return nil, err
		}
		q.producers = append(q.producers, one)
	}
	return q, nil
}

// deleteRabbitQueues deletes the queues that stand for the partitions of -topic.
func deleteRabbitQueues(s *settings) error {
	q := &rabbit{settings: s}
	for number := range s.partitions {
		connection, channel, err := q.connect(number)
		if err != nil {
			return err
		}
		_, err = channel.QueueDelete(q.name(number), false, false, false)
		if err := errors.Join(err, connection.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (q *rabbit) name(number int) string { return fmt.Sprintf("%s-%d", q.settings.topic, number) }

// connect goes to the server that leads the queue: the one that was asked to make it.
func (q *rabbit) connect(number int) (*amqp.Connection, *amqp.Channel, error) {
	servers := q.settings.seeds()
	connection, err := amqp.Dial(servers[number%len(servers)])
	if err != nil {
		return nil, nil, err
	}
	channel, err := connection.Channel()
	if err == nil {
		_, err = channel.QueueDeclare(q.name(number), true, false, false, false,
			amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": q.settings.rf})
	}
	if err != nil {
		_ = connection.Close() // the first error counts
	}
	return connection, channel, err
}

func (q *rabbit) producer(number int) (*producing, error) {
	connection, channel, err := q.connect(number)
	if err != nil {
		return nil, err
	}
	if err := channel.Confirm(false); err != nil {
		return nil, errors.Join(err, connection.Close())
	}
	one := &producing{connection: connection, channel: channel, waiting: make(chan confirming, unconfirmed)}
	go func() {
		for each := range one.waiting {
			if each.confirmation.Wait() {
				each.done(nil)
			} else {
				each.done(errors.New("refused"))
			}
			one.group.Done()
		}
	}()
	return one, nil
}

func (q *rabbit) put(ctx context.Context, job []byte, done func(error)) {
	number := q.next % len(q.producers)
	q.next++
	one := q.producers[number]
	confirmation, err := one.channel.PublishWithDeferredConfirmWithContext(ctx, "", q.name(number), false, false,
		amqp.Publishing{DeliveryMode: amqp.Persistent, Body: job})
	if err != nil {
		done(err)
		return
	}
	one.group.Add(1)
	one.waiting <- confirming{confirmation, done}
}

func (q *rabbit) flush(context.Context) error {
	for _, one := range q.producers {
		one.group.Wait()
	}
	return nil
}

func (q *rabbit) close() {
	for _, one := range q.producers {
		close(one.waiting)
		_ = one.connection.Close() // nothing is on its way any more
	}
}

func (q *rabbit) work(ctx context.Context, worker int, each func([]byte)) error {
	number := worker % q.settings.partitions
	connection, channel, err := q.connect(number)
	if err != nil {
		return err
	}
	defer connection.Close()
	if err := channel.Qos(prefetched, 0, false); err != nil {
		return err
	}
	jobs, err := channel.Consume(q.name(number), "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	var last uint64
	open := 0
	acknowledge := func() error {
		if open == 0 {
			return nil
		}
		open = 0
		return channel.Ack(last, true)
	}
	for {
		select {
		case job, alive := <-jobs:
			if !alive {
				return errors.New("the server has ended it")
			}
			each(job.Body)
			last = job.DeliveryTag
			open++
			// Who waits for the next acknowledges what it has.
			if open >= together || len(jobs) == 0 {
				if err := acknowledge(); err != nil {
					return err
				}
			}
		case <-ctx.Done():
			return acknowledge()
		}
	}
}
