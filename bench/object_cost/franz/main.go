// The load by franz-go. ../loads.py describes the interface.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

type load struct {
	Pending     int           `json:"pending"`
	Checksum    int           `json:"checksum"`
	LatenciesMs map[int64]int `json:"latencies_ms"`
	Consumers   []*[3]int     `json:"consumers"`

	mutex                      sync.Mutex
	stopped                    atomic.Bool
	pool                       []byte
	bootstrap, clientID, topic string
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func (l *load) locked(update func()) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	update()
}

func (l *load) connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(l.bootstrap), kgo.ClientID(l.clientID))...)
	check(err)
	return client
}

func (l *load) produce(arguments string) {
	var rate float64
	var recordBytes, batchBytes int
	_, err := fmt.Sscan(arguments, &rate, &recordBytes, &batchBytes)
	check(err)
	var options []kgo.Opt
	if batchBytes > 0 {
		options = append(options, kgo.ProducerBatchMaxBytes(int32(batchBytes)))
	}
	client := l.connect(options...)
	defer client.Close()
	for sent, startedAt := 0, time.Now(); !l.stopped.Load(); sent++ {
		if rate > 0 {
			time.Sleep(time.Duration(float64(sent)*1e9/rate) - time.Since(startedAt))
		}
		value, sentAt := l.pool[sent*recordBytes%(len(l.pool)-recordBytes):][:recordBytes], time.Now()
		client.Produce(context.Background(), &kgo.Record{Topic: l.topic, Value: value}, func(_ *kgo.Record, err error) {
			check(err)
			l.locked(func() {
				l.LatenciesMs[time.Since(sentAt).Round(time.Millisecond).Milliseconds()]++
				l.Checksum += int(crc32.ChecksumIEEE(value))
			})
		})
	}
	check(client.Flush(context.Background()))
	l.locked(func() { l.Pending-- })
}

func (l *load) consume(ctx context.Context, group string, totals *[3]int) {
	count := func(sign int) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
			l.locked(func() { totals[2] += sign * len(partitions[l.topic]) })
		}
	}
	// This callback replaces the default one, which commits.
	revoke := func(ctx context.Context, client *kgo.Client, partitions map[string][]int32) {
		if err := client.CommitUncommittedOffsets(ctx); err != nil {
			log.Print(err)
		}
		count(-1)(ctx, client, partitions)
	}
	client := l.connect(kgo.ConsumerGroup(group), kgo.ConsumeTopics(l.topic),
		kgo.OnPartitionsAssigned(count(1)), kgo.OnPartitionsRevoked(revoke), kgo.OnPartitionsLost(count(-1)))
	defer client.Close()
	for fetches := client.PollFetches(ctx); ctx.Err() == nil; fetches = client.PollFetches(ctx) {
		check(fetches.Err())
		l.locked(func() {
			totals[0] += fetches.NumRecords()
			fetches.EachRecord(func(record *kgo.Record) { totals[1] += int(crc32.ChecksumIEEE(record.Value)) })
		})
	}
}

func main() {
	l := load{LatenciesMs: map[int64]int{}, Consumers: []*[3]int{}, pool: make([]byte, 8_000_009)}
	l.bootstrap, l.clientID, l.topic = os.Args[1], os.Args[2], os.Args[3]
	rand.Read(l.pool)
	ctx, cancel := context.WithCancel(context.Background())
	var consumers sync.WaitGroup
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		l.locked(func() {
			switch command, arguments, _ := strings.Cut(input.Text(), " "); command {
			case "produce":
				l.Pending++
				go l.produce(arguments)
			case "consume":
				totals := new([3]int)
				l.Consumers = append(l.Consumers, totals)
				consumers.Go(func() { l.consume(ctx, arguments, totals) })
			case "stop":
				l.stopped.Store(true)
			}
			check(json.NewEncoder(os.Stdout).Encode(&l))
		})
	}
	cancel()
	consumers.Wait()
}
