"""The driver for librdkafka. ledger.py describes the variables and the output.

With the argument `transactions`, the producers run transactions with offsets. With `idempotent`, they are idempotent, and the group
has the protocol of KIP-848.
"""
from __future__ import annotations

import itertools
import os
import sys
import threading
import time
from collections.abc import Callable
from functools import partial

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

TOPIC, PARTITIONS = os.environ["TOPIC"], int(os.environ["PARTITIONS"])
SETTINGS = {"bootstrap.servers": os.environ["BOOTSTRAP"]}
CALL_SECONDS = 20
IS_IDEMPOTENT = sys.argv[1:] == ["idempotent"]


def report(event: str, partition: int | None, value: bytes | None) -> None:
    os.write(1, b"%s %d %s\n" % (event.encode(), partition or 0, (value or b"").strip()))


def value_of(producer: int, number: int) -> bytes:
    return f"{producer}-{number}".encode().ljust(100_000 if producer == number % 10 == 0 else 0)


def produce(index: int) -> None:
    def note(error: KafkaError | None, record: Message) -> None:
        report("failed" if error else "written", record.partition(), record.value())

    numbers = itertools.count()
    # After a fatal error, a new producer goes on.
    while True:
        producer = Producer({**SETTINGS, "enable.idempotence": IS_IDEMPOTENT})
        try:
            for number in numbers:
                producer.produce(TOPIC, value_of(index, number), partition=number % PARTITIONS, on_delivery=note)
                time.sleep(1 / PARTITIONS)
                producer.poll(0)
        except KafkaException as error:
            print(time.strftime("%H:%M:%S"), index, error, file=sys.stderr)
            report("failed", number % PARTITIONS, value_of(index, number))


def repeat(call: Callable[[float], None]) -> None:
    """Repeats a call of the transactional API while librdkafka says so."""
    while True:
        try:
            return call(CALL_SECONDS)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def transact(index: int) -> None:
    group, numbers = Consumer({"group.id": f"{TOPIC}-{index}", "log_level": 0}).consumer_group_metadata(), itertools.count()
    # A new producer aborts the transaction of its failed predecessor.
    while True:
        producer = Producer({**SETTINGS, "transactional.id": f"{TOPIC}-{index}"})
        values: list[bytes] = []
        try:
            repeat(producer.init_transactions)
            while True:
                values = [value_of(index, next(numbers)) for _ in range(PARTITIONS)]
                producer.begin_transaction()
                for partition, value in enumerate(values):
                    producer.produce(TOPIC, value, partition=partition)
                repeat(partial(producer.send_offsets_to_transaction, [TopicPartition(TOPIC, 0, 1)], group))
                time.sleep(index % 2 * float(os.environ.get("OPEN_SECONDS", 0)))
                repeat(producer.commit_transaction)
                for partition, value in enumerate(values):
                    report("written", partition, value)
                time.sleep(1)
        except KafkaException as error:
            print(time.strftime("%H:%M:%S"), index, error, file=sys.stderr)
            for partition, value in enumerate(values):
                report("failed", partition, value)


def consume() -> None:
    protocol = "consumer" if IS_IDEMPOTENT else "classic"
    consumer = Consumer({**SETTINGS, "group.id": TOPIC, "group.protocol": protocol, "auto.offset.reset": "earliest"})
    consumer.subscribe([TOPIC])
    while True:
        if (record := consumer.poll(1)) is not None and not record.error():
            report("read", record.partition(), record.value())


for index in range(int(os.environ["PRODUCERS"])):
    threading.Thread(target=transact if sys.argv[1:] == ["transactions"] else produce, args=(index,), daemon=True).start()
consume()
