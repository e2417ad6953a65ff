"""Moves data from Apache Kafka to Ottla and back. Prints a line for each check. ONLY chooses among the scenarios."""
from __future__ import annotations

import os
import re
import signal
import sys
import time
import traceback
import zlib
from pathlib import Path
from typing import Callable

import brokers
from brokers import storage
from clusters import IS_CLUSTER
from confluent_kafka import TopicPartition
from content import Client, State, drain, fill, send
from launcher import until


class Checks:
    """The checks of one step."""

    def __init__(self, name: str) -> None:
        self.name, self.since = name, time.monotonic()

    def equal(self, what: str, found: object, expected: object) -> None:
        result, why = ("PASS", "") if found == expected else ("FAIL", f": {found!r:.400}, but expected {expected!r:.200}")
        print(f"{result} {time.monotonic() - self.since:.2f} transfer: {self.name}: {what}{why}")
        self.since = time.monotonic()

    def says(self, what: str, output: str, part: str) -> None:
        self.equal(what, part if part in output else output, part)

    def same(self, found: State, expected: State) -> None:
        for aspect, old in expected.items():
            assert any(old.values()), f"the source has no {aspect}"
            differing = [key for key in {**old, **found[aspect]} if old.get(key) != found[aspect].get(key)]
            self.equal(f"same {aspect}", *({key: it.get(key) for key in differing} for it in (found[aspect], old)))

    def goes_on(self, client: Client, name: str, before: State) -> None:
        """Uses the topics that `fill` has made on another broker."""
        plain = f"{name}-plain"
        self.equal("the open transaction is aborted", [it[0] for it in client.read(f"{name}-open")], [3, 4])
        self.equal("a user logs in, and sees the permitted topic", client.topics_of_user(name), [plain])
        ends = [before["first and last offsets"][plain, index][1] for index in range(3)]
        self.equal("new records follow the old ones", [send(client.producer(), plain, 1, index)[0] for index in range(3)], ends)
        for group, offset in [("readers", 2000), ("in-transaction", 3007)]:
            read = drain(client.consumer(group), TopicPartition(plain, 0))
            self.equal(f"group {group} continues without truncation", [it[0] for it in read], list(range(offset, ends[0] + 1)))
        producer, topic = client.transactional("writer-0"), f"{name}-transactions"
        producer.begin_transaction()
        [offset] = send(producer, topic, 1)
        producer.commit_transaction(60)
        until("the commit", lambda: client.read(topic)[-1][0] == offset)
        ids = [int.from_bytes(it[43:51], "big", signed=True) for batches in before["bytes of batches"].values() for it in batches]
        new_id = int.from_bytes(client.batches(topic, 0, offset, offset + 1)[0][43:51], "big")
        self.equal("a transaction commits, with a new producer id", new_id > max(ids), True)
        topic = f"{name}-compacted"
        send(client.producer(), topic, 50)
        time.sleep(0.3)
        send(client.producer(), topic, 1, keys="last")
        last = sorted({it[1]: it for it in client.read(topic)}.values())
        client.set(topic, "min.compaction.lag.ms", "0")
        until("compaction", lambda: len(client.read(topic, 0, "read_uncommitted")) <= len(last))
        self.equal("compaction continues", client.read(topic), last)


def files(*directories: str) -> dict[Path, int]:
    return {path: zlib.crc32(path.read_bytes()) for it in directories for path in Path(it).rglob("*") if path.is_file()}


def without_cut_batches(state: State) -> State:
    """An export rewrites a batch that begins with deleted records, so only its other records stay the same."""
    bounds = state["first and last offsets"]
    whole = {key: [it for it in batches if int.from_bytes(it[:8]) >= bounds[key][0]] for key, batches in state["bytes of batches"].items()}
    return state | {"bytes of batches": whole}


