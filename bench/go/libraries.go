package main

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/IBM/sarama"
	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
)

func newLibrary(name string, t target) library {
	switch name {
	case "sarama":
		return saramaLibrary(t)
	case "franz-go":
		return franzLibrary(t)
	case "librdkafka":
		return rdkafkaLibrary(t)
	case "nats":
		n := natsLibrary(t)
		must(n.connect().CreateStream(context.Background(), jetstream.StreamConfig{Name: t.topic}))
		return n
	}
	log.Fatalf("unknown library %s", name)
	return nil
}

type saramaLibrary target

func (s saramaLibrary) message(value []byte) *sarama.ProducerMessage {
	return &sarama.ProducerMessage{Topic: s.topic, Value: sarama.ByteEncoder(value)}
}

func (s saramaLibrary) syncProducer() func([]byte) {
	producer := must(sarama.NewSyncProducer([]string{s.address}, nil))
	return func(value []byte) {
		_, _, err := producer.SendMessage(s.message(value))
		check(err)
	}
}

func (s saramaLibrary) producer(acknowledged func()) func([]byte) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	producer := must(sarama.NewAsyncProducer([]string{s.address}, config))
	go func() { log.Fatal(<-producer.Errors()) }()
	go func() {
		for range producer.Successes() {
			acknowledged()
		}
	}()
	return func(value []byte) { producer.Input() <- s.message(value) }
}

func (s saramaLibrary) consume(received func([]byte)) {
	consumer := must(sarama.NewConsumer([]string{s.address}, nil))
	for _, partition := range must(consumer.Partitions(s.topic)) {
		messages := must(consumer.ConsumePartition(s.topic, partition, sarama.OffsetOldest)).Messages()
		go func() {
			for message := range messages {
				received(message.Value)
			}
		}()
	}
}

type franzLibrary target

func (f franzLibrary) producer(acknowledged func()) func([]byte) {
	client := must(kgo.NewClient(kgo.SeedBrokers(f.address), kgo.DefaultProduceTopic(f.topic)))
	done := func(_ *kgo.Record, err error) {
		check(err)
		acknowledged()
	}
	return func(value []byte) { client.Produce(context.Background(), kgo.SliceRecord(value), done) }
}

func (f franzLibrary) consume(received func([]byte)) {
	client := must(kgo.NewClient(kgo.SeedBrokers(f.address), kgo.ConsumeTopics(f.topic)))
	go func() {
		for {
			fetches := client.PollFetches(context.Background())
			check(fetches.Err())
			fetches.EachRecord(func(record *kgo.Record) { received(record.Value) })
		}
	}()
}

type rdkafkaLibrary target

func (r rdkafkaLibrary) producer(acknowledged func()) func([]byte) {
	// The binding would otherwise copy each value into its delivery report.
	config := kafka.ConfigMap{"bootstrap.servers": r.address, "go.delivery.report.fields": "none"}
	producer := must(kafka.NewProducer(&config))
	go func() {
		for event := range producer.Events() {
			switch event := event.(type) {
			case *kafka.Message:
				check(event.TopicPartition.Error)
				acknowledged()
			case kafka.Error:
				log.Fatal(event)
			}
		}
	}()
	partition := kafka.TopicPartition{Topic: &r.topic, Partition: kafka.PartitionAny}
	return func(value []byte) {
		for {
			err := producer.Produce(&kafka.Message{TopicPartition: partition, Value: value}, nil)
			if refusal, ok := err.(kafka.Error); !ok || refusal.Code() != kafka.ErrQueueFull {
				check(err)
				return
			}
			time.Sleep(time.Millisecond)
		}
	}
}

func (r rdkafkaLibrary) consume(received func([]byte)) {
	config := kafka.ConfigMap{"bootstrap.servers": r.address, "group.id": r.topic, "auto.offset.reset": "earliest"}
	consumer := must(kafka.NewConsumer(&config))
	check(consumer.Subscribe(r.topic, nil))
	go func() {
		for {
			received(must(consumer.ReadMessage(-1)).Value)
		}
	}()
}

type natsLibrary target

func (n natsLibrary) connect(options ...jetstream.JetStreamOpt) jetstream.JetStream {
	return must(jetstream.New(must(nats.Connect(n.address)), options...))
}

func (n natsLibrary) syncProducer() func([]byte) {
	client := n.connect()
	return func(value []byte) { must(client.Publish(context.Background(), n.topic, value)) }
}

func (n natsLibrary) producer(acknowledged func()) func([]byte) {
	fail := func(_ jetstream.JetStream, _ *nats.Msg, err error) { log.Fatal(err) }
	client := n.connect(jetstream.WithPublishAsyncErrHandler(fail))
	// The library's own limit on pending messages is lower.
	pending := make(chan jetstream.PubAckFuture, 1<<16)
	go func() {
		for future := range pending {
			<-future.Ok()
			acknowledged()
		}
	}()
	return func(value []byte) {
		for {
			future, err := client.PublishAsync(n.topic, value)
			if !errors.Is(err, jetstream.ErrTooManyStalledMsgs) {
				pending <- must(future, err)
				return
			}
		}
	}
}

func (n natsLibrary) consume(received func([]byte)) {
	consumer := must(n.connect().OrderedConsumer(context.Background(), n.topic, jetstream.OrderedConsumerConfig{}))
	must(consumer.Consume(func(message jetstream.Msg) { received(message.Data()) }))
}
