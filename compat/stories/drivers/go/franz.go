// Consumers and a lag check that use franz-go.
package main

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

type franzMember struct {
	command command
	client  *kgo.Client
}

func startFranz(c command) (consumer, error) {
	options := []kgo.Opt{
		kgo.SeedBrokers(c["address"]), kgo.FetchMaxWait(c.duration("fetch_wait_ms")),
		kgo.MetadataMinAge(c.duration("refresh_ms") / 4), kgo.MetadataMaxAge(c.duration("refresh_ms")),
	}
	if c["group"] == "" {
		partitions := map[int32]kgo.Offset{}
		for _, partition := range c.numbers("partitions") {
			partitions[partition] = kgo.NewOffset().AtEnd()
		}
		options = append(options, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{c["topic"]: partitions}))
	} else {
		options = append(options, franzGroupOptions(c)...)
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	member := &franzMember{c, client}
	go member.consume()
	return member, nil
}

func franzEnds(c command) ([]int64, error) {
	return withAdmin(c, func(ctx context.Context, admin *kadm.Client) ([]int64, error) {
		if _, err := admin.FetchOffsets(ctx, c["group"]); err != nil && !isMissingGroup(err) {
			return nil, err
		}
		return listOffsets(ctx, admin.ListEndOffsets, c["topic"], c.numbers("partitions"))
	})
}

func franzGroupOptions(c command) []kgo.Opt {
	options := []kgo.Opt{
		kgo.ConsumerGroup(c["group"]), kgo.ConsumeTopics(c["topic"]),
		kgo.SessionTimeout(c.duration("session_ms")), kgo.HeartbeatInterval(c.duration("heartbeat_ms")),
	}
	switch c["reset"] {
	case "earliest":
		options = append(options, kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	case "latest":
		options = append(options, kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
	}
	if c["commits"] == "yes" {
		return append(options, kgo.AutoCommitInterval(c.duration("commit_ms")))
	}
	return append(options, kgo.DisableAutoCommit())
}

func (m *franzMember) consume() {
	for {
		fetches := m.client.PollFetches(context.Background())
		if fetches.IsClientClosed() {
			return
		}
		fetches.EachError(func(_ string, _ int32, err error) { m.command.reportError(err) })
		fetches.EachRecord(func(record *kgo.Record) { m.command.reportRecord(record.Partition, record.Offset, record.Value) })
	}
}

func (m *franzMember) stop() error {
	m.client.Close()
	return nil
}

func (m *franzMember) pause(partitions []int32) {
	m.client.PauseFetchPartitions(map[string][]int32{m.command["topic"]: partitions})
}

func (m *franzMember) resume() {
	m.client.ResumeFetchPartitions(m.client.PauseFetchPartitions(nil))
}

func (m *franzMember) seek(partitions []int32, toEnd bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	admin := kadm.NewClient(m.client)
	list := admin.ListStartOffsets
	if toEnd {
		list = admin.ListEndOffsets
	}
	offsets, err := listOffsets(ctx, list, m.command["topic"], partitions)
	if err != nil {
		return err
	}
	targets := map[int32]kgo.EpochOffset{}
	for index, partition := range partitions {
		targets[partition] = kgo.EpochOffset{Epoch: -1, Offset: offsets[index]}
	}
	m.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{m.command["topic"]: targets})
	m.resume()
	return nil
}
