"""Kafka's protocol: with a broker, through the gateway, and with a cluster on Postgres."""

import argparse
import os
import struct
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from inputs import commit, events, exchange, lines, string
from launcher import free_address, free_port
from machine import POSTGRES, Machine, process_ids, url
from rig import PATIENCE_SECONDS, Broker, Case, Group, Measure, Reference, Rig, Server, cpu_seconds, expect, program

USER, PASSWORD = "device-0007", "a-password-for-tests"

type Place = Callable[[Rig], Broker]


class OnPostgres(Broker):
    """A cluster of one broker without a bucket. Its CPU time includes that of Postgres."""

    def __init__(self, rig: Rig) -> None:
        program(f"{POSTGRES}/initdb")
        address = free_address()
        self.postgres = Machine(rig.stack, argparse.Namespace(verbose=False)).start_postgres(address)
        super().__init__(rig, "--cluster", url(address))
        self.fill(self.topic(), events(1))  # waits until the broker owns its shards

    def seconds(self) -> float:
        ended_children = Path(f"/proc/{self.postgres.pid}/stat").read_text().rpartition(")")[2].split()[13:15]
        total = super().seconds() + sum(map(int, ended_children)) / os.sysconf("SC_CLK_TCK")
        for pid in process_ids(self.postgres):
            with suppress(OSError):
                total += cpu_seconds(pid)
        return total


def produce(place: Place = Broker, topic: dict[str, str] | None = None, **client: object) -> Measure:
    def measure(rig: Rig) -> float:
        broker, values = rig.once(place), events(rig.n)
        name = broker.topic(4, **topic or {})
        return broker.cost(lambda: broker.fill(name, values, **client))
    return measure


def fetch(place: Place = Broker) -> Measure:
    def measure(rig: Rig) -> float:
        broker = rig.once(place)
        topic = broker.fill(broker.topic(4), events(rig.n))
        consumer = Consumer(broker.client(group_id="unused", enable_auto_commit=False))
        rig.stack.callback(consumer.close)

        def read() -> None:
            consumer.assign([TopicPartition(topic, it, 0) for it in range(4)])
            expect(sum(len(it) for it in consumer.consume(rig.n, PATIENCE_SECONDS)), sum(map(len, events(rig.n))), "fetched bytes")
            consumer.unassign()
        return broker.cost(read)
    return measure


def write_and_read(rig: Rig, is_ordered: bool) -> float:
    broker, view = rig.broker, rig.name("view")
    topic = broker.topic(4, order_view=view) if is_ordered else broker.topic(4)

    def job() -> None:
        broker.fill(topic, events(rig.n))
        expect(broker.call("consume", view if is_ordered else topic, "-n", rig.n).count(b"\n"), rig.n, "lines")
    return broker.cost(job)


def gateway(rig: Rig) -> Server:
    address = f"127.0.0.1:{free_port(2)}"
    flags = ["-b", rig.broker.address, "--listen", address, "--broker-ports", "1", "--state", str(rig.path("ports"))]
    return Server(rig, [rig.ottla, "gateway", *flags], address)


def with_kcat(place: Callable[[Rig], Server], mode: str, codec: str, is_old: bool = False) -> Measure:
    """kcat writes (-P) or reads (-C) events. An old client speaks the protocol of Kafka 0.9."""
    def measure(rig: Rig) -> float:
        server, topic, given = rig.once(place), rig.broker.topic(), lines(events(rig.n))
        kcat = [program("kcat"), mode, "-q", "-b", server.address, "-t", topic]
        kcat += ["-X", "api.version.request=false", "-X", "broker.version.fallback=0.9.0"] if is_old else []
        if mode == "-C":
            rig.broker.fill(topic, events(rig.n), compression_type=codec)
        before = rig.command_seconds
        if mode == "-C":
            cost = server.cost(lambda: expect(rig.call(*kcat, "-c", rig.n) == given, True, "the records are equal"))
        else:
            cost = server.cost(lambda: rig.call(*kcat, "-z", codec, stdin=given))
        expect(rig.broker.records(topic), rig.n, "records")
        return cost - (rig.command_seconds - before)
    return measure


def single_records(place: Place = Broker, in_transactions: bool = False) -> Measure:
    def measure(rig: Rig) -> float:
        broker = rig.once(place)
        topic = broker.topic()
        with broker.producer(linger_ms=0, **{"transactional_id": topic} if in_transactions else {}) as producer:
            producer.list_topics(topic, 30)
            if in_transactions:
                producer.init_transactions(PATIENCE_SECONDS)

            def send() -> None:
                for value in events(rig.n):
                    if in_transactions:
                        producer.begin_transaction()
                    producer.produce(topic, value)
                    (producer.commit_transaction if in_transactions else producer.flush)(PATIENCE_SECONDS)
            cost = broker.cost(send)
        broker.command("consume", topic, "-n", rig.n, count=rig.n)
        return cost
    return measure


def commits(place: Place = Broker) -> Measure:
    def measure(rig: Rig) -> float:
        broker = rig.once(place)
        topic = broker.topic()
        return broker.cost(lambda: commit(broker, ((topic, topic, it) for it in range(rig.n))))
    return measure


def offsets_by_time(codec: str) -> Measure:
    def measure(rig: Rig) -> float:
        broker, start = rig.broker, int(time.time() * 1000) - 60_000
        topic, wanted = broker.topic(), [it * 7919 % 5000 for it in range(rig.n)]
        with broker.producer(linger_ms=5000, compression_type=codec) as producer:
            for number, value in enumerate(events(5000)):
                producer.produce(topic, value, timestamp=start + number)
        bodies = [struct.pack(">ii", -1, 1) + string(topic) + struct.pack(">iiq", 1, 0, start + it) for it in wanted]
        return broker.cost(lambda: expect([int.from_bytes(it[-8:]) for it in exchange(broker, 2, 1, bodies)], wanted, "offsets"))
    return measure


