// A driver for kafka-go 0.3 and 0.4, which builds in the modules of other suites. Arguments: read|write ADDR TOPIC.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/segmentio/kafka-go"
	_ "github.com/segmentio/kafka-go/gzip"
)

func main() {
	brokers, topic := os.Args[2:3], os.Args[3]
	if os.Args[1] == "write" {
		writer := kafka.NewWriter(kafka.WriterConfig{Brokers: brokers, Topic: topic, BatchSize: 1})
		if err := writer.WriteMessages(context.Background(), kafka.Message{Value: []byte("forged")}); err != nil {
			log.Fatal(err)
		}
		return
	}
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, MinBytes: 1, MaxBytes: 1e6, ErrorLogger: log.Default()})
	for {
		record, err := reader.ReadMessage(context.Background())
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("record", record.Offset, string(record.Value))
	}
}
