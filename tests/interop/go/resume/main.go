// Members of consumer groups with franz-go: resume BOOTSTRAP TOPICS GROUP...
// The names of the groups and the output are described in ../../recovery/resume.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

func consume(ctx context.Context, bootstrap, topics []string, group string) error {
	parts := strings.Split(group, ".")
	resets := map[string]kgo.Offset{
		"earliest": kgo.NewOffset().AtStart(), "latest": kgo.NewOffset().AtEnd(), "none": kgo.NoResetOffset(),
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(bootstrap...), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topics...),
		kgo.DisableAutoCommit(), kgo.ConsumeResetOffset(resets[parts[2]]),
		kgo.AdjustFetchOffsetsFn(func(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
			fmt.Println(group, "positioned")
			return offsets, nil
		}),
	}
	if parts[1] == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			return nil
		}
		for _, failed := range fetches.Errors() {
			var loss *kgo.ErrDataLoss
			if !errors.As(failed.Err, &loss) {
				return failed.Err
			}
			fmt.Println(group, "notice ErrDataLoss")
		}
		records := fetches.Records()
		for _, record := range records {
			fmt.Println(group, "record", record.Topic, string(record.Value))
		}
		if len(records) > 0 && client.CommitRecords(ctx, records...) == nil {
			fmt.Println(group, "committed")
		}
	}
}

func main() {
	ctx, stop := context.WithCancel(context.Background())
	var members sync.WaitGroup
	for _, group := range os.Args[3:] {
		members.Go(func() {
			if err := consume(ctx, strings.Split(os.Args[1], ","), strings.Split(os.Args[2], ","), group); err != nil {
				fmt.Println(group, "error", err)
			}
		})
	}
	_, _ = io.Copy(io.Discard, os.Stdin)
	stop()
	members.Wait()
}
