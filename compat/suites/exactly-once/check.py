"""check.py copier|word-count|joined-classic|joined-streams JARS: runs a Java program that transforms one topic into another.

While a transaction is open, SIGKILL hits the program, then the broker, then both. In a cluster, it hits the first broker and then
the other two. Afterwards, librdkafka reads the output with read_committed. It must find exactly the expected values for each key, in
order. Data and logs go to the working directory.

The joined programs have two instances, and only one is killed. joined-streams needs the jars of Kafka's tools in $TOOLS.
"""
import os
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Callable

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from launcher import Process, free_port, ottla_command

HERE = Path(__file__).parent
BROKERS = int(os.environ.get("BROKER_COUNT", 1))
# In a cluster, all checks share the database, so each needs names of its own.
INPUT, OUTPUT, GROUP = (f"{name}-{os.getpid()}" for name in ("input", "output", "program"))
PARTITIONS = 4
RECORDS = 12_000
PATIENCE_SECONDS = 180
JAVA = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Djava.io.tmpdir={Path.cwd()}"]
STREAMS_SETTINGS = [f"group.streams.{it}" for it in ("num.standby.replicas=1", "session.timeout.ms=10000", "min.session.timeout.ms=10000",
                                                     "heartbeat.interval.ms=1000", "min.heartbeat.interval.ms=1000")]
Values = dict[str, list[str]]  # by key


class Topics:
    """Writes the input, and watches the program's offsets and output."""

    def __init__(self, address: str) -> None:
        self.settings = {"bootstrap.servers": address, "log_level": 0, "reconnect.backoff.max.ms": 200}
        # With read_committed, librdkafka would wait for the offsets of open transactions.
        self.watcher = self.consumer("read_uncommitted")
        self.stable_watcher = self.consumer("read_committed")

    def consumer(self, isolation: str) -> Consumer:
        return Consumer({**self.settings, "group.id": GROUP, "enable.auto.commit": False, "isolation.level": isolation,
                         "enable.partition.eof": True, "check.crcs": True})

    def fill(self, lines: Values) -> None:
        producer = Producer({**self.settings, "enable.idempotence": True, "batch.num.messages": 100})
        producer.list_topics(OUTPUT, PATIENCE_SECONDS)  # creates the topic
        for key, values in lines.items():
            for value in values:
                producer.produce(INPUT, value, key, partition=int(key))
        assert producer.flush(PATIENCE_SECONDS) == 0, "the input was not acknowledged"

    def processed(self) -> int:
        """The sum of the program's committed offsets. Waits for a broker that is starting."""
        partitions = [TopicPartition(INPUT, number) for number in range(PARTITIONS)]
        for _ in range(PATIENCE_SECONDS):
            with suppress(KafkaException):
                offsets = self.watcher.committed(partitions, 1)
                if not any(it.error for it in offsets):
                    return sum(max(it.offset, 0) for it in offsets)
            time.sleep(0.2)
        raise AssertionError("the broker returns no committed offsets")

    def output(self, isolation: str) -> Values:
        consumer = self.consumer(isolation)
        consumer.assign([TopicPartition(OUTPUT, number, OFFSET_BEGINNING) for number in range(PARTITIONS)])
        found: Values = {}
        unfinished = set(range(PARTITIONS))
        while unfinished:
            record = consumer.poll(PATIENCE_SECONDS)
            assert record is not None, "the reader stalled"
            if error := record.error():
                assert error.code() == KafkaError._PARTITION_EOF, error
                unfinished.discard(record.partition())
            else:
                found.setdefault(record.key().decode(), []).append(record.value().decode())
        consumer.close()
        return found

    def wait_for_leaders(self) -> None:
        """librdkafka calls a partition unknown while its cached metadata, which may be from a takeover, names no leader."""
        end = time.monotonic() + PATIENCE_SECONDS
        for watcher in (self.watcher, self.stable_watcher):
            while True:
                partitions = watcher.list_topics(OUTPUT, PATIENCE_SECONDS).topics[OUTPUT].partitions
                assert len(partitions) == PARTITIONS, f"the output has the partitions {partitions}"
                if all(it.leader >= 0 for it in partitions.values()):
                    break
                assert time.monotonic() < end, "a partition has no leader"
                time.sleep(0.05)

    def open_transactions(self) -> set[tuple[int, int]]:
        """The partitions of the output that have an open transaction, each with the offset where the oldest starts."""
        self.wait_for_leaders()
        found = set()
        for number in range(PARTITIONS):
            (_, end), (_, stable) = (it.get_watermark_offsets(TopicPartition(OUTPUT, number), PATIENCE_SECONDS)
                                     for it in (self.watcher, self.stable_watcher))
            if stable < end:
                found.add((number, stable))
        return found