def there_and_back(source: str, target: str, kill: bool) -> None:
    how, dirs = "killed" if kill else "stopped", ["one", "two", "metadata"]
    check = Checks(f"import from a {how} Kafka {source}")
    kafka = brokers.new_kafka(source, ["log.dirs=one,two", "metadata.log.dir=metadata", "log.initial.task.delay.ms=100",
                                       "metadata.log.max.record.bytes.between.snapshots=4096",
                                       "log.flush.start.offset.checkpoint.interval.ms=500"])
    Client(kafka).create("epochs", {})
    send(Client(kafka).producer(), "epochs", 5)
    kafka.stop()
    client = Client(kafka.start())
    send(client.producer(), "epochs", 5)
    client.wait_for_coordinator("readers")
    client.commit("readers", "epochs", 5)
    fill(client, "kafka")
    before = client.state()
    check.says("refused while Kafka runs", storage("import", *dirs, code=4), "stop it first")
    kafka.stop(kill)
    assert any(int(it.name[:20]) for it in Path("metadata").glob("*/*.checkpoint")), "Kafka has written no snapshot"
    untouched = files(*dirs)
    check.says("refused without one directory", storage("import", *dirs[1:], code=4), "is missing")
    storage("import", *dirs)
    check.equal("the source is unchanged", files(*dirs), untouched)
    client = Client(brokers.ottla())
    check.same(client.state(), before)
    check.equal("a group continues from an old epoch", drain(client.consumer("readers"), TopicPartition("epochs", 0))[0][0], 5)
    check.goes_on(client, "kafka", before)

    check = Checks(f"export from a {how} Ottla to Kafka {target}")
    if IS_CLUSTER:
        print(f"SKIP 0 transfer: {check.name}: the export reads only a data directory")
        return
    fill(client, "ottla")
    before = client.state()
    client.server.stop(kill)
    untouched = files("ottla-data")
    segments = b"".join(it.read_bytes() for it in Path("ottla-data/logs").glob("*/*.log"))
    assert not kill or any(it[-1] not in segments for it in before["bytes of batches"].values() if it), "no batch is only in the WAL"
    storage("export", "exported")
    check.equal("the source is unchanged", files("ottla-data"), untouched)
    kafka = brokers.exported_kafka(target, "exported")
    client = Client(kafka)
    # The imported directory keeps all records, and the export gives that retention to each topic.
    for topic in before["ids"].keys() - {"cluster"}:
        before["settings"].setdefault((topic, "retention.ms"), "-1")
    check.same(without_cut_batches(client.state()), without_cut_batches(before))
    check.goes_on(client, "ottla", before)
    if target.startswith("4"):
        upgrade = ["org.apache.kafka.tools.FeatureCommand", "--bootstrap-server", kafka.address, "upgrade", "--release-version", "4.4"]
        check.says("Kafka upgrades its features", brokers.run(brokers.java(target, *upgrade)), "metadata.version was upgraded")
    before = client.state()
    check.equal("Kafka logs no error", kafka.log.read_text().count("Exception"), 0)
    kafka.stop(kill=True)
    # Kafka then recovers every segment.
    Path("exported/recovery-point-offset-checkpoint").unlink()
    after = Client(kafka.start()).state()
    check.equal("all is the same after Kafka's recovery", [it for it in before if before[it] != after[it]], [])


def two_brokers() -> None:
    check = Checks("import from two brokers of Kafka 4.4.0")
    first = brokers.new_kafka("4.4.0", ["log.dirs=first"])
    client = Client(first)
    client.wait_for_coordinator("readers")
    second = brokers.new_kafka("4.4.0", ["log.dirs=second"], first)
    until("the second broker", lambda: len(client.admin.list_topics(timeout=60).brokers) == 2)
    client.create("spread", {}, 2)
    client.create("replicated", {}, 2, 2)
    for topic in ["spread", "replicated"]:
        for index in range(2):
            send(client.producer(), topic, 100, index)
    expected = {("spread", index): client.read("spread", index) for index in range(2)}
    second.stop()
    for index in range(2):
        send(client.producer(), "replicated", 100, index)
        expected["replicated", index] = client.read("replicated", index)
    first.stop()
    check.says("refused without a partition", storage("import", "first", code=4), "give all directories of broker 2")
    check.says("refused with a stale replica", storage("import", "second", "--topic", "replicated", code=4), "not in sync")
    storage("import", "second", "first", "--topic", "replicated")
    brokers.ottla(in_cluster=False).stop(kill=True)
    storage("import", "second", "first", "--topic", "spread")
    client = Client(brokers.ottla())
    check.equal("same records, topic by topic", {it: client.read(*it) for it in expected}, expected)


def zookeeper() -> None:
    check = Checks("import of old message formats from Kafka 3.9.1 with ZooKeeper")
    client = Client(brokers.kafka_with_zookeeper("logs"))
    for topic, version, magic, stamp in [("v0", "0.9.0", 0, "CreateTime"), ("v1", "0.10.2", 1, "CreateTime"), ("stamped", "0.10.2", 1, "LogAppendTime")]:
        client.create(topic, {"message.format.version": version, "message.timestamp.type": stamp})
        for codec in ["none", "gzip", "snappy", "lz4"]:
            send(client.producer({"compression.type": codec, "enable.idempotence": False}), topic, 200, headers=False)
        assert Path(f"logs/{topic}-0/{0:020}.log").read_bytes()[16] == magic
    client.wait_for_coordinator("readers")
    client.commit("readers", "v1", 300)
    before = client.state(whole=False)
    client.server.stop()
    check.says("refused without the list of brokers", storage("import", "logs", code=4), "name all its brokers")
    check.says("it says what stays behind", storage("import", "logs", "--brokers", "1"), "settings, users and ACLs stay behind")
    client = Client(brokers.ottla())
    check.same(client.state(whole=False), before)
    check.equal("new records follow the old ones", send(client.producer(), "v0", 1), [800])


SCENARIOS: dict[str, Callable[[], None]] = {
    "killed-3.9": lambda: there_and_back("3.9.1", "4.4.0", kill=True),
    "killed-4.4": lambda: there_and_back("4.4.0", "3.9.1", kill=True),
    "stopped-4.4": lambda: there_and_back("4.4.0", "4.4.0", kill=False),
    "two-brokers": two_brokers,
    "zookeeper": zookeeper,
}


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    for name, scenario in SCENARIOS.items():
        if not re.search(os.environ.get("ONLY", ""), f"transfer: {name}"):
            continue
        os.mkdir(name)
        os.chdir(name)
        try:
            scenario()
        except Exception:
            print(f"FAIL 0 transfer: {name}: {' '.join(traceback.format_exc().split())[-900:]}")
        finally:
            while brokers.started:
                brokers.started.pop().stop(kill=True)
            os.chdir("..")


if __name__ == "__main__":
    main()
