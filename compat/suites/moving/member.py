"""A group member that uses librdkafka. ../rolling/member.go describes the arguments and the output."""
import logging
import os
import signal
import sys
import threading
import time
from typing import Optional

from confluent_kafka import Consumer, KafkaError, TopicPartition


class LeaderLog(logging.Handler):
    """Only librdkafka's debug log tells whether the member leads."""

    def emit(self, record: logging.LogRecord) -> None:
        if "I am elected leader" in record.getMessage():
            print("l", flush=True)


def assigned(_consumer: Consumer, partitions: list[TopicPartition]) -> None:
    print("a", time.time_ns(), *(p.partition for p in partitions), flush=True)


def committed(error: Optional[KafkaError], partitions: list[TopicPartition]) -> None:
    if error is None:
        for p in partitions:
            if p.error is None and p.offset >= 0:
                print("c", p.partition, p.offset, time.time_ns(), flush=True)
    elif error.code() != KafkaError._NO_OFFSET:
        print("e librdkafka: commit:", error.name(), flush=True)


def end_with_parent() -> None:
    os.read(0, 1)
    os._exit(1)


def main(broker: str, group: str, topic: str, mode: str, session_ms: str) -> None:
    terminated = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: terminated.set())
    threading.Thread(target=end_with_parent, daemon=True).start()
    logging.basicConfig(level=logging.DEBUG, handlers=[LeaderLog()])
    consumer = Consumer({
        "bootstrap.servers": broker,
        "group.id": group,
        "partition.assignment.strategy": mode,
        "session.timeout.ms": session_ms,
        "heartbeat.interval.ms": int(session_ms) // 12,
        "auto.offset.reset": "earliest",
        "auto.commit.interval.ms": 1000,
        "on_commit": committed,
        "debug": "cgrp",
        "logger": logging.getLogger(),
    })
    consumer.subscribe([topic], on_assign=assigned)
    while not terminated.is_set():
        record = consumer.poll(0.1)
        if record is None:
            continue
        if record.error():
            print("e librdkafka:", record.error().name(), flush=True)
        else:
            print("r", record.partition(), record.offset(), record.value().decode(), flush=True)
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
