"""check.py BURROW ZOOKEEPER_JARS KAFKA_JARS: Burrow and Kafka's two formatters read __consumer_offsets.

All three keep running while SIGKILL hits the leader of the topic. A single broker starts again, and in a cluster another broker takes
over. Data and logs go to the working directory.
"""
import json
import os
import signal
import socket
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Callable
from urllib.request import urlopen

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from launcher import Process, free_port, ottla_command

BROKERS = int(os.environ.get("BROKER_COUNT", 1))
HTTP_PORT, ZOOKEEPER_PORT, *PORTS = (free_port() for _ in range(BROKERS + 2))
ADDRESSES = [f"127.0.0.1:{port}" for port in PORTS]
CLIENT = {"bootstrap.servers": ",".join(ADDRESSES), "log_level": 0, "reconnect.backoff.max.ms": 200}
JAVA = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
OFFSETS, TOPIC, RECORDS = "__consumer_offsets", "orders", 1000
PATIENCE_SECONDS = 90
cleanup = ExitStack()


def start(name: str, *command: str) -> Process:
    return cleanup.enter_context(Process(Path(f"{name}.log"), command))


def expect(what: str, look: Callable[[], object], expected: object) -> None:
    """Waits until `look` returns the expected value. It may fail meanwhile, because programs are starting."""
    end = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            found = look()
        except (OSError, LookupError, KafkaException) as error:
            found = error
        if found == expected:
            return
        assert time.monotonic() < end, f"{what}: {found!r} instead of {expected!r}"
        time.sleep(0.3)


def start_broker(port: int) -> Process:
    return start("broker", *ottla_command(f"--node-id={port}" if BROKERS > 1 else "--data=data", f"--listen=127.0.0.1:{port}"))


def start_burrow(program: str, jars: str) -> None:
    Path("zoo.cfg").write_text(f"dataDir=./zookeeper\nclientPort={ZOOKEEPER_PORT}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n")
    start("zookeeper", *JAVA, "-cp", f"{jars}/*", "org.apache.zookeeper.server.ZooKeeperServerMain", "zoo.cfg")

    def zookeeper_serves() -> bool:
        with socket.create_connection(("127.0.0.1", ZOOKEEPER_PORT), 5) as connection:
            connection.sendall(b"srvr")
            return b"version" in connection.recv(100)

    expect("ZooKeeper serves", zookeeper_serves, True)
    kafka = f'class-name = "kafka"\nservers = {json.dumps(ADDRESSES)}\nclient-profile = "ottla"'
    Path("burrow.toml").write_text(f"""
        [zookeeper]
        servers = ["127.0.0.1:{ZOOKEEPER_PORT}"]
        timeout = 30
        [httpserver.api]
        address = "127.0.0.1:{HTTP_PORT}"
        [evaluator.quick]
        class-name = "caching"
        expire-cache = 1
        [storage.short]
        class-name = "inmemory"
        intervals = 4
        [client-profile.ottla]
        kafka-version = "2.1.0"
        [cluster.ottla]
        {kafka}
        offset-refresh = 1
        topic-refresh = 2
        [consumer.ottla]
        {kafka}
        cluster = "ottla"
    """)
    start("burrow", program, "--config-dir", ".")


def burrow(group: str) -> Any:
    with urlopen(f"http://127.0.0.1:{HTTP_PORT}/v3/kafka/ottla/consumer/{group}/lag", timeout=10) as response:
        return json.load(response)["status"]


def start_formatter(name: str, jars: str) -> None:
    """The consumer ends with an error if its position becomes invalid."""
    tools = "org.apache.kafka.tools.consumer"
    start(name, *JAVA, "-cp", f"{jars}/*", "-Dlog4j2.configurationFile=log4j2.properties", f"{tools}.ConsoleConsumer",
          "--bootstrap-server", ",".join(ADDRESSES), "--topic", OFFSETS, "--partition", "0", "--offset", "earliest",
          "--command-property", "auto.offset.reset=none", "--formatter", f"{tools}.{name}MessageFormatter")


def formatted(name: str, group: str) -> list[Any]:
    """The values that a formatter has printed for a group. A tombstone is None."""
    values = []
    for text in Path(f"{name}.log").read_text().split('{"key":')[1:]:
        with suppress(json.JSONDecodeError):  # The last record may be incomplete.
            record, _ = json.JSONDecoder().raw_decode('{"key":' + text)
            if record["key"]["data"]["group"] == group:
                values.append(record["value"] and record["value"]["data"])
    return values


