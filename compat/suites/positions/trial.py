"""The steps of a case: changes of topics, and consumers in processes of their own.

Each library has a consumer program with the arguments `ADDRESS GROUP TOPIC,… OPTION=VALUE…`. Without options, it has the library's defaults.

    id=NAME                 the client id
    protocol=consumer       KIP-848
    reset=earliest|none     auto.offset.reset
    commit=no               it never commits
    create=no               it does not create missing topics
    refresh=MILLISECONDS    the interval between requests for metadata
    slow=yes                it takes two seconds between its subscription and its first fetch (sarama and KafkaJS)
    ends=yes                it keeps asking for the end of partition 0 of the first topic
    join=no                 it does not join the group

The input line `seek` moves it to offset 1,000,000 of that partition. At the end of its input, it stops in order. It prints:

    ready TOPIC PARTITION   after its first fetch from the partition
    record KEY
    end OFFSET
    sought
    error TEXT
"""
from __future__ import annotations

import os
import signal
import subprocess
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import ConsumerGroupTopicPartitions, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic, OffsetSpec
from launcher import until

PARTITIONS = 3                                                              # also the broker's num.partitions
PATIENCE_SECONDS = int(os.environ.get("POSITIONS_PATIENCE", 90))


class Client(NamedTuple):
    library: str
    protocol: str = "classic"

    def __str__(self) -> str:
        return self.library + (", KIP-848" if self.protocol == "consumer" else "")


def answer(futures: dict[Any, Any]) -> Any:
    """The result of an admin request for one item."""
    (future,) = futures.values()
    return future.result(PATIENCE_SECONDS)


class Broker:
    """The operator's and the producers' requests. Their client id is not that of any consumer."""

    def __init__(self, address: str) -> None:
        self.address, self.settings = address, {"bootstrap.servers": address, "client.id": "operator", "log_level": 2}
        self.admin = AdminClient(self.settings)

    def create(self, topic: str, settings: dict[str, str] | None = None) -> None:
        try:
            answer(self.admin.create_topics([NewTopic(topic, PARTITIONS, config=settings or {})]))
        except KafkaException as error:
            if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:     # a consumer may have created it
                raise

    def recreate(self, topic: str) -> None:
        answer(self.admin.delete_topics([topic]))
        self.create(topic)

    def grow(self, topic: str, partitions: int) -> None:
        answer(self.admin.create_partitions([NewPartitions(topic, partitions)]))

    def set(self, topic: str, setting: str, value: str) -> None:
        entry = ConfigEntry(setting, value, incremental_operation=AlterConfigOpType.SET)
        answer(self.admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[entry])]))

    def delete_records(self, topic: str, before: int) -> None:
        answer(self.admin.delete_records([TopicPartition(topic, 0, before)]))

    def first_offset(self, topic: str) -> int:
        return answer(self.admin.list_offsets({TopicPartition(topic, 0): OffsetSpec.earliest()})).offset

    def write(self, topic: str, label: str, counts: Sequence[int], value: bytes = b"", timestamp: int = 0) -> dict[str, int]:
        """Writes `counts[n]` records to partition n. Returns the offset of each key."""
        reports = []
        # A new producer has no outdated metadata. An idempotent one would begin so late that the consumers are there first.
        producer = Producer(self.settings | {"max.in.flight": 1, "topic.metadata.refresh.interval.ms": 1000})
        until("the new partitions", lambda: len(producer.list_topics(topic, PATIENCE_SECONDS).topics[topic].partitions) >= len(counts))
        for partition, count in enumerate(counts):
            for number in range(count):
                producer.produce(topic, value, f"{label}-{partition}-{number}", partition, timestamp=timestamp,
                                 on_delivery=lambda *report: reports.append(report))
        assert producer.flush(PATIENCE_SECONDS) == 0, "the producer got no answer"
        assert not (errors := [error for error, _ in reports if error]), f"the producer failed: {errors[0]}"
        return {record.key().decode(): record.offset() for _, record in reports}

    def commit(self, group: str, topic: str, offset: int) -> None:
        answer(self.admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, [TopicPartition(topic, 0, offset)])]))

    def committed(self, group: str, topic: str) -> dict[int, int]:
        found = answer(self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])).topic_partitions
        return {it.partition: it.offset for it in found if it.topic == topic and it.offset >= 0}

    def exists(self, topic: str) -> bool:
        return topic in self.admin.list_topics(timeout=PATIENCE_SECONDS).topics

    def has_members(self, group: str) -> bool:
        with suppress(KafkaException):
            return bool(answer(self.admin.describe_consumer_groups([group])).members)
        return False


