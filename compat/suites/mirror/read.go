// A consumer for gaps.py. Arguments: sarama|franz-go|kafka-go ADDR TOPIC ISOLATION.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	brokers, topic := os.Args[2:3], os.Args[3]
	switch os.Args[1] {
	case "sarama":
		config := sarama.NewConfig()
		config.Consumer.IsolationLevel = level(sarama.ReadUncommitted, sarama.ReadCommitted)
		consumer := must(sarama.NewConsumer(brokers, config))
		for record := range must(consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)).Messages() {
			fmt.Println("record", record.Offset, string(record.Value))
		}
	case "franz-go":
		isolation := kgo.FetchIsolationLevel(level(kgo.ReadUncommitted(), kgo.ReadCommitted()))
		client := must(kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(topic), isolation))
		for {
			fetches := client.PollFetches(context.Background())
			for _, record := range must(fetches.Records(), fetches.Err()) {
				fmt.Println("record", record.Offset, string(record.Value))
			}
		}
	case "kafka-go":
		isolation := level(kafka.ReadUncommitted, kafka.ReadCommitted)
		reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, IsolationLevel: isolation, ErrorLogger: log.Default()})
		for {
			record := must(reader.ReadMessage(context.Background()))
			fmt.Println("record", record.Offset, string(record.Value))
		}
	}
}

func level[T any](uncommitted, committed T) T {
	if os.Args[4] == "read_committed" {
		return committed
	}
	return uncommitted
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
