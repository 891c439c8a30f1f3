package main

import (
	"context"
	"errors"
	"strings"
	"sync"
)

const (
	sendersPerBroker = 2
	batchJobsMax     = 100
)

// sendJobs returns when the broker has confirmed all jobs.
type sendJobs func(jobs [][]byte) error

// protocol reaches the queue -topic through one broker. Its connections end with their context.
type protocol interface {
	sender(ctx context.Context, address string) (sendJobs, error)
	// receive acknowledges each job by its own id, and holds at most `prefetched` of them.
	receive(ctx context.Context, address string, each func(job []byte)) error
}

type batch struct {
	jobs [][]byte
	done []func(error)
}

// batched is a queue whose senders are spread over the brokers, and each wait for one batch at a time.
type batched struct {
	protocol
	addresses []string
	batchJobs int
	open      batch
	full      chan batch
	pending   sync.WaitGroup
	stop      context.CancelFunc
}

func openBatched(ctx context.Context, s *settings, p protocol) (queue, error) {
	ctx, stop := context.WithCancel(ctx)
	q := &batched{protocol: p, batchJobs: max(1, min(batchJobsMax, s.batch/s.size)), full: make(chan batch), stop: stop}
	for _, seed := range s.seeds() {
		_, address, _ := strings.Cut(seed, "://")
		q.addresses = append(q.addresses, address)
		for range sendersPerBroker {
			send, err := p.sender(ctx, address)
			if err != nil {
				q.close()
				return nil, err
			}
			go q.sendAll(send)
		}
	}
	return q, nil
}

func (q *batched) sendAll(send sendJobs) {
	for batch := range q.full {
		if err := send(batch.jobs); err != nil {
			// Callers wait for the delivery of every job, which would last until -limit.
			fail(err)
		}
		for _, done := range batch.done {
			done(nil)
		}
		q.pending.Done()
	}
}

func (q *batched) put(_ context.Context, job []byte, done func(error)) {
	q.open = batch{append(q.open.jobs, job), append(q.open.done, done)}
	if len(q.open.jobs) == q.batchJobs {
		q.dispatch()
	}
}

func (q *batched) dispatch() {
	q.pending.Add(1)
	q.full <- q.open
	q.open = batch{}
}

func (q *batched) flush(context.Context) error {
	if len(q.open.jobs) > 0 {
		q.dispatch()
	}
	q.pending.Wait()
	return nil
}

func (q *batched) work(ctx context.Context, worker int, each func([]byte)) error {
	err := q.receive(ctx, q.addresses[worker%len(q.addresses)], each)
	if errors.Is(ctx.Err(), context.Canceled) {
		return nil
	}
	return err
}

func (q *batched) close() {
	close(q.full)
	q.stop()
}
