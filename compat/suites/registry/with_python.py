"""The serializers of confluent-kafka for Python. exchange.py describes the arguments."""
import json
import os
import sys
from pathlib import Path
from typing import Any

import order_pb2
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format  # type: ignore[import-untyped]

action, broker, url, topic, kind, *rest = sys.argv[1:]
client = SchemaRegistryClient({"url": url})
Message = getattr(order_pb2, os.environ["MESSAGE"])


def serializer() -> Any:
    config = {"schema.id.serializer": header_schema_id_serializer} if action == "header" else {}
    if kind == "PROTOBUF":
        return ProtobufSerializer(Message, client, config)
    extension, name = ("avsc", "shop.Customer") if kind == "AVRO" else ("json", "customer.json")
    customer = Schema(Path(f"customer.{extension}").read_text("utf-8"), kind)
    client.register_schema(name, customer)
    reference = SchemaReference(name, name, client.lookup_schema(name, customer).version)
    order = Schema(Path(f"order.{extension}").read_text("utf-8"), kind, [reference])
    return AvroSerializer(client, order, conf=config) if kind == "AVRO" else JSONSerializer(order, client, conf=config)


def deserializer() -> Any:
    if kind == "PROTOBUF":
        return ProtobufDeserializer(Message, schema_registry_client=client)
    return AvroDeserializer(client) if kind == "AVRO" else JSONDeserializer(None, schema_registry_client=client)


def write() -> None:
    encode, producer, errors = serializer(), Producer({"bootstrap.servers": broker}), []
    for text in rest:
        context = SerializationContext(topic, MessageField.VALUE, [])
        value = encode(json_format.Parse(text, Message()) if kind == "PROTOBUF" else json.loads(text), context)
        producer.produce(topic, value, headers=context.headers, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0 and not any(errors), errors


def read() -> None:
    decode, consumer = deserializer(), Consumer({"bootstrap.servers": broker, "group.id": "python", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    for message in consumer.consume(int(rest[0]), 60):
        assert not message.error(), message.error()
        value = decode(message.value(), SerializationContext(topic, MessageField.VALUE, message.headers()))
        print(json.dumps(json_format.MessageToDict(value) if kind == "PROTOBUF" else value))
    consumer.close()


if action == "read":
    read()
else:
    write()
