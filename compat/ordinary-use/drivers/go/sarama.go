package main

import (
	"log"
	"sync"

	"github.com/IBM/sarama"
)

func init() {
	sarama.Logger = log.Default()
}

func saramaConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Net.TLS.Config = tlsConfig()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	config.Producer.Partitioner = sarama.NewManualPartitioner
	check(config.Producer.Compression.UnmarshalText([]byte(codec)))
	return config
}

func produceWithSarama(first, end int) {
	producer := must(sarama.NewAsyncProducer([]string{address}, saramaConfig()))
	go func() {
		for number := first; number < end; number++ {
			producer.Input() <- &sarama.ProducerMessage{Topic: topic, Partition: int32(number % partitions), Value: sarama.ByteEncoder(value(number))}
		}
		producer.AsyncClose()
	}()
	// The channel closes when every record has an outcome.
	for failure := range producer.Errors() {
		log.Fatal(failure)
	}
}

func startSaramaReader(reader int, assigned []int32) {
	consumer := must(sarama.NewConsumer([]string{address}, saramaConfig()))
	var started sync.WaitGroup
	started.Add(len(assigned))
	for _, partition := range assigned {
		go func() {
			messages := must(consumer.ConsumePartition(topic, partition, sarama.OffsetOldest)).Messages()
			started.Done()
			for message := range messages {
				report(reader, partition, message.Value)
			}
			log.Fatalf("sarama has stopped reading partition %d", partition)
		}()
	}
	started.Wait()
}
