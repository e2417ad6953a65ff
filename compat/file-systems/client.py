"""Writes records and commits offsets with librdkafka, and compares what a broker has with what was acknowledged."""
from __future__ import annotations

import hashlib
import logging
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import Any

from broker import Broker
from confluent_kafka import OFFSET_BEGINNING, Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec
from processes import Failure

RECORD_BYTES = 3000
GROUP = "billing"
QUIET = logging.getLogger("librdkafka")
QUIET.disabled = True


@dataclass
class Topic:
    """A topic, and everything that brokers have acknowledged for it."""

    name: str
    partitions: int
    sent: int = 0
    # The number of the record at each partition and offset.
    records: dict[tuple[int, int], int] = field(default_factory=dict)
    ends: dict[int, int] = field(default_factory=dict)
    committed: dict[int, int] = field(default_factory=dict)
    commits: int = 0


class Client:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.settings = {"bootstrap.servers": broker.address, "logger": QUIET}
        self.admin = AdminClient(self.settings)
        # Without retries, every refusal is visible.
        self.producer = Producer(self.settings | {"acks": "all", "retries": 0, "linger.ms": 1})
        self.refusals: Counter[str] = Counter()
        self.reused_offsets = 0

    def create(self, topic: Topic, settings: dict[str, str] | None = None) -> None:
        self.result(f"the topic {topic.name}", self.admin.create_topics([NewTopic(topic.name, topic.partitions, config=settings or {})]))

    def delete(self, topic: Topic) -> None:
        self.result(f"the deletion of {topic.name}", self.admin.delete_topics([topic.name]))

    def topic_names(self) -> set[str]:
        return set(self.admin.list_topics(timeout=20).topics)

    def start_offset(self, topic: Topic) -> int:
        return self.result("the start offset", self.admin.list_offsets({TopicPartition(topic.name, 0): OffsetSpec.earliest()})).offset

    def send(self, topic: Topic, count: int) -> None:
        """Sends records to the partitions in turn. Their outcomes count only once `await_outcomes` has seen them."""
        def note(error: Any, message: Any) -> None:
            if error:
                self.refusals[error.name()] += 1
                return
            partition, offset = place = message.partition(), message.offset()
            self.reused_offsets += place in topic.records
            topic.records[place] = int(message.key())
            topic.ends[partition] = max(topic.ends.get(partition, 0), offset + 1)

        for number in range(topic.sent, topic.sent + count):
            self.producer.produce(topic.name, value_of(number), str(number), partition=number % topic.partitions, on_delivery=note)
        topic.sent += count

    def await_outcomes(self, pending_max: int = 0) -> None:
        def few_are_pending() -> bool:
            while len(self.producer) > pending_max and self.producer.poll(0.5):
                pass
            return len(self.producer) <= pending_max

        self.broker.wait_for("acknowledgements", few_are_pending)
        if self.reused_offsets:
            raise Failure(f"{self.reused_offsets} offsets were acknowledged for two records")

    def try_to_write(self, topic: Topic, count: int) -> bool:
        """Whether all records were accepted. The only valid refusal is that of a full disk."""
        self.refusals.clear()
        self.send(topic, count)
        self.await_outcomes()
        if set(self.refusals) - {"KAFKA_STORAGE_ERROR"}:
            self.broker.child.check()
            raise Failure(f"records failed with {dict(self.refusals)}")
        return not self.refusals

    def write(self, topic: Topic, count: int) -> None:
        if not self.try_to_write(topic, count):
            raise Failure(f"records were refused with {dict(self.refusals)}")

    def start_commit(self, topic: Topic, offsets: dict[int, int]) -> Future[Any]:
        request = ConsumerGroupTopicPartitions(GROUP, [TopicPartition(topic.name, *it) for it in offsets.items()])
        return self.admin.alter_consumer_group_offsets([request])[GROUP]

    def finish_commit(self, topic: Topic, commit: Future[Any]) -> None:
        topic.committed |= offsets_of(self.result("a commit of offsets", {GROUP: commit}))
        topic.commits += 1

    def commit_next(self, topic: Topic) -> None:
        """Advances the group by one record in each partition."""
        self.finish_commit(topic, self.start_commit(topic, {it: topic.committed.get(it, 0) + 1 for it in range(topic.partitions)}))

    def verify(self, topic: Topic) -> None:
        """Every acknowledged record must be at its offset, and no committed offset may have gone back."""
        missing = dict(topic.records)
        for message in self.read(topic):
            number, place = int(message.key()), (message.partition(), message.offset())
            if message.value() != value_of(number) or missing.pop(place, number) != number:
                raise Failure(f"partition {place[0]} has a wrong record at offset {place[1]}")
        if missing:
            raise Failure(f"{len(missing)} of {len(topic.records)} acknowledged records are lost, first at {min(missing)}")
        if topic.committed:
            request = self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(GROUP)])
            stored = offsets_of(self.result("the committed offsets", request))
            for partition, offset in topic.committed.items():
                if stored.get(partition, -1) < offset:
                    raise Failure(f"partition {partition} has the committed offset {stored.get(partition)}, but {offset} was acknowledged")

    def read(self, topic: Topic) -> list[Any]:
        messages: list[Any] = []
        unfinished = set(range(topic.partitions))

        def has_read_all() -> bool:
            while unfinished and (message := consumer.poll(0.2)) is not None:
                if not message.error():
                    messages.append(message)
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(message.partition())
                else:
                    raise KafkaException(message.error())
            return not unfinished

        settings = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True,
                    "fetch.wait.max.ms": 20}
        with closing(Consumer(self.settings | settings)) as consumer:
            consumer.assign([TopicPartition(topic.name, it, OFFSET_BEGINNING) for it in unfinished])
            self.broker.wait_for(f"the records of {topic.name}", has_read_all)
        return messages

    def result(self, what: str, futures: dict[Any, Future[Any]]) -> Any:
        (future,) = futures.values()
        self.broker.wait_for(what, future.done)
        if error := future.exception():
            self.broker.child.check()
            raise Failure(f"{what} failed: {error}")
        return future.result()


@contextmanager
def connect(broker: Broker) -> Iterator[Client]:
    client = Client(broker)
    try:
        yield client
    finally:
        # Otherwise the clients would keep connecting to a port that is no longer ours.
        client.producer.purge()
        del client.producer, client.admin


def value_of(number: int) -> bytes:
    return hashlib.shake_128(str(number).encode()).digest(RECORD_BYTES)


def offsets_of(group: Any) -> dict[int, int]:
    for it in group.topic_partitions:
        if it.error:
            raise Failure(f"the offset of partition {it.partition} has the error {it.error.name()}")
    return {it.partition: it.offset for it in group.topic_partitions}