def copier(address: str, lines: Values) -> tuple[list[str], Values]:
    """Java's arguments, and the expected output."""
    return f"""org.apache.kafka.tools.TransactionalMessageCopier --broker-list {address} --input-topic {INPUT} --input-partition 0
        --output-topic {OUTPUT} --consumer-group {GROUP} --transactional-id {GROUP} --transaction-size 50 --enable-random-aborts
        --group-mode --use-group-metadata""".split(), lines


def word_count(address: str, lines: Values) -> tuple[list[str], Values]:
    """Java's arguments, and the expected output: the counts 1, 2, 3 and so on for each word."""
    totals = Counter(word for values in lines.values() for line in values for word in line.split())
    counts = {word: [str(n + 1) for n in range(total)] for word, total in totals.items()}
    return [str(HERE / "WordCount.java"), address, GROUP, INPUT, OUTPUT], counts


def check_streams_group(address: str, instances: list[Process]) -> None:
    """Checks the tasks with kafka-streams-groups. Then it stops the application, and resets and deletes its group."""

    def tool(options: str) -> str:
        command = [*JAVA, "-cp", f"{os.environ['TOOLS']}/*", "org.apache.kafka.tools.streams.StreamsGroupCommand", "--bootstrap-server", address]
        output = subprocess.check_output(command + options.split(), text=True, timeout=PATIENCE_SECONDS)
        with instances[0].log.open("a") as log:
            log.write(output)
        return " ".join(output.split())

    def wait_for_state(state: str) -> None:
        end = time.monotonic() + PATIENCE_SECONDS
        while not (found := tool(f"--describe --state --group {GROUP}")).endswith(state):
            assert time.monotonic() < end, found
            time.sleep(5)

    wait_for_state("Stable 4")
    assert GROUP in tool("--list").split()
    members = tool(f"--describe --members --group {GROUP}")
    for role, subtopologies in (("ACTIVE", "012"), ("STANDBY", "12")):
        listed = " ".join(re.findall(rf"{role}:([^A-Za-z]*)", members))
        tasks = [(part, int(it)) for part, numbers in re.findall(r"(\d):\[(.*?)]", listed) for it in numbers.split(",")]
        assert sorted(tasks) == [(part, it) for part in subtopologies for it in range(PARTITIONS)], members
    offsets = tool(f"--describe --group {GROUP}")
    assert all(f"{INPUT} {it} 0" in offsets for it in range(PARTITIONS)), offsets
    assert re.findall(r"endpoints with standbys: (\d+)", instances[0].log.read_text())[-1] == "2"
    for instance in instances:
        instance.kill()
    wait_for_state("Empty 0")
    reset = tool(f"--reset-offsets --to-offset 7 --input-topic {INPUT} --execute --group {GROUP}")
    assert f"{INPUT} 0 7" in reset, reset
    tool(f"--delete --group {GROUP}")
    assert GROUP not in tool("--list").split()


def broker_command(port: int, settings: list[str]) -> list[str]:
    if os.environ.get("OTTLA"):
        return ottla_command(f"--node-id={port}" if BROKERS > 1 else "--data=data", f"--listen=127.0.0.1:{port}", settings=settings)
    libs = f"LIBS={os.environ['CACHE']}/kafka/libs-{os.environ['KAFKA_VERSION']}"
    return ["env", "STAY=1", libs, str(HERE / "../../kafka/start.sh"), "data", str(port), *settings]


def size(values: Values) -> int:
    return sum(map(len, values.values()))


