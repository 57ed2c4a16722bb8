// franz-go's members of share groups (KIP-932). A member polls and acknowledges only when a command says so.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Acknowledgement is what a member says of one record.
type Acknowledgement struct {
	Partition int32
	Offset    int64
	Type      string
}

func (a *Acknowledgement) UnmarshalJSON(text []byte) error {
	return json.Unmarshal(text, &[]any{&a.Partition, &a.Offset, &a.Type})
}

var ackStatuses = map[string]kgo.AckStatus{
	"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject, "renew": kgo.AckRenew,
}

type shareMember struct {
	client *kgo.Client
	// The records of the last poll, by partition and offset.
	held map[[2]int64]*kgo.Record

	lock sync.Mutex
	// The errors of acknowledgements that no command has reported yet.
	failure error
}

// withShareGroups adds the commands of share groups.
func (f Franz) withShareGroups(commands Commands) Commands {
	members := map[string]*shareMember{}
	commands["share_join"] = func(c Command) (_ Answer, err error) {
		members[c.Member], err = f.joinShareGroup(c)
		return nil, err
	}
	commands["share_poll"] = func(c Command) (Answer, error) { return members[c.Member].poll() }
	commands["share_acknowledge"] = func(c Command) (Answer, error) {
		return nil, members[c.Member].acknowledge(c.Acknowledgements)
	}
	commands["share_leave"] = func(c Command) (Answer, error) {
		members[c.Member].client.Close()
		delete(members, c.Member)
		return nil, nil
	}
	return commands
}

func (f Franz) joinShareGroup(c Command) (member *shareMember, err error) {
	member = &shareMember{}
	options := []kgo.Opt{
		kgo.ShareGroup(c.Group), kgo.ConsumeTopics(c.Topic), kgo.FetchMaxWait(pollAtMost), kgo.ShareAckCallback(member.acknowledged),
		// Without this, the client acquires records between polls.
		kgo.MaxConcurrentFetches(0),
	}
	if c.RecordLimit > 0 {
		options = append(options, kgo.ShareMaxRecords(c.RecordLimit), kgo.ShareMaxRecordsStrict())
	}
	member.client, err = f.client(options...)
	return member, err
}

func (m *shareMember) poll() (Answer, error) {
	ctx, cancel := context.WithTimeout(context.Background(), pollAtMost)
	defer cancel()
	fetches := m.client.PollFetches(ctx)
	if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	m.held = map[[2]int64]*kgo.Record{}
	records := [][3]int64{}
	fetches.EachRecord(func(r *kgo.Record) {
		m.held[[2]int64{int64(r.Partition), r.Offset}] = r
		records = append(records, [3]int64{int64(r.Partition), r.Offset, int64(r.DeliveryCount())})
	})
	return Answer{"records": records}, nil
}

func (m *shareMember) acknowledge(acknowledgements []Acknowledgement) error {
	for _, each := range acknowledgements {
		record := m.held[[2]int64{int64(each.Partition), each.Offset}]
		if record == nil {
			return fmt.Errorf("the last poll did not return %v", each)
		}
		record.Ack(ackStatuses[each.Type])
	}
	ctx, cancel := context.WithTimeout(context.Background(), waitTime)
	defer cancel()
	if err := m.client.FlushAcks(ctx); err != nil {
		return err
	}
	m.lock.Lock()
	defer m.lock.Unlock()
	failure := m.failure
	m.failure = nil
	if code := (*kerr.Error)(nil); errors.As(failure, &code) {
		return Refused{code.Code, code.Error()}
	}
	return failure
}

func (m *shareMember) acknowledged(_ *kgo.Client, results kgo.ShareAckResults) {
	m.lock.Lock()
	defer m.lock.Unlock()
	m.failure = errors.Join(m.failure, results.Error())
}
