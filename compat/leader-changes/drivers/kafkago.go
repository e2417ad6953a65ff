// The producer of kafka-go, which builds in the module of the suite old-go. ordinary-use/load.py describes the variables.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/segmentio/kafka-go"
)

func main() {
	writer := kafka.NewWriter(kafka.WriterConfig{Brokers: []string{os.Getenv("ADDRESS")}, Topic: os.Getenv("TOPIC"), BatchSize: 1})
	ticks := time.Tick(time.Duration(integer("PAUSE_MS")) * time.Millisecond)
	for first := 0; first < integer("COUNT"); first += integer("PARTITIONS") {
		<-ticks
		messages := make([]kafka.Message, integer("PARTITIONS"))
		for i := range messages {
			messages[i].Value = []byte(fmt.Sprintf("%010d", first+i))
		}
		if err := writer.WriteMessages(context.Background(), messages...); err != nil {
			log.Fatal(err)
		}
	}
}

func integer(variable string) int {
	number, err := strconv.Atoi(os.Getenv(variable))
	if err != nil {
		log.Fatal(err)
	}
	return number
}
