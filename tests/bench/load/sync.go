package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// produceSync runs -clients producers that each wait for one record's acknowledgement before they send the next, while
// -groups consumer groups read the topic, which must be empty. The producers stop after -seconds, or after -records in
// all. The measured time ends when every group has read every record, so a broker gains nothing by starving consumers.
func produceSync(ctx context.Context, s *settings) (told, error) {
	groups, err := joinGroups(ctx, s)
	defer groups.close()
	if err != nil {
		return nil, err
	}
	producers := make([]*kgo.Client, s.clients)
	for index := range producers {
		var err error
		if producers[index], err = producer(s, kgo.ProducerLinger(0)); err != nil {
			return nil, err
		}
		defer producers[index].Close()
	}

	// Connections, producer IDs and the groups' first rebalance are not part of the measurement.
	err = inParallel(producers, func(sender *kgo.Client) error {
		_, err := oneToEach(ctx, sender, s)
		return err
	})
	if err != nil {
		return nil, err
	}
	unmeasured := int64(s.clients * s.partitions)
	if err := groups.awaitRecords(ctx, unmeasured); err != nil {
		return nil, err
	}

	seen, spent := newSeen(), cpuSeconds()
	seen.began = time.Now()
	err = inParallel(producers, func(sender *kgo.Client) error { return sendOneAtATime(ctx, sender, s, seen) })
	if err != nil {
		return nil, err
	}
	acked := seen.acked.TotalCount()
	if err := groups.awaitRecords(ctx, unmeasured+acked); err != nil {
		return nil, err
	}
	took := time.Since(seen.began).Seconds()
	return told{
		"records_per_second": float64(acked) / took,
		"seconds":            took,
		"acked":              acked,
		"ack_ms":             latencies(seen.acked),
		"client_cpu_seconds": cpuSeconds() - spent,
	}, nil
}

func inParallel(producers []*kgo.Client, run func(*kgo.Client) error) error {
	var running sync.WaitGroup
	errs := make([]error, len(producers))
	for index, sender := range producers {
		running.Go(func() { errs[index] = run(sender) })
	}
	running.Wait()
	return errors.Join(errs...)
}

func sendOneAtATime(ctx context.Context, sender *kgo.Client, s *settings, seen *seen) error {
	value := noise(s.size)
	for range max(1, s.records/s.clients) {
		sent := time.Now()
		if err := sender.ProduceSync(ctx, &kgo.Record{Topic: s.topic, Value: value}).FirstErr(); err != nil {
			return err
		}
		seen.settled(sent, nil)
		if time.Since(seen.began).Seconds() >= s.seconds {
			break
		}
	}
	return nil
}
