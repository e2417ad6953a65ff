package main

import (
	"context"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
)

var franzCodecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

func franzClient(options ...kgo.Opt) *kgo.Client {
	logger := kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(address), kgo.DialTLSConfig(tlsConfig()), kgo.WithLogger(logger))...))
}

func produceWithFranz(first, end int) {
	options := []kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(franzCodecs[codec])}
	if os.Getenv("SIZE_LIMIT") != "" {
		options = append(options, kgo.ProducerBatchMaxBytes(int32(integer("SIZE_LIMIT"))))
	}
	client := franzClient(options...)
	defer client.Close()
	for number := first; number < end; number++ {
		pauseBefore(number)
		record := &kgo.Record{Topic: topic, Partition: int32(number % partitions), Value: value(number)}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { check(err) })
	}
	check(client.Flush(context.Background()))
}

func startFranzReader(reader int, assigned []int32) {
	offsets := map[int32]kgo.Offset{}
	for _, partition := range assigned {
		offsets[partition] = kgo.NewOffset().AtStart()
	}
	client := franzClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: offsets}))
	check(client.Ping(context.Background()))
	go func() {
		for {
			fetches := client.PollFetches(context.Background())
			check(fetches.Err())
			fetches.EachRecord(func(record *kgo.Record) { report(reader, record.Partition, record.Value) })
		}
	}()
}
