// Prints the values of a topic's partition 0. Arguments: sarama|franz-go|kafka-go ADDR TOPIC.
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
		consumer := must(sarama.NewConsumer(brokers, nil))
		for record := range must(consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)).Messages() {
			fmt.Println(string(record.Value))
		}
	case "franz-go":
		client := must(kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(topic)))
		for {
			fetches := client.PollFetches(context.Background())
			for _, record := range must(fetches.Records(), fetches.Err()) {
				fmt.Println(string(record.Value))
			}
		}
	case "kafka-go":
		reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, ErrorLogger: log.Default()})
		for {
			fmt.Println(string(must(reader.ReadMessage(context.Background())).Value))
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
