package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	releasedOneIn = 100
	workTime      = 20 * time.Millisecond
)

// shareOutcomes says for each partition whether all of its acknowledgements were confirmed.
type shareOutcomes struct {
	lock      sync.Mutex
	confirmed map[int32]bool
}

func (o *shareOutcomes) add(_ *kgo.Client, results kgo.ShareAckResults) {
	o.lock.Lock()
	defer o.lock.Unlock()
	for _, result := range results {
		before, isKnown := o.confirmed[result.Partition]
		o.confirmed[result.Partition] = result.Err == nil && (before || !isKnown)
	}
}

func (o *shareOutcomes) take() map[int32]bool {
	o.lock.Lock()
	defer o.lock.Unlock()
	confirmed := o.confirmed
	o.confirmed = map[int32]bool{}
	return confirmed
}

// shareWorker is what testing/faults/share_worker.py describes, by franz-go. It is told ADDRESSES TOPIC HISTORY.
func shareWorker(arguments []string) error {
	history, err := os.OpenFile(arguments[2], os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	outcomes := &shareOutcomes{confirmed: map[int32]bool{}}
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(arguments[0], ",")...), kgo.ShareGroup(arguments[1]),
		kgo.ConsumeTopics(arguments[1]), kgo.ShareAckCallback(outcomes.add), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.MetadataMinAge(200*time.Millisecond))
	if err != nil {
		return err
	}
	for err == nil {
		if records := client.PollFetches(context.Background()).Records(); len(records) > 0 {
			err = workOn(client, outcomes, history, records)
		}
	}
	return err
}

func workOn(client *kgo.Client, outcomes *shareOutcomes, history *os.File, records []*kgo.Record) error {
	var got, accepting, accepted []string
	statuses := make([]kgo.AckStatus, len(records))
	for at, record := range records {
		number, err := strconv.Atoi(string(record.Value))
		if err != nil {
			return err
		}
		got = append(got, fmt.Sprintf("%d:%d", number, record.DeliveryCount()))
		if number%releasedOneIn == 0 && record.DeliveryCount() == 1 {
			statuses[at] = kgo.AckRelease
		} else {
			statuses[at] = kgo.AckAccept
			accepting = append(accepting, string(record.Value))
		}
	}
	if err := appendLine(history, "got", got); err != nil {
		return err
	}
	time.Sleep(workTime)
	// The client sends acknowledgements by itself, at any time after Ack.
	if err := appendLine(history, "accepting", accepting); err != nil {
		return err
	}
	outcomes.take()
	for at, record := range records {
		record.Ack(statuses[at])
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := client.FlushAcks(ctx); err != nil {
		return err
	}
	confirmed := outcomes.take()
	for at, record := range records {
		if statuses[at] == kgo.AckAccept && confirmed[record.Partition] {
			accepted = append(accepted, string(record.Value))
		}
	}
	return appendLine(history, "accepted", accepted)
}

func appendLine(history *os.File, kind string, words []string) error {
	_, err := fmt.Fprintf(history, "\n%s franz-go-%d %s .\n", kind, os.Getpid(), strings.Join(words, " "))
	return err
}
