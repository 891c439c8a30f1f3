package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"math"
	mathrand "math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// producer is idempotent with acks=all, as franz-go is without saying so.
func producer(s *settings, more ...kgo.Opt) (*kgo.Client, error) {
	return client(s, append([]kgo.Opt{
		kgo.ProducerLinger(s.linger),
		kgo.ProducerBatchMaxBytes(int32(s.batch)),
		kgo.ProducerBatchCompression(codecs[s.compression]),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.MaxBufferedRecords(200_000),
	}, more...)...)
}

// noise does not compress.
func noise(size int) []byte {
	value := make([]byte, size)
	rand.Read(value) // never fails
	return value
}

func produce(ctx context.Context, s *settings) (told, error) {
	groups, err := joinGroups(ctx, s)
	defer groups.close()
	if err != nil {
		return nil, err
	}
	unmeasured, err := groups.awaitFirstRecords(ctx, s)
	if err != nil {
		return nil, err
	}
	var sent, failed atomic.Int64
	var group sync.WaitGroup
	errs := make(chan error, s.clients)
	began, spent := time.Now(), cpuSeconds()
	for number := range s.clients {
		share := (s.records + number) / s.clients
		group.Go(func() { errs <- produceShare(ctx, s, share, &sent, &failed) })
	}
	group.Wait()
	for range s.clients {
		if err := <-errs; err != nil {
			return nil, err
		}
	}
	// With -groups, a record counts once every group has read it.
	if err := groups.awaitRecords(ctx, unmeasured+sent.Load()-failed.Load()); err != nil {
		return nil, err
	}
	took := time.Since(began).Seconds()
	acknowledged := float64(sent.Load() - failed.Load())
	return told{
		"records_per_second": acknowledged / took,
		"bytes_per_second":   acknowledged * float64(s.size) / took,
		"seconds":            took,
		"acked":              int64(acknowledged),
		"failed":             failed.Load(),
		"client_cpu_seconds": cpuSeconds() - spent,
	}, nil
}

func produceShare(ctx context.Context, s *settings, records int, sent, failed *atomic.Int64) error {
	buffer := 256 << 20
	if s.duration > 0 {
		// Draining a larger buffer would prolong the load by several seconds.
		buffer = s.buffer
	}
	// The largest record and the batch around it must fit.
	client, err := producer(s, kgo.MaxBufferedBytes(max(buffer, 4*s.batch)))
	if err != nil {
		return err
	}
	defer client.Close()
	values := values(s)
	if s.schema > 0 {
		for _, value := range values {
			value[0] = 0
			binary.BigEndian.PutUint32(value[1:], uint32(s.schema))
		}
	}
	var expired atomic.Bool
	if s.duration > 0 {
		records = math.MaxInt
		defer time.AfterFunc(s.duration, func() { expired.Store(true) }).Stop()
	}
	defer context.AfterFunc(ctx, func() { expired.Store(true) })()
	index := 0
	for ; index < records && !expired.Load(); index++ {
		record := &kgo.Record{Topic: s.topic, Value: values[index%len(values)]}
		if s.keys > 0 {
			record.Key = strconv.AppendInt(nil, mathrand.Int64N(int64(s.keys)), 10)
		}
		client.Produce(ctx, record, func(_ *kgo.Record, err error) {
			if err != nil {
				failed.Add(1)
			}
		})
	}
	sent.Add(int64(index))
	return errors.Join(client.Flush(ctx), ctx.Err())
}

func consume(ctx context.Context, s *settings) (told, error) {
	var records, bytes atomic.Int64
	var group sync.WaitGroup
	errs := make(chan error, s.clients)
	clients := make([]*kgo.Client, s.clients)
	for number := range clients {
		client, err := client(s,
			kgo.ConsumeTopics(s.topic),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
			kgo.FetchMaxBytes(50<<20),
			kgo.FetchMaxPartitionBytes(4<<20),
		)
		if err != nil {
			return nil, err
		}
		defer client.Close()
		clients[number] = client
	}
	began, spent := time.Now(), cpuSeconds()
	for _, client := range clients {
		group.Go(func() { errs <- consumeRecords(ctx, client, s.records, &records, &bytes) })
	}
	group.Wait()
	took := time.Since(began).Seconds()
	for range s.clients {
		if err := <-errs; err != nil {
			return nil, err
		}
	}
	return told{
		"records_per_second": float64(records.Load()) / took,
		"bytes_per_second":   float64(bytes.Load()) / took,
		"seconds":            took,
		"client_cpu_seconds": cpuSeconds() - spent,
	}, nil
}

// consumeRecords reads at least `wanted` records, and adds them to the totals.
func consumeRecords(ctx context.Context, client *kgo.Client, wanted int, totalRecords, totalBytes *atomic.Int64) error {
	records, bytes := 0, 0
	for records < wanted {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err0(); err != nil {
			return err
		}
		fetches.EachRecord(func(record *kgo.Record) {
			records++
			bytes += len(record.Value)
		})
	}
	totalRecords.Add(int64(records))
	totalBytes.Add(int64(bytes))
	return nil
}
