// The serializers of confluent-kafka-go. ../exchange.py describes the arguments.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type order struct {
	Number   int            `avro:"number" json:"number"`
	Writer   string         `avro:"writer" json:"writer"`
	Status   string         `avro:"status" json:"status"`
	Prices   []float64      `avro:"prices" json:"prices"`
	Counts   map[string]int `avro:"counts" json:"counts"`
	Customer struct {
		Name string `avro:"name" json:"name"`
	} `avro:"customer" json:"customer"`
}

func main() {
	action, broker, url, topic, format := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	client := must(schemaregistry.NewClient(schemaregistry.NewConfig(url)))
	if action == "read" {
		read(broker, topic, format, deserializer(client, format), must(strconv.Atoi(os.Args[6])))
		return
	}
	if format != "PROTOBUF" {
		register(client, topic, format)
	}
	encoder, base := serializer(client, format)
	if action == "header" {
		base.SchemaIDSerializer = serde.HeaderSchemaIDSerializer
	}
	write(broker, topic, format, encoder, os.Args[6:])
}

func register(client schemaregistry.Client, topic, format string) {
	extension, name := ".avsc", "shop.Customer"
	if format == "JSON" {
		extension, name = ".json", "customer.json"
	}
	schema := schemaregistry.SchemaInfo{SchemaType: format, Schema: string(must(os.ReadFile("customer" + extension)))}
	must(client.Register(name, schema, false))
	schema.References = []schemaregistry.Reference{{Name: name, Subject: name, Version: must(client.GetVersion(name, schema, false))}}
	schema.Schema = string(must(os.ReadFile("order" + extension)))
	must(client.Register(topic+"-value", schema, false))
}

func serializer(client schemaregistry.Client, format string) (serde.Serializer, *serde.BaseSerializer) {
	switch format {
	case "AVRO":
		config := avrov2.NewSerializerConfig()
		config.AutoRegisterSchemas, config.UseLatestVersion = false, true
		it := must(avrov2.NewSerializer(client, serde.ValueSerde, config))
		return it, &it.BaseSerializer
	case "JSON":
		config := jsonschema.NewSerializerConfig()
		config.AutoRegisterSchemas, config.UseLatestVersion, config.EnableValidation = false, true, true
		it := must(jsonschema.NewSerializer(client, serde.ValueSerde, config))
		return it, &it.BaseSerializer
	}
	it := must(protobuf.NewSerializer(client, serde.ValueSerde, protobuf.NewSerializerConfig()))
	return it, &it.BaseSerializer
}

func deserializer(client schemaregistry.Client, format string) serde.Deserializer {
	switch format {
	case "AVRO":
		return must(avrov2.NewDeserializer(client, serde.ValueSerde, avrov2.NewDeserializerConfig()))
	case "JSON":
		config := jsonschema.NewDeserializerConfig()
		config.EnableValidation = true
		return must(jsonschema.NewDeserializer(client, serde.ValueSerde, config))
	}
	return must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
}

func emptyOrder(format string) any {
	if format != "PROTOBUF" {
		return &order{}
	}
	var files descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(os.ReadFile("order.descriptors")), &files))
	found := must(must(protodesc.NewFiles(&files)).FindDescriptorByName(protoreflect.FullName("shop." + os.Getenv("MESSAGE"))))
	return dynamicpb.NewMessage(found.(protoreflect.MessageDescriptor))
}

func write(broker, topic, format string, encoder serde.Serializer, records []string) {
	producer := must(kafka.NewProducer(&kafka.ConfigMap{"bootstrap.servers": broker, "compression.type": "gzip", "enable.idempotence": true}))
	defer producer.Close()
	outcomes := make(chan kafka.Event, len(records))
	for _, record := range records {
		value := emptyOrder(format)
		if message, ok := value.(proto.Message); ok {
			check(protojson.Unmarshal([]byte(record), message))
		} else {
			check(json.Unmarshal([]byte(record), value))
		}
		headers, bytes, err := encoder.SerializeWithHeaders(topic, value)
		check(err)
		check(producer.Produce(&kafka.Message{TopicPartition: kafka.TopicPartition{Topic: &topic}, Value: bytes, Headers: headers}, outcomes))
	}
	for range records {
		check((<-outcomes).(*kafka.Message).TopicPartition.Error)
	}
}

func read(broker, topic, format string, decoder serde.Deserializer, count int) {
	consumer := must(kafka.NewConsumer(&kafka.ConfigMap{"bootstrap.servers": broker, "group.id": "go", "enable.auto.commit": false}))
	defer consumer.Close()
	check(consumer.Assign([]kafka.TopicPartition{{Topic: &topic}}))
	for range count {
		record, value := must(consumer.ReadMessage(time.Minute)), emptyOrder(format)
		check(decoder.DeserializeWithHeadersInto(topic, record.Headers, record.Value, value))
		if message, ok := value.(proto.Message); ok {
			fmt.Println(string(must(protojson.Marshal(message))))
		} else {
			fmt.Println(string(must(json.Marshal(value))))
		}
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
