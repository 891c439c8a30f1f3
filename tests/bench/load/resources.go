package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// topicNames are also the names of the topics' consumer groups.
func (s *settings) topicNames() []string {
	names := make([]string, s.topics)
	for index := range names {
		names[index] = fmt.Sprintf("%s-%d", s.topic, index+1)
	}
	return names
}

// timeWithAdmin reports how long the work takes with a new client that retries quickly.
func timeWithAdmin(s *settings, work func(*kgo.Client, *kadm.Client) error) (told, error) {
	client, err := producer(s, kgo.MetadataMinAge(pollEvery), kgo.UnknownTopicRetries(-1),
		kgo.RetryBackoffFn(func(int) time.Duration { return pollEvery }), kgo.RequestRetries(1000),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(pollEvery))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	began := time.Now()
	err = work(client, kadm.NewClient(client))
	return told{"seconds": time.Since(began).Seconds()}, err
}

// populate does the work of a restore, with as few requests as the protocol allows.
func populate(ctx context.Context, s *settings) (told, error) {
	return timeWithAdmin(s, func(client *kgo.Client, admin *kadm.Client) error {
		names, value := s.topicNames(), noise(s.size)
		created, err := admin.CreateTopics(ctx, int32(s.partitions), int16(s.rf), nil, names...)
		if err := errors.Join(err, created.Error()); err != nil {
			return err
		}
		var records []*kgo.Record
		for _, name := range names {
			for range s.records {
				records = append(records, &kgo.Record{Topic: name, Value: value})
			}
		}
		if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
			return err
		}
		var running sync.WaitGroup
		errs := make([]error, len(names))
		for index, name := range names {
			running.Go(func() {
				var offsets kadm.Offsets
				offsets.AddOffset(name, 0, 1, -1)
				errs[index] = admin.CommitAllOffsets(ctx, name, offsets)
			})
		}
		running.Wait()
		return errors.Join(errs...)
	})
}

// survey reads what a backup reads, with as few requests as the protocol allows, and writes no files.
func survey(ctx context.Context, s *settings) (told, error) {
	return timeWithAdmin(s, func(client *kgo.Client, admin *kadm.Client) error {
		names := s.topicNames()
		_, err := admin.DescribeTopicConfigs(ctx, names...)
		if err := errors.Join(err, admin.FetchManyOffsets(ctx, names...).Error()); err != nil {
			return err
		}
		client.AddConsumeTopics(names...)
		return consumeRecords(ctx, client, s.topics*s.records, new(atomic.Int64), new(atomic.Int64))
	})
}

func clearTopics(ctx context.Context, s *settings) (told, error) {
	return timeWithAdmin(s, func(_ *kgo.Client, admin *kadm.Client) error {
		groups, err := admin.DeleteGroups(ctx, s.topicNames()...)
		if err := errors.Join(err, groups.Error()); err != nil {
			return err
		}
		topics, err := admin.DeleteTopics(ctx, s.topicNames()...)
		return errors.Join(err, topics.Error())
	})
}

func list(ctx context.Context, s *settings) (told, error) {
	var request kmsg.Request = kmsg.NewPtrMetadataRequest()
	if s.config == "groups" {
		request = kmsg.NewPtrListGroupsRequest()
	}
	lists := 0
	found, err := timeWithAdmin(s, func(client *kgo.Client, _ *kadm.Client) error {
		for began := time.Now(); time.Since(began).Seconds() < s.seconds; lists++ {
			if _, err := client.Request(ctx, request); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		found["acked"] = lists
	}
	return found, err
}
