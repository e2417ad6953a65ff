// Consumers and a lag check that use kafka-go.
package main

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/segmentio/kafka-go"
)

type kafkaGoMember struct {
	reader *kafka.Reader
	cancel context.CancelFunc
}

func startKafkaGo(c command) (consumer, error) {
	config := kafka.ReaderConfig{
		Brokers: []string{c["address"]}, Topic: c["topic"], GroupID: c["group"],
		SessionTimeout: c.duration("session_ms"), HeartbeatInterval: c.duration("heartbeat_ms"),
		// This is the deadline of the socket. kafka-go asks the broker to wait one second less.
		MaxWait: c.duration("fetch_wait_ms") + time.Second,
	}
	if c["reset"] == "latest" {
		config.StartOffset = kafka.LastOffset
	}
	running, cancel := context.WithCancel(context.Background())
	member := kafkaGoMember{kafka.NewReader(config), cancel}
	go member.consume(running, c)
	return member, nil
}

func kafkaGoEnds(c command) ([]int64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var ends []int64
	for _, partition := range c.numbers("partitions") {
		connection, err := kafka.DialLeader(ctx, "tcp", c["address"], c["topic"], int(partition))
		if err != nil {
			return nil, err
		}
		end, err := connection.ReadLastOffset()
		connection.Close()
		if err != nil {
			return nil, err
		}
		ends = append(ends, end)
	}
	return ends, nil
}

func (m kafkaGoMember) consume(running context.Context, c command) {
	for {
		record, err := m.reader.FetchMessage(running)
		if err == nil {
			c.reportRecord(int32(record.Partition), record.Offset, record.Value)
			if c["commits"] == "yes" {
				err = m.reader.CommitMessages(running, record)
			}
		}
		if running.Err() != nil || errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			c.reportError(err)
		}
	}
}

func (m kafkaGoMember) stop() error {
	m.cancel()
	return m.reader.Close()
}
