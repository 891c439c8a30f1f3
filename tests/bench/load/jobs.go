package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// queue is where jobs wait until a worker has done them: a topic with a share group, or queues of another protocol.
type queue interface {
	// put hands a job over; done is called when a majority has it.
	put(ctx context.Context, job []byte, done func(error))
	// flush waits until all of them are done.
	flush(ctx context.Context) error
	// work gives jobs to one worker until the context ends. What it was given is acknowledged then.
	work(ctx context.Context, worker int, each func(job []byte)) error
	close()
}

func openQueue(ctx context.Context, s *settings) (queue, error) {
	switch scheme, _, _ := strings.Cut(s.brokers, "://"); scheme {
	case "amqp":
		return openRabbit(s)
	case "stomp":
		return openBatched(ctx, s, stomp{s.topic})
	case "pubsub":
		return openBatched(ctx, s, pubSub{s.topic})
	case "sb":
		return openBatched(ctx, s, serviceBus{s.topic})
	}
	return openShares(ctx, s)
}

// crew is all workers of a queue.
type crew struct {
	group  sync.WaitGroup
	stop   context.CancelFunc
	errors chan error
}

// hire starts -clients workers; each is called with every job, by several at once.
func hire(ctx context.Context, s *settings, q queue, each func(job []byte)) *crew {
	ctx, stop := context.WithCancel(ctx)
	c := &crew{stop: stop, errors: make(chan error, s.clients)}
	for worker := range s.clients {
		c.group.Go(func() {
			if err := q.work(ctx, worker, each); err != nil {
				c.errors <- fmt.Errorf("worker %d: %w", worker, err)
				stop()
			}
		})
	}
	return c
}

// dismiss waits until all is acknowledged.
func (c *crew) dismiss() error {
	c.stop()
	c.group.Wait()
	close(c.errors)
	var all error
	for err := range c.errors {
		all = errors.Join(all, err)
	}
	return all
}

// counter tells when the first and the last of a number of jobs came.
type counter struct {
	jobs  atomic.Int64
	total int64
	first atomic.Int64
	done  chan struct{}
}

func newCounter(total int) *counter {
	return &counter{total: int64(total), done: make(chan struct{})}
}

func (c *counter) count([]byte) {
	switch c.jobs.Add(1) {
	case 1:
		c.first.Store(time.Now().UnixNano())
		if c.total == 1 {
			close(c.done)
		}
	case c.total:
		close(c.done)
	}
}

func (c *counter) wait(ctx context.Context) error {
	select {
	case <-c.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%d of %d jobs: %w", c.jobs.Load(), c.total, ctx.Err())
	}
}

func passed(s *settings, took, spent float64) told {
	return told{
		"records_per_second": float64(s.records) / took,
		"seconds":            took,
		"client_cpu_seconds": spent,
	}
}

// fill puts jobs into the queue.
func fill(ctx context.Context, s *settings, q queue) error {
	var failed atomic.Int64
	job := noise(s.size)
	for range s.records {
		q.put(ctx, job, func(err error) {
			if err != nil {
				failed.Add(1)
			}
		})
	}
	if err := q.flush(ctx); err != nil {
		return err
	}
	if count := failed.Load(); count > 0 {
		return fmt.Errorf("%d jobs were not acknowledged", count)
	}
	return nil
}

func put(ctx context.Context, s *settings) (told, error) {
	q, err := openQueue(ctx, s)
	if err != nil {
		return nil, err
	}
	defer q.close()
	began, spent := time.Now(), cpuSeconds()
	err = fill(ctx, s, q)
	return passed(s, time.Since(began).Seconds(), cpuSeconds()-spent), err
}

// take counts from the first job on: joining a group takes seconds.
func take(ctx context.Context, s *settings) (told, error) {
	q, err := openQueue(ctx, s)
	if err != nil {
		return nil, err
	}
	defer q.close()
	spent, counter := cpuSeconds(), newCounter(s.records)
	workers := hire(ctx, s, q, counter.count)
	err = errors.Join(counter.wait(ctx), workers.dismiss())
	took := time.Since(time.Unix(0, counter.first.Load())).Seconds()
	return passed(s, took, cpuSeconds()-spent), err
}

// pass puts jobs in while workers take them out.
func pass(ctx context.Context, s *settings) (told, error) {
	q, err := openQueue(ctx, s)
	if err != nil {
		return nil, err
	}
	defer q.close()
	var each atomic.Pointer[func([]byte)]
	workers := hire(ctx, s, q, func(job []byte) { (*each.Load())(job) })
	if err := awaitWorkers(ctx, s, q, &each); err != nil {
		return nil, errors.Join(err, workers.dismiss())
	}
	counter := newCounter(s.records)
	count := counter.count
	each.Store(&count)
	began, spent := time.Now(), cpuSeconds()
	err = errors.Join(fill(ctx, s, q), counter.wait(ctx))
	delivered := time.Since(began).Seconds()
	err = errors.Join(err, workers.dismiss())
	found := passed(s, time.Since(began).Seconds(), cpuSeconds()-spent)
	found["seconds_until_delivered"] = delivered
	return found, err
}

// awaitWorkers sends jobs until all of them come back soon: then every part of the queue has workers.
func awaitWorkers(ctx context.Context, s *settings, q queue, each *atomic.Pointer[func([]byte)]) error {
	const soon = time.Second
	for {
		probes := newCounter(10 * s.partitions)
		count := probes.count
		each.Store(&count)
		began := time.Now()
		for range probes.total {
			q.put(ctx, noise(s.size), func(error) {})
		}
		if err := errors.Join(q.flush(ctx), probes.wait(ctx)); err != nil {
			return err
		}
		if time.Since(began) < soon {
			return nil
		}
	}
}

// jobs come at an even pace; told is how long they took to a worker.
func jobs(ctx context.Context, s *settings) (told, error) {
	q, err := openQueue(ctx, s)
	if err != nil {
		return nil, err
	}
	defer q.close()
	var each atomic.Pointer[func([]byte)]
	workers := hire(ctx, s, q, func(job []byte) { (*each.Load())(job) })
	if err := awaitWorkers(ctx, s, q, &each); err != nil {
		return nil, errors.Join(err, workers.dismiss())
	}
	seen := newSeen()
	got := func(job []byte) {
		seen.read(time.Since(time.Unix(0, int64(binary.LittleEndian.Uint64(job)))))
	}
	each.Store(&got)
	spent := cpuSeconds()
	seen.began = time.Now()
	for made := 0; made < int(s.rate*s.seconds) && ctx.Err() == nil; made++ {
		time.Sleep(time.Until(seen.began.Add(time.Duration(float64(made) / s.rate * float64(time.Second)))))
		job, now := noise(s.size), time.Now()
		binary.LittleEndian.PutUint64(job, uint64(now.UnixNano()))
		seen.offered(1, 0)
		q.put(ctx, job, func(err error) { seen.settled(now, err) })
	}
	seen.ends(time.Now())
	err = q.flush(ctx)
	seen.awaitReader(readerPatience)
	err = errors.Join(err, workers.dismiss())
	s.read = true
	found := seen.tell(s)
	found["client_cpu_seconds"] = cpuSeconds() - spent
	return found, err
}
