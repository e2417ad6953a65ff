"""What must hold after the switch."""
from typing import Optional

from confluent_kafka import OFFSET_STORED, Producer, TopicPartition
from confluent_kafka.admin import AclBinding, AclBindingFilter, ConfigSource
from load import LOG_START, Load
from processes import PATIENCE_SECONDS, Side, until
from topics import Content, Logs, Record, consumer, partitions, read, settings


def records(originals: Logs, copies: Logs, same_offsets: bool) -> int:
    """Compares every record, and returns the number of duplicates."""
    assert list(originals) == list(copies), f"the target has the partitions {list(copies)}"
    duplicates = 0
    for partition, original in originals.items():
        copy = copies[partition]
        if partition[0] == "trimmed":
            assert original[0].offset == LOG_START, f"{partition} starts at {original[0].offset} in the source"
        if partition[0] == "compacting":  # Each side cleans at its own pace.
            original, copy = last_of_each_key(original), last_of_each_key(copy)
        assert len(set(contents(original))) == len(original), f"{partition} has duplicates in the source"
        distinct = list(dict.fromkeys(contents(copy)))
        assert distinct == contents(original), f"{partition}: {len(distinct)} distinct records differ from the source's {len(original)}"
        assert not same_offsets or copy == original, f"{partition} has duplicates, other offsets or another type of timestamp"
        duplicates += len(copy) - len(distinct)
    return duplicates


def acknowledged(load: Load, copies: Logs) -> None:
    """Compares with the producers' view, in case both sides have lost the same records."""
    def comparable(topic: str, content: Content) -> Content:
        return content._replace(timestamp=0) if topic == "append-time" else content

    found = {(partition, comparable(partition[0], it.content)) for partition, log in copies.items() for it in log}
    lost = [at for at, it in load.acknowledged if at[0] != "compacting" and (at, comparable(at[0], it)) not in found]
    assert not lost, f"{len(lost)} acknowledged records are missing in {set(lost)}"
    assert load.aborted and found.isdisjoint(load.aborted), "the target has aborted records"


def topic_settings(source: Side, target: Side) -> None:
    for topic in {topic for topic, _ in partitions(source)}:
        copy = settings(target, topic)
        for name, it in settings(source, topic).items():
            is_own = ConfigSource(it.source) == ConfigSource.DYNAMIC_TOPIC_CONFIG
            if is_own or name in ("retention.ms", "cleanup.policy", "max.message.bytes", "message.timestamp.type"):
                assert copy[name].value == it.value, f"{topic} has {name}={copy[name].value} instead of {it.value}"


def group(target: Side, name: str, commits: list[TopicPartition], originals: Logs) -> None:
    """A consumer of the group starts at the same record as in the source, and misses no later one."""
    wanted = [(it.topic, it.partition) for it in commits]
    reader = consumer(target, name)
    copies = {(it.topic, it.partition): it for it in reader.committed([TopicPartition(*it) for it in wanted], PATIENCE_SECONDS)}
    logs = read(reader, wanted, OFFSET_STORED)
    for partition, commit in zip(wanted, commits):
        copy, found = copies[partition], contents(logs[partition])
        expected = [it.content for it in originals[partition] if it.offset >= commit.offset]
        place = f"group {name}, {partition}, offset {commit.offset} in the source and {copy.offset} in the target"
        assert copy.metadata == commit.metadata, f"{place}: the metadata is {copy.metadata}"
        assert not target.is_ottla or copy.offset == commit.offset, place
        assert set(expected) <= set(found), f"{place}: it skips records"
        assert found[:1] == expected[:1], f"{place}: it starts too early, and reads {len(found)} records instead of {len(expected)}"


def acls(target: Side, expected: list[AclBinding]) -> None:
    found = target.admin.describe_acls(AclBindingFilter("any", None, "any", None, None, "any", "any")).result()
    found = [it for it in found if it.principal != "User:ottla-mirror-notes"]
    assert sorted(found) == sorted(expected), f"the target has the ACLs {found}"


def producing(target: Side, copies: Logs) -> None:
    """Each partition takes an aborted, a committed and a plain record. The transactional id is that of the source's producer."""
    wanted = [it for it in copies if it[0] != "compacting"]

    def send(producer: Producer, value: bytes) -> None:
        for topic, number in wanted:
            producer.produce(topic, value, value, number)
        assert producer.flush(PATIENCE_SECONDS) == 0, "the target takes no records"

    def has_arrived() -> bool:
        logs = read(consumer(target), wanted)
        return all([it.content.value for it in logs[at][len(copies[at]):]] == [b"committed", b"plain"] for at in wanted)

    producer = Producer({**target.client, "transactional.id": "load"})
    producer.init_transactions(PATIENCE_SECONDS)
    for value, end in [(b"aborted", producer.abort_transaction), (b"committed", producer.commit_transaction)]:
        producer.begin_transaction()
        send(producer, value)
        end(PATIENCE_SECONDS)
    send(Producer({**target.client, "enable.idempotence": True}), b"plain")
    until("the records that were produced to the target", has_arrived, 30)


def contents(log: list[Record]) -> list[Content]:
    return [it.content for it in log]


def last_of_each_key(log: list[Record]) -> list[Record]:
    last: dict[Optional[bytes], Record] = {it.content.key: it for it in log}
    return sorted(last.values())
