"""The producers of kafka-python, pykafka and ottla-client. The argument names one. ordinary-use/load.py describes the variables."""
from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterable

import task


def with_kafka_python(numbers: Iterable[int]) -> None:
    from kafka import KafkaProducer

    # By default, it repeats nothing.
    producer = KafkaProducer(bootstrap_servers=task.ADDRESS, retries=10)
    for delivery in [producer.send(task.TOPIC, task.value(it), partition=it % task.PARTITIONS) for it in numbers]:
        delivery.get()


def with_pykafka(numbers: Iterable[int]) -> None:
    from pykafka import KafkaClient

    # It asks only its bootstrap brokers for metadata, so it needs several.
    brokers = KafkaClient(hosts=task.ADDRESS).brokers.values()
    client = KafkaClient(hosts=",".join(f"{it.host.decode()}:{it.port}" for it in brokers))
    with client.topics[task.TOPIC].get_producer(delivery_reports=True, linger_ms=100) as producer:
        for _ in [producer.produce(task.value(it)) for it in numbers]:
            if error := producer.get_delivery_report()[1]:
                task.fail(repr(error))


def with_command_line(numbers: Iterable[int]) -> None:
    command = [os.environ["OTTLA"], "produce", task.TOPIC, "-b", task.ADDRESS]
    with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0) as producer:
        assert producer.stdin
        producer.stdin.writelines(task.value(it) + b"\n" for it in numbers)
    sys.exit(producer.returncode)


if __name__ == "__main__":
    produce = {"kafka-python": with_kafka_python, "pykafka": with_pykafka, "ottla-client": with_command_line}[sys.argv[1]]
    produce(task.paced(range(task.COUNT)))
