// Creates an ordered topic with sarama. Arguments: create ADDR TOPIC VIEW.
package main

import (
	"log"
	"os"

	"github.com/IBM/sarama"
)

func main() {
	admin, err := sarama.NewClusterAdmin(os.Args[2:3], sarama.NewConfig())
	if err != nil {
		log.Fatal(err)
	}
	detail := sarama.TopicDetail{NumPartitions: 3, ReplicationFactor: 1, ConfigEntries: map[string]*string{"order.view": &os.Args[4]}}
	if err := admin.CreateTopic(os.Args[3], &detail, false); err != nil {
		log.Fatal(err)
	}
}
