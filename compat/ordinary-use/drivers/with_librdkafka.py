"""The driver for librdkafka, through confluent-kafka."""
from __future__ import annotations

import threading

import task
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition

SETTINGS = {"bootstrap.servers": task.ADDRESS} | ({"security.protocol": "SSL", "ssl.ca.location": task.CA} if task.CA else {})


def main() -> None:
    threading.excepthook = lambda failure: task.fail(repr(failure.exc_value))
    if task.PRODUCES:
        for numbers in task.SHARES:
            threading.Thread(target=produce, args=(numbers,)).start()
        return
    for reader, partitions in enumerate(task.READERS):
        # The library requires a group, even if the program assigns the partitions.
        consumer = Consumer(SETTINGS | {"group.id": f"reader-{reader}"})
        consumer.assign([TopicPartition(task.TOPIC, it, OFFSET_BEGINNING) for it in partitions])
        threading.Thread(target=consume, args=(reader, consumer)).start()
    task.write("ready\n")


def produce(numbers: range) -> None:
    limit = {"message.max.bytes": task.SIZE_LIMIT} if task.SIZE_LIMIT else {}
    producer = Producer(SETTINGS | limit | {"compression.type": task.CODEC})
    for number in task.paced(numbers):
        while True:
            try:
                producer.produce(task.TOPIC, task.value(number), partition=number % task.PARTITIONS, on_delivery=check_delivery)
                break
            except BufferError:
                producer.poll(0.1)
    producer.flush()


def check_delivery(error: KafkaError | None, _: Message) -> None:
    if error:
        task.fail(error)


def consume(reader: int, consumer: Consumer) -> None:
    while True:
        messages = consumer.consume(500, 0.2)
        for message in messages:
            if message.error():
                task.fail(message.error())
        task.report(reader, ((it.partition(), it.value()) for it in messages))


if __name__ == "__main__":
    main()