def consumer(group: str, protocol: str = "classic", **settings: str) -> Consumer:
    return Consumer({**CLIENT, "group.id": group, "client.id": group, "group.protocol": protocol, "enable.auto.commit": False, **settings})


def commit(client: Consumer, offset: int) -> None:
    expect("a commit", lambda: client.commit(offsets=[TopicPartition(TOPIC, 0, offset)], asynchronous=False)[0].error, None)


def expect_offset(group: str, offset: int) -> None:
    expect(f"Burrow's lag of {group}", lambda: burrow(group)["totallag"], RECORDS - offset)
    expect(f"the formatted offset of {group}", lambda: formatted("Offsets", group)[-1]["offset"], offset)


def check_member(group: str, protocol: str, instance: str = "") -> None:
    member = consumer(group, protocol, **({"group.instance.id": instance} if instance else {}))
    commit(member, 10)  # Burrow 1.2 ignores the owner of a partition without an offset.
    expect_offset(group, 10)
    member.subscribe([TOPIC])
    expect("the assigned partitions", lambda: (member.poll(0.1), len(member.assignment()))[1], 1)

    def members() -> list[tuple[str, str]]:
        return [(it["clientId"], it.get("groupInstanceId", "")) for it in formatted("GroupMetadata", group)[-1]["members"]]

    expect(f"the formatted members of {group}", members, [(group, instance)])
    if not instance:  # Burrow 1.2 is older than static members.
        expect(f"Burrow's owner in {group}", lambda: burrow(group)["partitions"][0]["owner"], "/127.0.0.1")
    member.close()
    if not instance:
        expect(f"the formatted members of the empty {group}", members, [])


def check_transactions(billing: Consumer) -> None:
    producer = Producer({**CLIENT, "transactional.id": "copier"})
    producer.init_transactions(PATIENCE_SECONDS)
    group = consumer("copier").consumer_group_metadata()
    for offset, finish in ((666, producer.abort_transaction), (300, producer.commit_transaction)):
        producer.begin_transaction()
        producer.send_offsets_to_transaction([TopicPartition(TOPIC, 0, offset)], group, PATIENCE_SECONDS)
        commit(billing, offset)  # Its record proves that the broker has read the offsets during the transaction.
        expect_offset("billing", offset)
        finish(PATIENCE_SECONDS)
    expect_offset("copier", 300)
    assert {it["offset"] for it in formatted("Offsets", "copier")} == {300}, "an aborted offset is visible"


def check_verdicts(billing: Consumer) -> None:
    def verdict_after_commit(offset: int) -> str:
        commit(billing, offset)
        return burrow("billing")["partitions"][0]["status"]

    expect("a group that repeats its commit", lambda: verdict_after_commit(700), "STALL")
    expect("a group that no longer commits", lambda: burrow("billing")["partitions"][0]["status"], "STOP")
    expect("a group that has caught up", lambda: verdict_after_commit(RECORDS), "OK")


def main(program: str, zookeeper_jars: str, kafka_jars: str) -> None:
    brokers = {port: start_broker(port) for port in PORTS}
    admin, producer, billing = AdminClient(CLIENT), Producer(CLIENT), consumer("billing")
    expect("the brokers", lambda: len(admin.list_topics(timeout=5).brokers), BROKERS)
    for _ in range(RECORDS):
        producer.produce(TOPIC, b"x", partition=0)
    assert producer.flush(PATIENCE_SECONDS) == 0, "the records were not acknowledged"
    commit(billing, 100)
    for name in ("Offsets", "GroupMetadata"):
        start_formatter(name, kafka_jars)
    start_burrow(program, zookeeper_jars)
    expect_offset("billing", 100)
    check_member("old", "classic")
    check_member("new", "consumer")
    check_member("static", "classic", "instance-1")
    check_transactions(billing)

    metadata = admin.list_topics(OFFSETS, PATIENCE_SECONDS)
    leader = metadata.brokers[metadata.topics[OFFSETS].partitions[0].leader].port
    commit(billing, 500)
    brokers[leader].kill()
    if BROKERS == 1:
        start_broker(leader)
    expect_offset("billing", 500)
    check_verdicts(billing)
    expect_offset("billing", RECORDS)

    admin = AdminClient(CLIENT)
    admin.delete_consumer_groups(["old"])["old"].result(PATIENCE_SECONDS)
    for name in ("Offsets", "GroupMetadata"):
        expect(f"the tombstone for {name}", lambda: formatted(name, "old")[-1], None)
    assert "panicked at" not in Path("broker.log").read_text(), "a broker panicked"


signal.signal(signal.SIGTERM, signal.default_int_handler)
with cleanup:
    main(*sys.argv[1:])
