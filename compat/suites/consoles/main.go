// The requests that Redpanda Console sends for its pages, with what it reads from the answers: go run . ADDR
// Prints 'PASS|FAIL SECONDS NAME' for each.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	topic = "compat-redpanda-console"
	group = "compat-redpanda-console"
)

var (
	ctx    context.Context
	client *kgo.Client
	admin  *kadm.Client
)

func main() {
	var cancel context.CancelFunc
	ctx, cancel = context.WithTimeout(context.Background(), 100*time.Second)
	defer cancel()
	var err error
	client, err = kgo.NewClient(kgo.SeedBrokers(os.Args[1]), kgo.KeepControlRecords(), kgo.MetadataMinAge(10*time.Millisecond))
	if err != nil {
		panic(err)
	}
	defer client.Close()
	admin = kadm.NewClient(client)
	clean()
	topics()
	brokers()
	groups()
	changes()
	clean()
}

func clean() {
	_, _ = admin.DeleteTopics(ctx, topic)
	_, _ = admin.DeleteGroup(ctx, group)
	for {
		all, err := admin.ListTopics(ctx)
		if err != nil || !all.Has(topic) {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func check(name string, want any, call func() (any, error)) {
	start := time.Now()
	got, err := call()
	if err != nil {
		got = err
	}
	result, why := "PASS", ""
	if fmt.Sprint(got) != fmt.Sprint(want) {
		result, why = "FAIL", fmt.Sprintf(", but it is %v, not %v", got, want)
	}
	fmt.Printf("%s %.2f %s%s\n", result, time.Since(start).Seconds(), name, why)
}

func topics() {
	all, err := admin.ListBrokers(ctx)
	if err != nil {
		panic(err)
	}
	// The default is one replica. An Ottla cluster shows up to three.
	check("create a topic: partitions, replicas and settings", fmt.Sprint(0, 2, min(len(all), 3), true), func() (any, error) {
		request, wanted := kmsg.NewPtrCreateTopicsRequest(), kmsg.NewCreateTopicsRequestTopic()
		wanted.Topic, wanted.NumPartitions, wanted.ReplicationFactor = topic, 2, -1
		request.Topics = append(request.Topics, wanted)
		response, err := request.RequestWith(ctx, client)
		if err != nil {
			return nil, err
		}
		created := response.Topics[0]
		return fmt.Sprint(created.ErrorCode, created.NumPartitions, created.ReplicationFactor, len(created.Configs) > 20), nil
	})
	for range 10 {
		client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("value")})
	}
	check("partitions of a topic", "2 false", func() (any, error) {
		metadata, err := admin.Metadata(ctx, topic)
		return fmt.Sprint(len(metadata.Topics[topic].Partitions), metadata.Topics[topic].IsInternal), err
	})
	check("log directories: every replica of a topic", 2, func() (any, error) {
		directories, err := admin.DescribeAllLogDirs(ctx, nil)
		replicas := 0
		directories.Each(func(directory kadm.DescribedLogDir) { replicas += len(directory.Topics[topic]) })
		return replicas, err
	})
	check("offsets of a topic", "0 10", func() (any, error) {
		start, err := admin.ListStartOffsets(ctx, topic)
		if err != nil {
			return nil, err
		}
		end, err := admin.ListEndOffsets(ctx, topic)
		return fmt.Sprint(sum(start), sum(end)), err
	})
	check("one setting of a topic", "delete", func() (any, error) {
		configs, err := describe(kmsg.ConfigResourceTypeTopic, topic, "cleanup.policy")
		if err != nil || len(configs) != 1 {
			return len(configs), err
		}
		return *configs[0].Value, nil
	})
}

func sum(offsets kadm.ListedOffsets) (sum int64) {
	offsets.Each(func(offset kadm.ListedOffset) { sum += offset.Offset })
	return sum
}

func describe(kind kmsg.ConfigResourceType, name string, names ...string) ([]kmsg.DescribeConfigsResponseResourceConfig, error) {
	request, resource := kmsg.NewPtrDescribeConfigsRequest(), kmsg.NewDescribeConfigsRequestResource()
	resource.ResourceType, resource.ResourceName, resource.ConfigNames = kind, name, names
	request.Resources = append(request.Resources, resource)
	request.IncludeSynonyms, request.IncludeDocumentation = true, true
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	return response.Resources[0].Configs, nil
}

func brokers() {
	metadata, err := admin.BrokerMetadata(ctx)
	if err != nil {
		panic(err)
	}
	broker := strconv.Itoa(int(metadata.Controller))
	check("settings of a broker, with types and documentation", true, func() (any, error) {
		configs, err := describe(kmsg.ConfigResourceTypeBroker, broker)
		complete := len(configs) > 20
		for _, config := range configs {
			complete = complete && config.Documentation != nil && config.ConfigType != 0
		}
		return complete, err
	})
	throttles := []string{"leader.replication.throttled.rate", "follower.replication.throttled.rate"}
	check("throttle a reassignment", "[1000000 1000000]", func() (any, error) {
		if err := alter(broker, kadm.SetConfig, throttles); err != nil {
			return nil, err
		}
		time.Sleep(300 * time.Millisecond)
		var values []string
		configs, err := describe(kmsg.ConfigResourceTypeBroker, broker, throttles...)
		for _, config := range configs {
			if config.Value != nil {
				values = append(values, *config.Value)
			}
		}
		return values, err
	})
	check("end the throttle", nil, func() (any, error) { return nil, alter(broker, kadm.DeleteConfig, throttles) })
}

func alter(broker string, operation kadm.IncrementalOp, names []string) error {
	var changes []kadm.AlterConfig
	for _, name := range names {
		changes = append(changes, kadm.AlterConfig{Op: operation, Name: name, Value: kadm.StringPtr("1000000")})
	}
	id, _ := strconv.Atoi(broker)
	responses, err := admin.AlterBrokerConfigs(ctx, changes, int32(id))
	if err != nil {
		return err
	}
	return responses[0].Err
}

func groups() {
	check("set offsets", nil, func() (any, error) {
		offsets := kadm.OffsetsFromRecords(kgo.Record{Topic: topic, Partition: 0, Offset: 2}, kgo.Record{Topic: topic, Partition: 1, Offset: 0})
		responses, err := admin.CommitOffsets(ctx, group, offsets)
		if err == nil {
			err = responses.Error()
		}
		return nil, err
	})
	check("list groups", true, func() (any, error) {
		listed, err := admin.ListGroups(ctx)
		_, found := listed[group]
		return found, err
	})
	check("describe a group", "Empty 0", func() (any, error) {
		described, err := admin.DescribeGroups(ctx, group)
		return fmt.Sprint(described[group].State, " ", len(described[group].Members)), err
	})
	check("offsets of groups", 3, func() (any, error) {
		fetched := admin.FetchManyOffsets(ctx, group)[group]
		offset, _ := fetched.Fetched.Lookup(topic, 0)
		return offset.At, fetched.Err
	})
	check("delete offsets", nil, func() (any, error) {
		var one kadm.TopicsSet
		one.Add(topic, 1)
		responses, err := admin.DeleteOffsets(ctx, group, one)
		if err == nil {
			err = responses.Error()
		}
		return nil, err
	})
	check("delete a group", nil, func() (any, error) {
		response, err := admin.DeleteGroup(ctx, group)
		if err == nil {
			err = response.Err
		}
		return nil, err
	})
}

func changes() {
	check("add partitions, without and with effect", nil, func() (any, error) {
		checked, err := admin.ValidateCreatePartitions(ctx, 1, topic)
		if err != nil || checked[topic].Err != nil {
			return checked[topic].Err, err
		}
		added, err := admin.UpdatePartitions(ctx, 3, topic)
		return added[topic].Err, err
	})
	check("reassignments", 0, func() (any, error) {
		listed, err := admin.ListPartitionReassignments(ctx, nil)
		return len(listed), err
	})
	check("delete records", 5, func() (any, error) {
		end, err := admin.ListEndOffsets(ctx, topic)
		if err != nil {
			return nil, err
		}
		var before kadm.Offsets
		end.Each(func(offset kadm.ListedOffset) {
			if offset.Offset >= 5 {
				before.AddOffset(topic, offset.Partition, 5, -1)
			}
		})
		deleted, err := admin.DeleteRecords(ctx, before)
		var low int64
		deleted.Each(func(response kadm.DeleteRecordsResponse) { low = response.LowWatermark })
		return low, err
	})
	check("delete a topic", nil, func() (any, error) {
		response, err := admin.DeleteTopics(ctx, topic)
		if err == nil {
			err = response[topic].Err
		}
		return nil, err
	})
}
