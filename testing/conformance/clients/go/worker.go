package main

import (
	"context"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const batchMax = 500

// worker is what testing/faults/worker.py describes, by franz-go. It is told ADDRESSES FROM TO TRANSACTIONAL_ID.
func worker(arguments []string) error {
	target, ctx := arguments[2], context.Background()
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(strings.Split(arguments[0], ",")...),
		kgo.TransactionalID(arguments[3]), kgo.TransactionTimeout(10*time.Second), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumerGroup(target), kgo.ConsumeTopics(arguments[1]), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.RequireStableFetchOffsets(), kgo.Balancers(kgo.RangeBalancer()),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(time.Second))
	if err != nil {
		return err
	}
	for {
		fetches := session.PollRecords(ctx, batchMax)
		if fetches.NumRecords() == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			return err
		}
		sent := kgo.AbortingFirstErrPromise(session.Client())
		fetches.EachRecord(func(record *kgo.Record) {
			session.Produce(ctx, &kgo.Record{Topic: target, Partition: record.Partition, Value: record.Value}, sent.Promise())
		})
		// What is not committed is read again: the session goes back by itself.
		if _, err := session.End(ctx, sent.Err() == nil); err != nil {
			return err
		}
	}
}
