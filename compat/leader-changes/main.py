"""Runs all prepared producers while a cluster balances, scales and restarts, and then counts their records. `run` starts it."""
from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import wire
from launcher import Process, free_address, ottla_command, until
from load import IDEMPOTENT
from processes import Child, Children

WORK, LOGS = Path(os.environ["WORK"]), Path(sys.argv[1])
SECONDS, PAUSE_MS = int(os.environ.get("LOAD_SECONDS", 150)), int(os.environ.get("PAUSE_MS", 100))
PARTITIONS = 6
COUNT = SECONDS * 1000 // PAUSE_MS * PARTITIONS
# A value is only its number.
DIGITS = 10
# The beginning of the values that only make traffic.
FILLER = "filler"
# The time between two events.
CALM_SECONDS = 3


class Cluster:
    def __init__(self, topics: list[str]) -> None:
        self.topics = topics
        self.addresses = {node: free_address() for node in range(1, 6)}
        self.brokers: dict[int, Process] = {}
        for node in (1, 2, 3):
            self.start(node)
        for topic in topics:
            self.ottla("topic", "create", topic, "-p", str(PARTITIONS))

    def start(self, node: int) -> None:
        address, log = self.addresses[node], LOGS / f"broker-{node}.log"
        command = ottla_command(f"--node-id={node}", f"--listen={address}", settings=["cluster.balance.interval.ms=2000"])
        self.brokers[node] = Process(log, command)
        self.brokers[node].wait_for_broker()

    def stop(self, node: int) -> None:
        self.brokers.pop(node).stop_in_order()

    def ottla(self, *arguments: str) -> str:
        command = [os.environ["OTTLA"], *arguments, "-b", self.addresses[1]]
        return subprocess.run(command, check=True, capture_output=True, text=True, timeout=120).stdout

    def leaders(self) -> set[tuple[str, int, str]]:
        address = self.addresses[min(self.brokers)]
        return {(topic, partition, leader) for topic in self.topics for partition, leader in wire.leaders(address, "", topic).items()}

    @contextmanager
    def event(self, name: str) -> Iterator[None]:
        before = self.leaders()
        yield
        until(f"a move after {name}", lambda: self.leaders() - before, 30)
        time.sleep(CALM_SECONDS)
        print(f"{name}: {len(self.leaders() - before)} of {len(before)} partitions have moved", flush=True)


def operate(cluster: Cluster) -> None:
    with cluster.event("uneven traffic"):
        overload_one_broker(cluster)
    steps = [("start", 4), ("start", 5), ("stop", 5), ("stop", 4)] + [(it, node) for node in (3, 2, 1) for it in ("stop", "start")]
    for action, node in steps:
        with cluster.event(f"the {action} of broker {node}"):
            (cluster.start if action == "start" else cluster.stop)(node)


def overload_one_broker(cluster: Cluster) -> None:
    """Adds traffic to a partition of each client on broker 1, and to one more, until the balancer moves some."""
    before = cluster.leaders()
    led = [(topic, partition) for topic, partition, leader in sorted(before) if leader == cluster.addresses[1]]
    with ExitStack() as stack:
        commands = [[os.environ["OTTLA"], "produce", topic, f"--partition={partition}", "-b", cluster.addresses[1]]
                    for topic, partition in [led[0], *dict(led).items()]]
        producers = [stack.enter_context(subprocess.Popen(it, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, bufsize=0)) for it in commands]

        def write() -> bool:
            for producer in producers:
                assert producer.stdin
                producer.stdin.write(f"{FILLER}{os.urandom(8000).hex()}\n".encode())
            return bool(cluster.leaders() - before)

        until("the balancer", write, 60)


def judge(cluster: Cluster, producer: Child) -> bool:
    """Prints the counts of a client. Only an idempotent one must avoid duplicates and keep the order."""
    seen: set[int] = set()
    highest: dict[int, int] = {}
    output = cluster.ottla("consume", producer.name, "--until", "end", "-f", "%p %s\\n")
    lines, late = [it for it in output.splitlines() if FILLER not in it], 0
    for partition, number in (map(int, it.split()) for it in lines):
        highest[partition] = max(number, highest.get(partition, 0))
        late += number not in seen and number < highest[partition]
        seen.add(number)
    missing, doubled = len(set(range(COUNT)) - seen), len(lines) - len(seen)
    is_confirmed = producer.has_finished()
    is_right = is_confirmed and not missing and not (producer.name in IDEMPOTENT and (doubled or late))
    outcome = f"{COUNT} confirmed" if is_confirmed else f"it has not confirmed all records, see {producer.log}"
    print(f"{'PASS' if is_right else 'FAIL'} {SECONDS} {producer.name}: {outcome}; {missing} missing, {doubled} twice, {late} out of order")
    return is_right


def main() -> bool:
    commands = {it.stem: it.read_text().splitlines() for it in sorted(WORK.glob("*.command"))}
    for log in LOGS.glob("broker-*.log"):
        log.unlink()
    cluster = Cluster(list(commands))
    (WORK / "pool").write_bytes(bytes(2 * DIGITS))
    task = {"ACTION": "produce", "ADDRESS": cluster.addresses[1], "CA": "", "CODEC": "none", "COUNT": COUNT, "PARTITIONS": PARTITIONS,
            "PAUSE_MS": PAUSE_MS, "POOL": WORK / "pool", "PRODUCERS": 1, "READERS": 0, "SIZE": DIGITS, "SIZE_LIMIT": ""}
    variables = {name: str(value) for name, value in task.items()}
    with Children(LOGS, 3 * SECONDS) as children:
        producers = [children.start(name, command, variables | {"TOPIC": name}) for name, command in commands.items()]
        until("the first records", lambda: all(wire.stored_records(cluster.addresses[1], "", it) for it in commands),
              pause_seconds=1, ignoring=(ConnectionError,))
        operate(cluster)
        if was_short := any(it.has_finished() for it in producers):
            print("FAIL 0 the load has ended before the last event: raise LOAD_SECONDS")
        for producer in producers:
            with suppress(subprocess.TimeoutExpired):
                producer.process.wait(children.deadline - time.monotonic())
        return all([judge(cluster, it) for it in producers]) and not was_short


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    sys.exit(0 if main() else 1)
