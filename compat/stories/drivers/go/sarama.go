// Consumers and a lag check that use sarama.
package main

import (
	"context"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

func startSarama(c command) (consumer, error) {
	config := sarama.NewConfig()
	config.Consumer.Group.Session.Timeout = c.duration("session_ms")
	config.Consumer.Group.Heartbeat.Interval = c.duration("heartbeat_ms")
	config.Metadata.RefreshFrequency = c.duration("refresh_ms")
	config.Consumer.Offsets.AutoCommit.Enable = c["commits"] == "yes"
	if c["reset"] == "earliest" {
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
	}
	client, err := sarama.NewClient([]string{c["address"]}, config)
	if err != nil {
		return nil, err
	}
	if c["group"] == "" {
		return startSaramaTail(c, client)
	}
	group, err := sarama.NewConsumerGroupFromClient(c["group"], client)
	if err != nil {
		return nil, err
	}
	running, cancel := context.WithCancel(context.Background())
	member := &saramaMember{command: c, client: client, group: group, cancel: cancel}
	member.loop.Go(func() { member.consume(running) })
	return member, nil
}

func saramaEnds(c command) ([]int64, error) {
	client, err := sarama.NewClient([]string{c["address"]}, sarama.NewConfig())
	if err != nil {
		return nil, err
	}
	defer client.Close()
	var ends []int64
	for _, partition := range c.numbers("partitions") {
		end, err := client.GetOffset(c["topic"], partition, sarama.OffsetNewest)
		if err != nil {
			return nil, err
		}
		ends = append(ends, end)
	}
	return ends, nil
}

type saramaMember struct {
	command command
	client  sarama.Client
	group   sarama.ConsumerGroup
	cancel  context.CancelFunc
	loop    sync.WaitGroup

	lock       sync.Mutex
	session    sarama.ConsumerGroupSession
	endSession context.CancelFunc
}

func (m *saramaMember) consume(running context.Context) {
	for running.Err() == nil {
		session, cancel := context.WithCancel(running)
		m.lock.Lock()
		m.endSession = cancel
		m.lock.Unlock()
		if err := m.group.Consume(session, []string{m.command["topic"]}, m); err != nil {
			m.command.reportError(err)
			time.Sleep(time.Second)
		}
		cancel()
	}
}

func (m *saramaMember) Setup(session sarama.ConsumerGroupSession) error {
	m.lock.Lock()
	defer m.lock.Unlock()
	m.session = session
	// Only a seek ends the session of a member that pauses. An earlier call would let the old session fetch.
	m.resume()
	return nil
}

func (*saramaMember) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m *saramaMember) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		m.command.reportRecord(record.Partition, record.Offset, record.Value)
		if m.command["commits"] == "yes" {
			session.MarkMessage(record, "")
		}
	}
	return nil
}

func (m *saramaMember) stop() error {
	m.cancel()
	m.loop.Wait()
	defer m.client.Close()
	return m.group.Close()
}

func (m *saramaMember) pause(partitions []int32) {
	m.group.Pause(map[string][]int32{m.command["topic"]: partitions})
}

func (m *saramaMember) resume() { m.group.ResumeAll() }

// A member seeks by committing the offset and beginning a new session.
func (m *saramaMember) seek(partitions []int32, toEnd bool) error {
	m.lock.Lock()
	defer m.lock.Unlock()
	topic, bound := m.command["topic"], sarama.OffsetOldest
	if toEnd {
		bound = sarama.OffsetNewest
	}
	for _, partition := range partitions {
		offset, err := m.client.GetOffset(topic, partition, bound)
		if err != nil {
			return err
		}
		// The first call only raises an offset, and the second only lowers it.
		m.session.MarkOffset(topic, partition, offset, "")
		m.session.ResetOffset(topic, partition, offset, "")
	}
	m.endSession()
	return nil
}

type saramaTail struct {
	client     sarama.Client
	partitions []sarama.PartitionConsumer
}

func startSaramaTail(c command, client sarama.Client) (consumer, error) {
	reader, err := sarama.NewConsumerFromClient(client)
	if err != nil {
		return nil, err
	}
	tail := &saramaTail{client: client}
	for _, number := range c.numbers("partitions") {
		partition, err := reader.ConsumePartition(c["topic"], number, sarama.OffsetNewest)
		if err != nil {
			return nil, err
		}
		tail.partitions = append(tail.partitions, partition)
		go func() {
			for record := range partition.Messages() {
				c.reportRecord(record.Partition, record.Offset, record.Value)
			}
		}()
	}
	return tail, nil
}

func (t *saramaTail) stop() error {
	for _, partition := range t.partitions {
		partition.AsyncClose()
	}
	return t.client.Close()
}
