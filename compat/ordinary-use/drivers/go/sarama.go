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
	// Closing the producer fails the batches that it is retrying, so the driver must count the acknowledgements first.
	config := saramaConfig()
	config.Producer.Return.Successes = true
	producer := must(sarama.NewAsyncProducer([]string{address}, config))
	go func() {
		for number := first; number < end; number++ {
			pauseBefore(number)
			producer.Input() <- &sarama.ProducerMessage{Topic: topic, Partition: int32(number % partitions), Value: sarama.ByteEncoder(value(number))}
		}
	}()
	for number := first; number < end; number++ {
		select {
		case <-producer.Successes():
		case failure := <-producer.Errors():
			log.Fatal(failure)
		}
	}
	check(producer.Close())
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
