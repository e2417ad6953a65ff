"""Creates and reads topics with librdkafka."""
from contextlib import closing
from typing import Any, NamedTuple, Optional

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from processes import PATIENCE_SECONDS, Side, until

Partition = tuple[str, int]
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}


class Content(NamedTuple):
    """The parts of a record that every target keeps."""

    timestamp: int
    key: Optional[bytes]
    value: Optional[bytes]
    headers: tuple[tuple[str, Optional[bytes]], ...]


class Record(NamedTuple):
    offset: int
    timestamp_type: int
    content: Content


Logs = dict[Partition, list[Record]]


def results(futures: dict[Any, Any]) -> list[Any]:
    return [it.result() for it in futures.values()]


def create(side: Side, topic: str, count: int, own: dict[str, str]) -> None:
    results(side.admin.create_topics([NewTopic(topic, count, config=own)]))
    until(f"the topic {topic}", lambda: (topic, 0) in partitions(side))


def configure(side: Side, topic: str, name: str, value: str) -> None:
    change = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
    results(side.admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[change])]))


def settings(side: Side, topic: str) -> dict[str, ConfigEntry]:
    return results(side.admin.describe_configs([ConfigResource("topic", topic)]))[0]


def partitions(side: Side) -> list[Partition]:
    topics = side.admin.list_topics(timeout=PATIENCE_SECONDS).topics
    return sorted((name, number) for name, it in topics.items() if not name.startswith("__") for number in it.partitions)


def consumer(side: Side, group: str = "judge", isolation: str = "read_committed") -> Consumer:
    return Consumer({**side.client, "group.id": group, "enable.auto.commit": False, "isolation.level": isolation,
                     "enable.partition.eof": True, "check.crcs": True, "auto.offset.reset": "error", "fetch.wait.max.ms": 50})


def read(reader: Consumer, wanted: list[Partition], offset: int = OFFSET_BEGINNING) -> Logs:
    """Reads to the end, and closes the consumer."""
    logs: Logs = {it: [] for it in wanted}
    unfinished = set(wanted)
    with closing(reader):
        reader.assign([TopicPartition(*it, offset) for it in wanted])
        while unfinished:
            message = reader.poll(PATIENCE_SECONDS)
            assert message is not None, f"the consumer does not reach the end of {unfinished}"
            partition = message.topic(), message.partition()
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF, f"{partition}: {message.error()}"
                unfinished.discard(partition)
            else:
                kind, timestamp = message.timestamp()
                content = Content(timestamp, message.key(), message.value(), tuple(message.headers() or ()))
                logs[partition].append(Record(message.offset(), kind, content))
    return logs
