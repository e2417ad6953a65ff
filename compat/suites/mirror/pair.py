"""pair.py SOURCE TARGET: mirrors under load and SIGKILL, switches, and compares. Each argument is "Ottla" or "Kafka VERSION"."""
import json
import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from signal import SIGKILL, SIGTERM
from typing import NamedTuple, Optional

import checks
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AclBinding, NewPartitions
from load import Load
from processes import OTTLA, PATIENCE_SECONDS, Process, Side, ottla, until
from topics import configure, consumer, create, partitions, read, results

SEED = int(os.environ.get("SEED", 1))
ACLS = [AclBinding("topic", "codecs", "literal", "User:shop", "*", "write", "allow"),
        AclBinding("group", "billing-", "prefixed", "User:billing", "*", "read", "allow"),
        AclBinding("topic", "*", "literal", "User:guest", "127.0.0.2", "all", "deny")]


class Kill(NamedTuple):
    """The processes that SIGKILL hits together. The mirror has no side."""

    name: str
    processes: list[Process]
    side: Optional[Side] = None


def wait_for_copying(mirror: Process) -> None:
    """Waits for a new report in which all partitions are being copied."""
    def is_copying() -> bool:
        reports = [json.loads(it) for it in mirror.output()[seen:].splitlines() if it.startswith("{") and it.endswith("}")]
        return any(it["records_per_second"] and it["lag"] is not None and not it["stopped_partitions"] for it in reports)

    seen = len(mirror.output())
    until("the mirror to copy", is_copying)


def wait_for_takeover(target: Side, load: Load) -> None:
    """Waits until each partition under load has grown in the target, also those of a dead broker."""
    def ends() -> list[int]:
        # librdkafka keeps asking a dead leader, so each attempt has a new client.
        with closing(consumer(target)) as reader:
            found = [reader.get_watermark_offsets(TopicPartition(*it), 3) for it in load.partitions]
        return [it[1] for it in found] if all(found) else []

    before = until("the ends of the target", ends)
    until("all partitions to grow", lambda: (now := ends()) and all(old < new for old, new in zip(before, now)))


def commit(source: Side, group: str, fraction: float) -> list[TopicPartition]:
    """Commits the offset at this fraction of each log. It may lie in a gap or in an aborted transaction."""
    commits = []
    with closing(consumer(source, group)) as member:
        for topic, number in partitions(source):
            if topic != "compacting":
                start, end = member.get_watermark_offsets(TopicPartition(topic, number), PATIENCE_SECONDS)
                commits.append(TopicPartition(topic, number, start + int((end - start) * fraction), f"{group} in {topic}"))
        until("the commit", lambda: not any(it.error for it in member.commit(offsets=commits, asynchronous=False)))
    return commits


def change(source: Side, load: Load) -> None:
    """Adds a topic, a partition, a setting and an ACL."""
    create(source, "late", 1, {"retention.bytes": "1000000000"})
    load.partitions.append(("late", 0))
    results(source.admin.create_partitions([NewPartitions("empty", 2)]))
    configure(source, "codecs", "segment.bytes", "2097152")
    results(source.admin.create_acls(ACLS[-1:]))


def kills(side: Side) -> list[Kill]:
    """Kills each broker of a cluster in turn, and once all together. Apache Kafka is slow to start, so it is killed only once."""
    if side.is_cluster:
        return [*(Kill(it.name, [it], side) for it in side.brokers), Kill(side.name, side.brokers, side)]
    return [Kill(side.name, side.brokers, side)] * (2 if side.is_ottla else 1)


def main() -> None:
    chance = random.Random(f"{SEED} {sys.argv[1:]}")
    source, target = Side("source", sys.argv[1], "log.retention.ms=999999999"), Side("target", sys.argv[2])
    clusters = ["--from", source.address, "--to", target.address]
    load = Load(source, SEED)
    load.prepare()
    results(source.admin.create_acls(ACLS[:-1]))
    mirror = Process("mirror", [OTTLA, "mirror", "run", "-o", "json", *clusters])
    victims = [Kill(mirror.name, [mirror])] * 4 + kills(source) + kills(target)
    chance.shuffle(victims)
    groups = {}
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(load.plain), pool.submit(load.transactions)]
        try:
            wait_for_copying(mirror)
            change(source, load)
            for turn, victim in enumerate(victims):
                group = f"under-load-{turn % 3}"
                groups[group] = until("the offsets", lambda: commit(source, group, 1))
                time.sleep(chance.uniform(0, 1.5))
                for process in victim.processes:
                    process.end(SIGKILL)
                time.sleep(chance.uniform(0, 1))
                if victim.side and victim.processes != victim.side.brokers:
                    wait_for_takeover(target, load)
                for process in victim.processes:
                    process.start()
                if victim.side:
                    victim.side.connect()
                wait_for_copying(mirror)
        finally:
            load.stop.set()
    for writer in writers:
        writer.result()
    for group, fraction in [("start", 0), ("early", chance.uniform(0, 0.5)), ("late", chance.uniform(0.5, 1)), ("end", 1)]:
        groups[group] = commit(source, group, fraction)
    ottla("mirror", "switch", "--quiet-for=1s", f"--wait={PATIENCE_SECONDS}s", *clusters)
    ottla("mirror", "status", *clusters)
    assert mirror.end(SIGTERM) == 0, "the mirror does not stop in order"

    originals = read(consumer(source), partitions(source))
    copies = read(consumer(target, isolation="read_uncommitted"), partitions(target))
    duplicates = checks.records(originals, copies, target.is_ottla)
    checks.acknowledged(load, copies)
    checks.topic_settings(source, target)
    checks.acls(target, ACLS)
    for group, commits in groups.items():
        checks.group(target, group, commits, originals)
    checks.producing(target, copies)
    if target.is_ottla:
        target.stop_and_check()
    print(f"{sum(map(len, originals.values()))} records, {duplicates} twice, {len(load.aborted)} aborted; "
          f"seed {SEED} kills {', '.join(it.name for it in victims)}")


main()
