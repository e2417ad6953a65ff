// worker ADDRESS QUEUE: a worker with franz-go's defaults, whose jobs take a second.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	client, err := kgo.NewClient(kgo.SeedBrokers(os.Args[1]), kgo.ShareGroup(os.Args[2]), kgo.ConsumeTopics(os.Args[2]))
	if err != nil {
		log.Fatal(err)
	}
	for {
		client.PollFetches(context.Background()).EachRecord(func(job *kgo.Record) {
			time.Sleep(time.Second)
			fmt.Println(string(job.Value))
		})
	}
}