def tail(rig: Rig) -> float:
    broker = rig.broker
    topic, consumer = broker.topic(rig.n), Consumer(broker.client(group_id="unused", enable_auto_commit=False))
    rig.stack.callback(consumer.close)
    consumer.assign([TopicPartition(topic, it, 0) for it in range(rig.n)])
    with broker.producer(linger_ms=0) as producer:
        def send(count: int) -> None:
            for value in events(count):
                producer.produce(topic, value, partition=0)
                expect([it.value() for it in consumer.consume(1, PATIENCE_SECONDS)], [value], "the record")
        send(5)
        return broker.cost(lambda: send(200))


def secured(rig: Rig, users: int, resource: str, *flags: str) -> Broker:
    """A broker on which so many users have three ACLs each for one resource. Only USER can log in."""
    data = rig.path("data")
    rig.call(rig.ottla, "user", "add", USER, "--data", data, stdin=lines([PASSWORD.encode()]))
    authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    broker = Broker(rig, *flags, "--set", authorizer, "--set", "super.users=User:ANONYMOUS", data=data)
    acls = "".join(f'[[acls]]\nuser = "device-{it:04}"\n{resource}\noperation = ["read", "write", "describe"]\n' for it in range(users))
    broker.call("apply", rig.file(".toml", acls.encode()), "--yes")
    return broker


def permissions(rig: Rig, users: int = 0) -> float:
    address = free_address()
    broker = secured(rig, users or rig.n, 'topic = "fleet"', "--listen", f"SASL_PLAINTEXT://{address}")
    broker.create(["fleet"])
    return broker.cost(lambda: broker.fill(
        "fleet", [b'{"heat":21.5}'] * 20_000, bootstrap_servers=address, batch_num_messages=1, linger_ms=0,
        security_protocol="SASL_PLAINTEXT", sasl_mechanism="SCRAM-SHA-256", sasl_username=USER, sasl_password=PASSWORD))


PLAIN = Reference("without compression", produce())
SINGLE = Reference("as many single records", single_records())
NEW_PRODUCER = Reference("a new client at the broker", with_kcat(Broker, "-P", "none"))
NEW_CONSUMER = Reference("a new client at the broker", with_kcat(Broker, "-C", "none"))

GROUPS = [
    Group(30_000, [
        Case("kafka-produce-zstd", "Kafka", "{n:,} events in zstd batches", produce(compression_type="zstd"), PLAIN, 2),
        Case("kafka-topic-zstd", "Kafka", "{n:,} events, which the broker compresses", produce(topic={"compression_type": "zstd"}), PLAIN, 5),
        Case("kafka-ordered", "Kafka", "{n:,} events to an ordered topic, and `consume` of its view", lambda rig: write_and_read(rig, True),
             Reference("a plain topic", lambda rig: write_and_read(rig, False)), 3),
        Case("kafka-old-producer", "Kafka 0.9", "{n:,} events", with_kcat(Broker, "-P", "none", True), NEW_PRODUCER, 3),
        Case("kafka-old-consumer", "Kafka 0.9", "{n:,} events, which the broker converts", with_kcat(Broker, "-C", "none", True), NEW_CONSUMER, 15),
        Case("gateway-produce", "gateway", "{n:,} events", with_kcat(gateway, "-P", "none"), NEW_PRODUCER, 2),
        Case("gateway-consume", "gateway", "{n:,} events", with_kcat(gateway, "-C", "none"), NEW_CONSUMER, 5),
        Case("gateway-old-producer", "gateway", "{n:,} events from Kafka 0.9, gzip", with_kcat(gateway, "-P", "gzip", True), NEW_PRODUCER, 15),
        Case("gateway-old-consumer", "gateway", "{n:,} events for Kafka 0.9", with_kcat(gateway, "-C", "none", True), NEW_CONSUMER, 15),
        Case("postgres-write", "Kafka, cluster", "{n:,} events", produce(OnPostgres), PLAIN._replace(name="a single broker"), 10),
        Case("postgres-read", "Kafka, cluster", "{n:,} events", fetch(OnPostgres), Reference("a single broker", fetch()), 10),
    ]),
    Group(300, [
        Case("kafka-commit", "Kafka", "{n:,} offset commits in turn", commits(), SINGLE, 2),
        Case("kafka-transaction", "Kafka", "{n:,} transactions of one event", single_records(in_transactions=True), SINGLE, 8),
        Case("kafka-offset-by-time", "Kafka", "{n:,} searches in zstd batches of 1 MB", offsets_by_time("zstd"), Reference("without compression", offsets_by_time("none")), 4),
        Case("postgres-record", "Kafka, cluster", "{n:,} events in turn", single_records(OnPostgres), SINGLE._replace(name="a single broker"), 10),
        Case("postgres-commit", "Kafka, cluster", "{n:,} offset commits in turn", commits(OnPostgres), Reference("a single broker", commits()), 10),
    ]),
    Group(1000, [Case("kafka-tail", "Kafka", "200 events in turn to a consumer of {n:,} partitions", tail, Reference("a tenth of the partitions"), 3)]),
    Group(5000, [
        Case("kafka-permissions", "Kafka", "20,000 Produce requests; {n:,} users have three ACLs each on the topic", permissions,
             Reference("10 users", lambda rig: permissions(rig, 10)), 2),
    ]),
]
