// A driver for franz-go. Arguments: create ADDR TOPIC VIEW, or load ADDR TOPIC PREFIX for history.py.
package main

import (
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const producers, pendingSends = 4, 8

func main() {
	if os.Args[1] == "create" {
		create(connect(), os.Args[3], os.Args[4])
		return
	}
	for number := range producers {
		go load(connect(), os.Args[3], fmt.Sprint(os.Args[4], ".", number))
	}
	select {}
}

func connect() *kgo.Client {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Args[2], ",")...))
	check(err)
	return client
}

func create(client *kgo.Client, topic, view string) {
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: 3, ReplicationFactor: 1,
		Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "order.view", Value: &view}}}}
	response, err := request.RequestWith(context.Background(), client)
	check(err)
	check(kerr.ErrorForCode(response.Topics[0].ErrorCode))
}

func load(client *kgo.Client, topic, prefix string) {
	pending := make(chan struct{}, pendingSends)
	for number := 0; ; number++ {
		if number%16 == 0 {
			time.Sleep(50 * time.Millisecond) // Porcupine's memory grows with the square of the history's length.
		}
		key, limit := fmt.Sprint(prefix, ".", number), 200
		if rand.N(50) == 0 {
			limit = 900_000
		}
		value := make([]byte, rand.N(limit))
		cryptorand.Read(value)
		pending <- struct{}{}
		fmt.Println("call", key)
		client.Produce(context.Background(), &kgo.Record{Topic: topic, Key: []byte(key), Value: value}, func(at *kgo.Record, err error) {
			if err == nil {
				fmt.Println("ack", key, at.Partition, at.Offset)
			} else {
				fmt.Println("error", key, err)
			}
			<-pending
		})
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
