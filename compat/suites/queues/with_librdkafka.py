"""with_librdkafka.py ADDRESS: librdkafka's share consumer answers four records, and must get exactly the released ones again."""
import sys
import time
from typing import Optional

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

QUEUE = "compat-librdkafka"
BROKER = {"bootstrap.servers": sys.argv[1]}
# The answer to each expected delivery, by the record's value and its delivery count.
ANSWERS: dict[tuple[Optional[bytes], int], AcknowledgeType] = {
    (b"accepted", 1): AcknowledgeType.ACCEPT,
    (b"rejected", 1): AcknowledgeType.REJECT,
    (None, 1): AcknowledgeType.RELEASE,
    (None, 2): AcknowledgeType.ACCEPT,
    **{(b"exhausted", count): AcknowledgeType.RELEASE for count in range(1, 6)},
}


def fill_queue() -> None:
    admin = AdminClient(BROKER)
    setting = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    group = ConfigResource("group", QUEUE, incremental_configs=[setting])
    admin.incremental_alter_configs([group])[group].result()
    admin.create_topics([NewTopic(QUEUE, 2)])[QUEUE].result()
    producer = Producer({**BROKER, "compression.type": "zstd"})
    for index, value in enumerate(value for value, count in ANSWERS if count == 1):
        producer.produce(QUEUE, value, partition=index % 2)
    assert producer.flush(30) == 0, "the records were not written"


def main() -> None:
    fill_queue()
    expected, deadline = dict(ANSWERS), time.monotonic() + 60
    with ShareConsumer({**BROKER, "group.id": QUEUE, "share.acknowledgement.mode": "explicit"}) as consumer:
        consumer.subscribe([QUEUE])
        while expected:
            assert time.monotonic() < deadline, f"never delivered: {list(expected)}"
            for record in consumer.poll(1):
                assert record.error() is None, record.error()
                consumer.acknowledge(record, expected.pop((record.value(), record.delivery_count())))
            errors = consumer.commit_sync()
            assert not any(errors.values()), errors
        assert not list(consumer.poll(1)), "a finished record came again"


main()