def freeze_in_transaction(instance: Process, topics: Topics) -> bool:
    """Suspends the instance if a transaction stays open without it. Another instance's transaction ends, and so does a requested commit."""
    instance.child.send_signal(signal.SIGSTOP)
    if before := topics.open_transactions():
        time.sleep(3)
        if before & topics.open_transactions():
            return True
    instance.child.send_signal(signal.SIGCONT)
    return False


def disturb(brokers: list[Process], instances: list[Process], topics: Topics, outputs: int) -> None:
    """Kills the processes while the program works, and waits until it has finished."""

    def until(what: str, reached: Callable[[], object]) -> None:
        end = time.monotonic() + PATIENCE_SECONDS
        while not reached():
            assert not any(broker.ended() for broker in brokers), "a broker ended"
            assert not any(it.child.poll() for it in instances), f"the program failed: {instances[0].log.read_text()[-300:]}"
            assert time.monotonic() < end, f"timed out waiting for {what}"
            time.sleep(0.05)

    def wait_for_progress() -> None:
        goal = min(topics.processed() + RECORDS // 12, RECORDS)
        until("progress", lambda: topics.processed() >= goal)

    def restart(*victims: Process) -> None:
        for victim in victims:
            victim.kill()
        for victim in victims:
            victim.start()
        assert topics.processed() < RECORDS, "the program finished before it was killed"

    def freeze_next() -> bool:
        instances.reverse()
        return freeze_in_transaction(instances[0], topics)

    wait_for_progress()
    until("a transaction that the kill will abort", freeze_next)
    restart(instances[0])
    for victims in (brokers[:1], [instances[0], *brokers[-2:]]):
        wait_for_progress()
        time.sleep(0.1)  # The transaction that made this progress may still lack its markers.
        until("an open transaction", topics.open_transactions)
        restart(*victims)
    while topics.processed() < RECORDS:
        wait_for_progress()
    until("the last output", lambda: size(topics.output("read_committed")) >= outputs)
    until("the end of all transactions", lambda: not topics.open_transactions())


def main(name: str, jars: str) -> None:
    ports = [free_port(2) for _ in range(BROKERS)]  # The next port is for Apache Kafka's controller.
    address = ",".join(f"127.0.0.1:{port}" for port in ports)
    # All lines differ, because the two moduli are coprime and their product exceeds RECORDS.
    lines = {str(key): [f"a{n % 101} b{n % 127}" for n in range(key, RECORDS, PARTITIONS)] for key in range(PARTITIONS)}
    arguments, expected = (copier if name == "copier" else word_count)(address, lines)
    commands = [arguments]
    if name.startswith("joined-"):
        commands = [[str(HERE / "JoinedCount.java"), *arguments[1:], name.removeprefix("joined-"), instance] for instance in "12"]
    settings = [f"num.partitions={PARTITIONS}", *(STREAMS_SETTINGS if name == "joined-streams" else [])]
    with ExitStack() as cleanup:
        brokers = [Process(Path("broker.log"), broker_command(port, settings)) for port in ports]  # They share one log.
        for broker in brokers:
            cleanup.callback(broker.kill)
        topics = Topics(address)
        topics.fill(lines)
        instances = [Process(Path("program.log"), [*JAVA, "-cp", f"{jars}/*", *it]) for it in commands]
        for instance in instances:
            cleanup.callback(instance.kill)
        disturb(brokers, instances, topics, size(expected))
        found = topics.output("read_committed")
        aborted = size(topics.output("read_uncommitted")) - size(found)
        assert not any(it.ended() for it in instances[1:]), "the second instance failed"
        if name == "joined-streams":
            check_streams_group(address, instances)
    wrong = sorted(key for key in {*found, *expected} if found.get(key) != expected.get(key))
    assert not wrong, f"{size(found)} records for {size(expected)} expected; {len(wrong)} keys differ, such as {wrong[0]}"
    assert aborted, "no kill interrupted a transaction"
    assert "panicked at" not in brokers[0].log.read_text(), "a broker panicked"
    kills = sum(broker.starts - 1 for broker in brokers)
    print(f"{size(found)} records committed, {aborted} aborted; {instances[0].starts - 1} kills of the program, {kills} of a broker")


signal.signal(signal.SIGTERM, signal.default_int_handler)
main(*sys.argv[1:])
