package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Long enough for a new cluster to create its offsets topic and complete a first rebalance.
const groupTimeout = time.Minute

// consumerGroup has one member, which counts the records of -topic from the start and commits offsets automatically.
type consumerGroup struct {
	name    string
	member  *kgo.Client
	records atomic.Int64
	// The client retries after most errors, so an error is reported only if the group does not catch up.
	lastError atomic.Pointer[error]
}

type consumerGroups []*consumerGroup

// joinGroups starts -groups groups. The caller closes them, also after an error.
func joinGroups(ctx context.Context, s *settings) (consumerGroups, error) {
	var groups consumerGroups
	for index := range s.groups {
		group, err := joinGroup(ctx, s, index)
		if err != nil {
			return groups, err
		}
		groups = append(groups, group)
	}
	return groups, nil
}

func (groups consumerGroups) close() {
	for _, group := range groups {
		group.member.Close()
	}
}

// awaitFirstRecords writes a record to each partition and waits until every group has read them, which proves that
// the groups are at the end of the log. It returns the number of records, and writes none if there is no group.
func (groups consumerGroups) awaitFirstRecords(ctx context.Context, s *settings) (int64, error) {
	if len(groups) == 0 {
		return 0, nil
	}
	sender, err := producer(s)
	if err != nil {
		return 0, err
	}
	defer sender.Close()
	if _, err := oneToEach(ctx, sender, s); err != nil {
		return 0, err
	}
	return int64(s.partitions), groups.awaitRecords(ctx, int64(s.partitions))
}

// joinGroup starts a group that reads until its member is closed.
func joinGroup(ctx context.Context, s *settings, index int) (*consumerGroup, error) {
	name := fmt.Sprintf("%s-group-%d", s.topic, index)
	member, err := client(s,
		kgo.ConsumerGroup(name),
		kgo.ConsumeTopics(s.topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxWait(500*time.Millisecond),
	)
	if err != nil {
		return nil, err
	}
	group := &consumerGroup{name: name, member: member}
	go group.read(ctx)
	return group, nil
}

func (g *consumerGroup) read(ctx context.Context) {
	for {
		fetches := g.member.PollFetches(ctx)
		if fetches.IsClientClosed() || ctx.Err() != nil {
			return
		}
		if err := fetches.Err(); err != nil {
			g.lastError.Store(&err)
		}
		g.records.Add(int64(fetches.NumRecords()))
	}
}

// awaitRecords waits until every group has read `total` records.
func (groups consumerGroups) awaitRecords(ctx context.Context, total int64) error {
	ctx, cancel := context.WithTimeout(ctx, groupTimeout)
	defer cancel()
	for _, group := range groups {
		for group.records.Load() < total {
			if pause(ctx) {
				continue
			}
			err := fmt.Errorf("group %s read %d of %d records: %w", group.name, group.records.Load(), total, ctx.Err())
			if last := group.lastError.Load(); last != nil {
				err = errors.Join(err, *last)
			}
			return err
		}
	}
	return nil
}