class Member:
    """A running consumer program, and the lines that it has printed."""

    def __init__(self, command: list[str], log: Path) -> None:
        self.lines: list[str] = []
        self.log = log.open("a", buffering=1)
        self.note("starts")
        self.child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.log, text=True)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def note(self, text: str) -> None:
        self.log.write(f"{time.time():.3f} {text}\n")

    def read(self) -> None:
        for line in self.child.stdout or ():
            self.lines.append(line.strip())
            self.note(line.strip())

    def printed(self, kind: str) -> list[str]:
        return [rest for first, _, rest in (it.partition(" ") for it in self.lines) if first == kind]

    def wait(self, reached: Callable[[], Any], failure: Callable[[], str]) -> None:
        end = time.monotonic() + PATIENCE_SECONDS
        while not reached():
            assert self.child.poll() is None, f"the consumer has ended, and {failure()}; its errors: {self.printed('error')[-2:]}"
            assert time.monotonic() < end, f"the consumer {failure()}; its errors: {self.printed('error')[-2:]}"
            time.sleep(0.1)

    def wait_until_ready(self, *topics: str) -> Member:
        partitions = {f"{topic} {it}" for topic in topics for it in range(PARTITIONS)}
        self.wait(lambda: partitions <= set(self.printed("ready")), lambda: "has not fetched from all partitions")
        return self

    def gets(self, keys: dict[str, int]) -> None:
        """It must get these records, and none that is older than its group."""
        def count() -> int:
            return len(keys.keys() & self.printed("record"))

        self.wait(lambda: count() == len(keys), lambda: f"got {count()} of {len(keys)} records")
        self.got_none("history")

    def got_none(self, label: str) -> None:
        assert not (keys := [it for it in self.printed("record") if it.startswith(label)]), f"the consumer got {keys[:3]}"

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """The consumer notices the changes of the block only after its end."""
        self.child.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.child.send_signal(signal.SIGCONT)

    def seek_beyond_the_end(self) -> None:
        print("seek", file=self.child.stdin, flush=True)
        self.wait(lambda: "sought" in self.lines, lambda: "has not sought")

    def stop(self) -> None:
        self.note("stops")
        if self.child.stdin:
            self.child.stdin.close()
        code = self.child.wait(PATIENCE_SECONDS)
        self.reader.join()
        assert code == 0, f"the consumer ended with code {code}"


class Trial:
    """One run of a case with one client. Its topic and its group are new."""

    def __init__(self, broker: Broker, client: Client, case: str, has_default_id: bool) -> None:
        self.broker, self.client, self.has_default_id = broker, client, has_default_id
        self.group = self.topic = f"{case}-{client.library}-{client.protocol}-{uuid.uuid4().hex[:4]}".replace("_", "-")
        self.members: list[Member] = []

    def __enter__(self) -> Trial:
        return self

    def __exit__(self, *_: object) -> None:
        """The members leave their group, because the next trial may have the same client id."""
        for member in self.members:
            with suppress(AssertionError, OSError, subprocess.TimeoutExpired):
                member.stop()
            member.child.kill()
            member.child.wait()
            member.log.close()

    def write(self, label: str, *counts: int) -> dict[str, int]:
        return self.broker.write(self.topic, label, counts)

    def start(self, *options: str, topics: Sequence[str] = (), group: str = "") -> Member:
        group = group or self.group
        command = Path(self.client.library).read_text().splitlines() + [self.broker.address, group, ",".join(topics or [self.topic]), *options]
        if self.client.protocol == "consumer":
            command.append("protocol=consumer")
        if not self.has_default_id:
            command.append(f"id={group}")
        self.members.append(Member(command, Path(os.environ["LOGS"], group)))
        return self.members[-1]
