"""Creates, reads and cleans topics with one partition. ADDRESS names the broker."""
import os
import uuid
from typing import NamedTuple, Optional

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from programs import PATIENCE_SECONDS, until

ADDRESS = os.environ["ADDRESS"]
CLIENT = {"bootstrap.servers": ADDRESS, "log_level": 0}
# Segments close quickly, but the broker cleans nothing before `clean`.
HELD = {"cleanup.policy": "compact", "segment.ms": "200", "min.cleanable.dirty.ratio": "1"}
NAME = f"compaction-{uuid.uuid4().hex[:8]}"
admin = AdminClient(CLIENT)


class Record(NamedTuple):
    offset: int
    key: bytes
    value: Optional[bytes]


def create(topic: str, settings: dict[str, str]) -> None:
    admin.create_topics([NewTopic(topic, 1, 1, config=settings)])[topic].result()


def configure(topic: str, settings: dict[str, str]) -> None:
    entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in settings.items()]
    resource = ConfigResource("topic", topic, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result()


def write(producer: Producer, topic: str, records: list[Record]) -> None:
    producer.list_topics(topic, PATIENCE_SECONDS)
    for record in records:
        producer.produce(topic, record.value, record.key)
    assert producer.flush(PATIENCE_SECONDS) == 0, "the records were not acknowledged"


def read(topic: str, isolation: str = "read_committed") -> list[Record]:
    consumer = Consumer({**CLIENT, "group.id": "none", "enable.auto.commit": False, "isolation.level": isolation,
                         "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    records: list[Record] = []
    while True:
        record = consumer.poll(PATIENCE_SECONDS)
        assert record is not None, f"librdkafka does not reach the end of {topic}"
        if error := record.error():
            assert error.code() == KafkaError._PARTITION_EOF, error
            consumer.close()
            return records
        records.append(Record(record.offset(), record.key(), record.value()))


def last_of_each_key(records: list[Record]) -> list[Record]:
    return sorted({it.key: it for it in records}.values())


def clean(topic: str) -> str:
    """Lets the broker clean a topic that is HELD, and waits until records are gone. Says how many."""
    before = set(read(topic))
    configure(topic, {"min.cleanable.dirty.ratio": "0"})
    until(f"the cleaning of {topic}", lambda: before - set(read(topic)))
    return f"{len(before - set(read(topic)))} of {len(before)} records removed"
