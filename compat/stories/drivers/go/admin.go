// The stories' own admin client and producer.
//
// Each call has new connections. So no call sees stale metadata, and no connection asks for both a missing topic and a group's
// coordinator, which a broker could take for a subscription.
package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const patience = time.Minute

// Makes sure that the topic has so many partitions. It may exist already.
func createTopic(c command) (any, error) {
	topic, count := c["topic"], c.number("count")
	return withAdmin(c, func(ctx context.Context, admin *kadm.Client) (any, error) {
		if _, err := admin.CreateTopic(ctx, int32(count), -1, nil, topic); !errors.Is(err, kerr.TopicAlreadyExists) {
			return nil, err
		}
		answers, err := admin.UpdatePartitions(ctx, count, topic)
		if err == nil && !errors.Is(answers.Error(), kerr.InvalidPartitions) {
			err = answers.Error()
		}
		return nil, err
	})
}

// Waits until the leaders of so many partitions answer.
func awaitTopic(c command) (any, error) {
	var partitions []int32
	for partition := range int32(c.number("count")) {
		partitions = append(partitions, partition)
	}
	for deadline := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		_, err := withAdmin(c, func(ctx context.Context, admin *kadm.Client) ([]int64, error) {
			return listOffsets(ctx, admin.ListStartOffsets, c["topic"], partitions)
		})
		if err == nil || time.Now().After(deadline) {
			return nil, err
		}
	}
}

// Deletes the topic, and waits until the broker no longer lists it. A consumer may create its successor meanwhile.
func deleteTopic(c command) (any, error) {
	describe := func(ctx context.Context, admin *kadm.Client) (kadm.TopicDetail, error) {
		topics, err := admin.ListTopics(ctx, c["topic"])
		return topics[c["topic"]], err
	}
	old, err := withAdmin(c, describe)
	if err != nil {
		return nil, err
	}
	_, err = withAdmin(c, func(ctx context.Context, admin *kadm.Client) (any, error) { return admin.DeleteTopic(ctx, c["topic"]) })
	if err != nil {
		return nil, err
	}
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if now, err := withAdmin(c, describe); err != nil || now.ID != old.ID {
			return nil, err
		}
	}
	return nil, errors.New("the broker still lists the deleted topic")
}

// Writes so many records to each partition, and returns their partitions and offsets.
func write(c command) (any, error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(c["address"]), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(100*time.Millisecond), kgo.UnknownTopicRetries(-1),
		kgo.ProducerBatchCompression(kgo.NoCompression())) // KafkaJS cannot read the default, snappy.
	if err != nil {
		return nil, err
	}
	defer client.Close()
	var records []*kgo.Record
	for partition, count := range c.numbers("counts") {
		for range count {
			records = append(records, &kgo.Record{Topic: c["topic"], Partition: int32(partition), Value: []byte(c["value"])})
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return nil, err
	}
	written := [][2]int64{}
	for _, record := range records {
		written = append(written, [2]int64{int64(record.Partition), record.Offset})
	}
	return written, nil
}

func deleteRecords(c command) (any, error) {
	return withAdmin(c, func(ctx context.Context, admin *kadm.Client) (any, error) {
		offsets := kadm.Offsets{}
		offsets.AddOffset(c["topic"], int32(c.number("partition")), int64(c.number("before")), -1)
		answers, err := admin.DeleteRecords(ctx, offsets)
		return nil, errors.Join(err, answers.Error())
	})
}

func describeGroup(c command) (any, error) {
	return withAdmin(c, func(ctx context.Context, admin *kadm.Client) (fields, error) {
		var state string
		var members int
		var failure error
		if c["protocol"] == "consumer" {
			groups, err := admin.DescribeConsumerGroups(ctx, c["group"])
			group := groups[c["group"]]
			state, members, failure = group.State, len(group.Members), errors.Join(err, group.Err)
		} else {
			groups, err := admin.DescribeGroups(ctx, c["group"])
			group := groups[c["group"]]
			state, members, failure = group.State, len(group.Members), errors.Join(err, group.Err)
		}
		if isMissingGroup(failure) {
			return fields{"state": "Dead", "members": 0}, nil
		}
		return fields{"state": state, "members": members}, failure
	})
}

// Deletes the group if it exists, and returns the partitions for which it still has an offset.
func deleteGroup(c command) (any, error) {
	return withAdmin(c, func(ctx context.Context, admin *kadm.Client) ([]int32, error) {
		if _, err := admin.DeleteGroup(ctx, c["group"]); err != nil && !isMissingGroup(err) {
			return nil, err
		}
		offsets, err := admin.FetchOffsets(ctx, c["group"])
		if err != nil && !isMissingGroup(err) {
			return nil, err
		}
		left := []int32{}
		offsets.Each(func(offset kadm.OffsetResponse) { left = append(left, offset.Partition) })
		return left, nil
	})
}

func withAdmin[T any](c command, call func(context.Context, *kadm.Client) (T, error)) (T, error) {
	client := must(kgo.NewClient(kgo.SeedBrokers(c["address"]), kgo.MetadataMinAge(100*time.Millisecond)))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return call(ctx, kadm.NewClient(client))
}

type lister func(context.Context, ...string) (kadm.ListedOffsets, error)

func listOffsets(ctx context.Context, list lister, topic string, partitions []int32) ([]int64, error) {
	listed, err := list(ctx, topic)
	if err = errors.Join(err, listed.Error()); err != nil {
		return nil, err
	}
	var offsets []int64
	for _, partition := range partitions {
		answer, exists := listed.Lookup(topic, partition)
		if !exists {
			return nil, fmt.Errorf("the broker lists no partition %d", partition)
		}
		offsets = append(offsets, answer.Offset)
	}
	return offsets, nil
}

func isMissingGroup(err error) bool { return errors.Is(err, kerr.GroupIDNotFound) }
