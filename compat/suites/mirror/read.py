"""read.py confluent-kafka|kafka-python ADDR TOPIC ISOLATION: a consumer for gaps.py."""
import sys


def confluent(address: str, topic: str, isolation: str) -> None:
    from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

    consumer = Consumer({"bootstrap.servers": address, "group.id": isolation, "isolation.level": isolation, "check.crcs": True,
                         "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    while True:
        message = consumer.poll()
        if message.error():
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            print("position", message.offset(), flush=True)
        else:
            print("record", message.offset(), message.value().decode(), flush=True)


def kafka_python(address: str, topic: str, isolation: str) -> None:
    from kafka import KafkaConsumer, TopicPartition

    level = {"isolation_level": isolation} if isolation == "read_committed" else {}  # Releases before 2.2 lack the setting.
    consumer, partition = KafkaConsumer(bootstrap_servers=address, auto_offset_reset="earliest", **level), TopicPartition(topic, 0)
    consumer.assign([partition])
    while True:
        for record in consumer.poll(200).get(partition, []):
            print("record", record.offset, record.value.decode())
        print("position", consumer.position(partition), flush=True)


{"confluent-kafka": confluent, "kafka-python": kafka_python}[sys.argv[1]](*sys.argv[2:])
