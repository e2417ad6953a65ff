// A consumer that uses sarama. ../trial.py describes the arguments and the output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

func main() {
	address, name, topics := os.Args[1], os.Args[2], strings.Split(os.Args[3], ",")
	options := map[string]string{}
	for _, word := range os.Args[4:] {
		option, value, _ := strings.Cut(word, "=")
		options[option] = value
	}
	if os.Getenv("POSITIONS_TRACE") != "" {
		sarama.Logger = log.New(os.Stderr, "", log.Lmicroseconds)
	}
	client, err := sarama.NewClient([]string{address}, configure(options))
	check(err)
	group, err := sarama.NewConsumerGroupFromClient(name, client)
	check(err)
	go func() {
		for err := range group.Errors() {
			fmt.Println("error", err)
		}
	}()

	running, stop := context.WithCancel(context.Background())
	seeks := make(chan struct{})
	go func() {
		for input := bufio.NewScanner(os.Stdin); input.Scan(); {
			seeks <- struct{}{}
		}
		stop()
	}()
	if options["ends"] != "" {
		go reportEnds(client, topics[0])
	}
	for options["join"] == "" && running.Err() == nil {
		if err := group.Consume(running, topics, handler{seeks, options["slow"] != ""}); err != nil {
			fmt.Println("error", err)
			time.Sleep(time.Second)
		}
	}
	<-running.Done()
	check(group.Close())
}

func configure(options map[string]string) *sarama.Config {
	config := sarama.NewConfig()
	config.Consumer.Return.Errors = true
	config.Consumer.Offsets.AutoCommit.Enable = options["commit"] == ""
	if options["id"] != "" {
		config.ClientID = options["id"]
	}
	if options["reset"] == "earliest" {
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
	}
	if options["refresh"] != "" {
		interval, err := time.ParseDuration(options["refresh"] + "ms")
		check(err)
		config.Metadata.RefreshFrequency = interval
	}
	return config
}

func reportEnds(client sarama.Client, topic string) {
	for range time.Tick(100 * time.Millisecond) {
		if end, err := client.GetOffset(topic, 0, sarama.OffsetNewest); err != nil {
			fmt.Println("error", err)
		} else {
			fmt.Println("end", end)
		}
	}
}

type handler struct {
	seeks  chan struct{}
	isSlow bool
}

func (h handler) Setup(sarama.ConsumerGroupSession) error {
	if h.isSlow {
		time.Sleep(2 * time.Second)
	}
	return nil
}

func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	// sarama does not report an empty fetch. It has found its offset by now, and fetches within 0.6 s.
	fetched := time.After(time.Second)
	if claim.Partition() != 0 {
		h.seeks = nil
	}
	for {
		select {
		case <-fetched:
			fmt.Println("ready", claim.Topic(), claim.Partition())
		case record, isOpen := <-claim.Messages():
			if !isOpen {
				return nil
			}
			fmt.Println("record", string(record.Key))
			session.MarkMessage(record, "")
		case <-h.seeks:
			// A member of a group seeks by committing the offset and beginning a new session.
			session.MarkOffset(claim.Topic(), 0, 1_000_000, "")
			fmt.Println("sought")
			return nil
		}
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
