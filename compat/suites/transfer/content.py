"""Fills a broker, and reads everything that a transfer must keep."""
from __future__ import annotations

import contextlib
import logging
import random
import socket
import struct
import time
from typing import Any

from brokers import Server
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicCollection, TopicPartition, admin
from launcher import until

Record = tuple[Any, ...]
State = dict[str, dict[Any, Any]]
QUIET = logging.Logger("quiet", logging.CRITICAL + 1)
GROUPS = ["readers", "größe-😀", "in-transaction", "deleted"]


def results(futures: dict[Any, Any]) -> list[Any]:
    return [future.result(90) for future in futures.values()]


class Client:
    """The clients of one broker, or of its cluster."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.common = {"bootstrap.servers": server.address, "logger": QUIET}
        self.admin = admin.AdminClient(self.common)
        until("leaders", self.has_leaders)

    def has_leaders(self) -> bool:
        cluster = self.admin.list_topics(timeout=90)
        leaders = [it.leader for topic in cluster.topics.values() for it in topic.partitions.values()]
        return len(cluster.brokers) >= self.server.brokers_expected and all(it >= 0 for it in leaders)

    def create(self, topic: str, settings: dict[str, str], partitions: int = 1, replicas: int = 1) -> None:
        results(self.admin.create_topics([admin.NewTopic(topic, partitions, replicas, config=settings)]))
        until(topic, lambda: topic in self.admin.list_topics(timeout=60).topics)

    def set(self, topic: str, name: str, value: str) -> None:
        entry = admin.ConfigEntry(name, value, incremental_operation=admin.AlterConfigOpType.SET)
        results(self.admin.incremental_alter_configs([admin.ConfigResource("topic", topic, incremental_configs=[entry])]))

    def producer(self, settings: dict[str, Any] | None = None) -> Producer:
        return Producer({**self.common, "enable.idempotence": True, "batch.num.messages": 20, **(settings or {})})

    def transactional(self, name: str) -> Producer:
        producer = self.producer({"transactional.id": name, "transaction.timeout.ms": 900000})
        producer.init_transactions(90)
        return producer

    def consumer(self, group: str, isolation: str = "read_committed") -> Consumer:
        return Consumer({**self.common, "group.id": group, "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True,
                         "auto.offset.reset": "error", "isolation.level": isolation, "fetch.wait.max.ms": 10})

    def read(self, topic: str, partition: int = 0, isolation: str = "read_committed") -> list[Record]:
        return drain(self.consumer("none", isolation), TopicPartition(topic, partition, -2))

    def commit(self, group: str, topic: str, offset: int) -> None:
        """Commits the position after a record, with its leader epoch."""
        consumer = self.consumer(group)
        consumer.assign([TopicPartition(topic, 0, offset - 1)])
        epoch = consumer.poll(60).leader_epoch()
        consumer.commit(offsets=[TopicPartition(topic, 0, offset, "nöte", -1 if epoch is None else epoch)], asynchronous=False)
        consumer.close()

    def batches(self, topic: str, partition: int, offset: int, end: int) -> list[bytes]:
        """The batches with records, as Fetch 10 returns them. Older versions lack zstd."""
        found = []
        while offset < end:
            rest = self.fetch(topic, partition, offset)
            assert rest, f"{topic}-{partition} has nothing at {offset}"
            while len(rest) >= 61 and len(rest) >= (size := 12 + int.from_bytes(rest[8:12], "big")):
                base, delta, count = struct.unpack(">q15xi30xi", rest[:61])
                found += [rest[:size]] if count else []
                offset, rest = base + delta + 1, rest[size:]
        return found

    def fetch(self, topic: str, partition: int, offset: int) -> bytes:
        """The records in one response of the leader. Partitions move for a while after a cluster has started."""
        request = struct.pack(f">hhih iiiibii ih{len(topic)}s iiiqqi i", 1, 10, 0, -1, -1, 0, 0, 1 << 24, 0, 0, -1,
                              1, len(topic), topic.encode(), 1, partition, -1, offset, -1, 1 << 24, 0)
        for _ in range(300):
            cluster = self.admin.list_topics(topic, 60)
            if leader := cluster.brokers.get(cluster.topics[topic].partitions[partition].leader):
                with socket.create_connection((leader.host, leader.port), 60) as peer, peer.makefile("rb") as answers:
                    peer.sendall(struct.pack(">i", len(request)) + request)
                    answer = answers.read(int.from_bytes(answers.read(4), "big"))[28 + len(topic):]
                if int.from_bytes(answer[:2], "big") != KafkaError.NOT_LEADER_FOR_PARTITION:
                    return answer[34:]
            time.sleep(0.2)
        raise TimeoutError(f"{topic}-{partition} has no leader")

    def state(self, whole: bool = True) -> State:
        """Everything to compare, by aspect. Without `whole`, only what survives ZooKeeper and old message formats."""
        cluster = self.admin.list_topics(timeout=60)
        names = sorted(name for name in cluster.topics if not name.startswith("__"))
        # A transfer adds a marker to the topics that end in "open".
        partitions = [(name, index) for name in names if not name.endswith("open") for index in cluster.topics[name].partitions]
        described = results(self.admin.describe_topics(TopicCollection(names)))
        state: State = {
            "ids": {"cluster": cluster.cluster_id, **{it.name: (str(it.topic_id), len(it.partitions)) for it in described}},
            "all records": {it: self.read(*it, "read_uncommitted") for it in partitions},
            "committed records": {it: self.read(*it) for it in partitions},
            "committed offsets": {group: self.offsets(group, partitions) for group in GROUPS},
        }
        consumer = self.consumer("none")
        bounds = state["first and last offsets"] = {it: consumer.get_watermark_offsets(TopicPartition(*it), 60) for it in partitions}
        times = [TopicPartition(*it, rows[len(rows) // 2][3][1]) for it, rows in state["all records"].items() if rows and rows[0][3][1] > 0]
        state["offsets by time"] = {(it.topic, it.partition): it.offset for it in consumer.offsets_for_times(times, 60)}
        consumer.close()
        if whole:
            state["bytes of batches"] = {it: self.batches(*it, *bounds[it]) for it in partitions}
            settings = results(self.admin.describe_configs([admin.ConfigResource("topic", name) for name in names]))
            state["settings"] = {(name, key): it.value for name, own in zip(names, settings) for key, it in own.items() if it.source == 1}
            acls = self.admin.describe_acls(admin.AclBindingFilter("any", None, "any", None, None, "any", "any"))
            state["ACLs"] = {repr(it): True for it in acls.result(60)}
        return state

    def offsets(self, group: str, partitions: list[tuple[str, int]]) -> list[Record]:
        # The admin client of librdkafka can crash while a coordinator loads.
        consumer = self.consumer(group, "read_uncommitted")
        try:
            for _ in range(300):
                with contextlib.suppress(KafkaException):
                    listed = consumer.committed([TopicPartition(*it) for it in partitions], 5)
                    return [(it.topic, it.partition, it.offset, it.metadata, it.leader_epoch) for it in listed if it.offset >= 0]
                time.sleep(0.2)
            raise TimeoutError(f"{group} has no coordinator")
        finally:
            consumer.close()

    def wait_for_coordinator(self, group: str) -> None:
        self.offsets(group, [("any", 0)])

    def topics_of_user(self, name: str) -> list[str]:
        client = admin.AdminClient({**self.common, "bootstrap.servers": self.server.sasl, "security.protocol": "SASL_PLAINTEXT",
                                    "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": name, "sasl.password": "secret"})
        return list(client.list_topics(timeout=60).topics)


def send(producer: Producer, topic: str, count: int, partition: int = 0, keys: str = "k", headers: bool = True) -> list[int]:
    """Returns the offsets. Every seventh record is a tombstone."""
    offsets: list[int] = []
    producer.list_topics(topic, 60)
    for number in range(count):
        value = None if number % 7 == 6 else random.randbytes(random.randrange(1000)).hex()
        producer.produce(topic, value, f"{keys}{number}", partition, headers={"n": str(number)} if headers else {},
                         on_delivery=lambda error, record: None if error else offsets.append(record.offset()))
    producer.flush(90)
    assert len(offsets) == count, f"{topic} took {len(offsets)} of {count} records"
    return offsets


def drain(consumer: Consumer, start: TopicPartition) -> list[Record]:
    consumer.assign([start])
    records = []
    while (it := consumer.poll(60)) is not None and not it.error():
        # A missing timestamp has a type in a batch, but none in message format 0.
        stamp = it.timestamp() if it.timestamp()[1] > 0 else (0, -1)
        records.append((it.offset(), it.key(), it.value(), stamp, it.headers()))
    consumer.close()
    assert it is not None and it.error().code() == KafkaError._PARTITION_EOF, f"{start}: {None if it is None else it.error()}"
    return records


def fill(client: Client, name: str) -> None:
    """Creates a user with this name, and topics that begin with it."""
    producer = client.producer()
    client.create(f"{name}-again", {"retention.bytes": "99999999"})
    send(client.producer(), f"{name}-again", 5)
    results(client.admin.delete_topics([f"{name}-again"]))
    client.create(f"{name}-plain", {"segment.bytes": "1048576", "retention.ms": "-1", "preallocate": "true"}, 3)
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"]:
        send(client.producer({"compression.type": codec}), f"{name}-plain", 1000)
    send(producer, f"{name}-plain", 30, 1)
    results(client.admin.delete_records([TopicPartition(f"{name}-plain", 0, 1507), TopicPartition(f"{name}-plain", 1, 30)]))
    client.create(f"{name}-again", {"message.timestamp.type": "LogAppendTime"})
    send(producer, f"{name}-again", 3)
    for group in GROUPS:
        client.wait_for_coordinator(group)
        client.commit(group, f"{name}-plain", 2000)
    results(client.admin.delete_consumer_groups(["deleted"]))
    password = admin.UserScramCredentialUpsertion(name, admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 4096), b"secret")
    results(client.admin.alter_user_scram_credentials([password]))
    results(client.admin.create_acls([admin.AclBinding("topic", f"{name}-pl", "prefixed", f"User:{name}", "*", "read", "allow")]))
    fill_in_transactions(client, name)


def fill_in_transactions(client: Client, name: str) -> None:
    compacted = f"{name}-compacted"
    client.create(compacted, {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"})
    client.create(f"{name}-transactions", {"segment.ms": "500"})
    client.create(f"{name}-open", {})
    producers, group = [client.transactional(f"writer-{it}") for it in range(2)], client.consumer("in-transaction")

    def begin(producer: Producer, offset: int) -> None:
        producer.begin_transaction()
        producer.send_offsets_to_transaction([TopicPartition(f"{name}-plain", 0, offset)], group.consumer_group_metadata(), 60)

    for turn in range(9):
        producer = producers[turn % 2]
        begin(producer, 3000 + turn)
        send(producer, f"{name}-transactions", 50)
        send(producer, compacted, 50 - 3 * turn)
        send(producer, compacted, 2, keys=f"only-{turn}-")
        (producer.abort_transaction if turn % 3 == 2 else producer.commit_transaction)(60)
        time.sleep(0.15)
    until("compaction", lambda: len(client.read(compacted)) < 150)
    # From here on, no broker changes the topic between two comparisons.
    client.set(compacted, "min.compaction.lag.ms", "86400000")
    begin(producers[0], 4000)
    send(producers[0], f"{name}-open", 3)
    send(client.producer(), f"{name}-open", 2)
    group.close()
    time.sleep(3)
