"""Runs the drivers, and notes when each client has made progress and which records it has seen.

A driver gets the variables BOOTSTRAP, TOPIC, PARTITIONS and PRODUCERS. Each of its producers sends one record a second to each
partition. A value is `PRODUCER-NUMBER`, followed by spaces. Every tenth record of producer 0 has 100 KB. One group consumer reads the topic.
The driver prints a line `EVENT PARTITION VALUE` for each record, where the event is `written`, `failed` or `read`.
A transaction has the records of one second. Those of every second producer stay open for OPEN_SECONDS, if that is set.
"""
from __future__ import annotations

import os
import socket
import subprocess
import threading
import time
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import wire
from network import Host

PARTITIONS = 3


@dataclass
class Pause:
    seconds: float
    is_over: bool


class Progress:
    """The times at which each of several streams has moved."""

    def __init__(self, streams: int) -> None:
        self.streams = streams
        self.times: dict[tuple[str, int], list[float]] = defaultdict(list)

    def note(self, client: str, partition: int) -> None:
        self.times[client, partition].append(time.monotonic())

    def has_moved_since(self, moment: float) -> bool:
        return sum(times[-1] > moment for times in list(self.times.values()) if times) == self.streams

    def longest_pause(self, began: float, ended: float) -> Pause:
        pauses = []
        for times in list(self.times.values()):
            points = [began, *(it for it in times if began < it < ended), ended]
            pauses += [Pause(later - earlier, later != ended) for earlier, later in zip(points, points[1:])]
        return max(pauses, key=lambda it: it.seconds)


class Client:
    """The producers and the consumer of one driver. Its topic has its name."""

    def __init__(self, name: str, command: list[str], bootstrap: str, log: Path) -> None:
        self.name, self.is_transactional = name, name.endswith("transactions")
        producers = 8 if self.is_transactional else 4
        self.writes, self.reads = Progress(producers * PARTITIONS), Progress(PARTITIONS)
        self.values: dict[str, set[str]] = {"written": set(), "failed": set(), "read": set()}
        self.written_at: dict[str, float] = {}
        variables = {"BOOTSTRAP": bootstrap, "TOPIC": name, "PARTITIONS": str(PARTITIONS), "PRODUCERS": str(producers)}
        with log.open("w") as errors:
            self.process = subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.PIPE, stderr=errors, text=True)
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        assert self.process.stdout
        for event, partition, value in (line.split() for line in self.process.stdout if line.endswith("\n")):
            self.values[event].add(value)
            if event == "written":
                self.written_at[value] = time.monotonic()
                self.writes.note(value.partition("-")[0], int(partition))
            elif event == "read":
                self.reads.note("group", int(partition))

    def judge(self, written: set[str], stored: list[str]) -> bool:
        """Prints the counts. `written` has the acknowledged records of a moment that the consumer has passed."""
        counts = Counter(stored)
        lost, unread, doubled = len(written - set(counts)), len(written - self.values["read"]), len(stored) - len(counts)
        # sarama and librdkafka are not idempotent by default.
        is_right = not lost and not unread and not (doubled and self.name not in ("sarama", "sarama-cured", "librdkafka"))
        print(f"{'PASS' if is_right else 'FAIL'} {self.name}: {len(written)} records acknowledged, {lost} lost, {unread} not read, "
              f"{doubled} stored twice, {len(self.values['failed'])} reported as failed")
        return is_right


class Probe:
    """An ideal client. It keeps asking each broker for its partitions and writes to them, so its pauses are those of the cluster."""

    TOPIC = "probe"

    def __init__(self, brokers: list[Host]) -> None:
        self.writes = Progress(PARTITIONS)
        for host in brokers:
            threading.Thread(target=self.write, args=(host,), daemon=True).start()

    def write(self, host: Host) -> None:
        address, batch = f"{host.ip}:9092", wire.batch_of(b"probe")
        while True:
            with suppress(OSError):
                leaders = wire.leaders(address, "", self.TOPIC, timeout=1)
                for partition in (it for it, leader in leaders.items() if leader.startswith(host.full_name)):
                    with socket.create_connection((host.ip, 9092), timeout=2) as connection:
                        connection.sendall(wire.produce_request(self.TOPIC, partition, batch))
                        wire.check_produced(connection)
                    self.writes.note("probe", partition)
            time.sleep(0.5)
