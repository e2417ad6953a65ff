"""Starts the brokers. Only the timing of groups differs from their defaults."""
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from launcher import Process, free_address, free_port, ottla_command
from player import TIMING

# librdkafka drops its connection if the answer to a KIP-848 heartbeat takes longer than this interval.
HEARTBEAT_MS = 2000
SETTINGS = [f"group.consumer.{bound}{setting}" for bound in ("", "min.")
            for setting in (f"heartbeat.interval.ms={HEARTBEAT_MS}", f"session.timeout.ms={TIMING['session_ms']}")]


@contextmanager
def apache_kafka(logs: Path) -> Iterator[str]:
    port, start = free_port(2), Path(__file__).parent.parent / "kafka/start.sh"
    # The run is too short to gain from Java's optimising compiler.
    variables = {"STAY": "1", "LIBS": os.environ["KAFKA_LIBS"], "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1"}
    # Kafka creates and deletes all partitions in one thread, which would wait for a disk.
    with TemporaryDirectory(dir="/dev/shm" if os.access("/dev/shm", os.W_OK) else None) as data:
        # start.sh has four partitions in place of Kafka's default, and no initial rebalance delay.
        with Process(logs / "broker", [str(start), data, str(port), "num.partitions=1", *SETTINGS], variables) as broker:
            broker.wait_for_listener(f"127.0.0.1:{port}", pause_seconds=0.5)
            yield f"127.0.0.1:{port}"


@contextmanager
def ottla(work: Path, logs: Path, is_cluster: bool) -> Iterator[str]:
    """The brokers of a cluster find Postgres and the bucket through the variables that `run` exports."""
    places = [["--node-id", it] for it in "123"] if is_cluster else [["--data", str(work / "ottla")]]
    with ExitStack() as stack:
        brokers = []
        for number, place in enumerate(places, 1):
            address = free_address()
            command = ottla_command("--listen", address, *place, settings=SETTINGS)
            brokers.append(stack.enter_context(Process(logs / f"broker-{number}", command)))
            brokers[-1].wait_for_broker()
        yield address
        for broker in brokers:
            broker.stop_in_order()
