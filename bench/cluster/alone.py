#!/usr/bin/env python3
"""Measures sustained writes to a cluster without a bucket. alone.md explains the figures.

Needs Linux, Postgres's programs and confluent-kafka. All servers listen on loopback, and end with this script.
"""

import argparse
import os
import signal
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import Producer

sys.path.append(str(Path(__file__).resolve().parents[2] / "compat/suites"))
from launcher import free_address
from machine import POSTGRES, Machine, process_ids, sql, url


class Load(threading.Thread):
    """An idempotent producer that sends numbered records of these sizes to twelve partitions."""

    def __init__(self, stack: ExitStack, brokers: str, per_second: float, sizes: list[int], batch_bytes: int, topic: str = "load") -> None:
        super().__init__()
        self.topic = topic
        settings = {"bootstrap.servers": brokers, "enable.idempotence": True, "batch.size": batch_bytes, "log_level": 0}
        self.producer = Producer({**settings, "reconnect.backoff.max.ms": 1000, "linger.ms": 5 if batch_bytes < 100_000 else 100})
        self.per_second, self.values = per_second, [os.urandom(size) for size in sizes]
        self.acknowledged: list[int] = []
        self.sent, self.failed, self.longest, self.is_over = 0, 0, 0.0, False
        self.start()
        stack.callback(setattr, self, "is_over", True)

    def run(self) -> None:
        began = time.monotonic()
        while not self.is_over:
            with suppress(BufferError):
                while self.sent < (time.monotonic() - began) * self.per_second:
                    value = self.values[self.sent % len(self.values)]
                    self.producer.produce(self.topic, value, str(self.sent), partition=self.sent % 12, on_delivery=self.note)
                    self.sent += 1
            self.producer.poll(0.005)

    def note(self, error: object, message: Any) -> None:
        if error:
            self.failed += 1
        else:
            self.acknowledged.append(int(message.key()))
            self.longest = max(self.longest, message.latency())

    def take_longest(self) -> float:
        longest, self.longest = self.longest, 0.0
        return longest

    def finish(self) -> None:
        self.is_over = True
        self.join()
        self.failed += self.producer.flush(120)


def ottla(options: argparse.Namespace, *arguments: str) -> str:
    return subprocess.run([options.ottla, *arguments], stdout=subprocess.PIPE, text=True, check=True).stdout


def sustained(stack: ExitStack, options: argparse.Namespace) -> None:
    postgres, broker = Machine(stack, options), Machine(stack, options)
    database, address = [free_address() for _ in range(2)]
    postgres.start_postgres(database, "shared_preload_libraries=pg_stat_statements", *options.set)
    broker.start_broker(options.ottla, 0, address, url(database), f"--set=cluster.deletion.delay.ms={options.delay * 1000}",
                        f"--set=log.retention.check.interval.ms={options.check * 1000}")
    broker.wait_for_broker(address)
    ottla(options, "topic", "create", "load", "--partitions", "12", "--set", f"retention.ms={options.retention * 1000}", "-b", address)
    ottla(options, "topic", "create", "quiet", "--partitions", "12", "-b", address)
    loads = [Load(stack, address, options.megabytes * 200, [5000], options.batch_bytes), Load(stack, address, 2, [100], 16_384, "quiet")]
    measure_space(options, database, loads[0], [broker, postgres])
    if options.snapshot:
        # A snapshot keeps all records, so the full rate would need a large disk.
        loads[0].finish()
        loads.append(Load(stack, address, 200, [100], 16_384))
        measure_commits(options.snapshot, database, postgres)
    for load in loads:
        load.finish()
    broker.kill()
    print(ottla(options, "cluster", "check", "--records", "--cluster", url(database)), end="")
    assert not any(load.failed for load in loads), "some records were not acknowledged"


class Sample(NamedTuple):
    """The time, and sizes in MB."""

    seconds: float
    acknowledged: float
    required: float
    database: float
    wal: float
    memory: int


def memory_mb(machine: Machine) -> int:
    """The memory of all its processes. Shared pages count once."""
    kib = 0
    for pid in (pid for child in machine.children for pid in process_ids(child)):
        with suppress(OSError, IndexError):
            kib += int(Path(f"/proc/{pid}/smaps_rollup").read_text().split("Pss:")[1].split()[0])
    return kib * 1024 // 10**6


def measure_space(options: argparse.Namespace, database: str, load: Load, machines: list[Machine]) -> None:
    began = time.monotonic()
    samples: list[Sample] = []
    print("| s | acknowledged, MB | longest wait, s | must keep, MB | largest database, MB | WAL written, MB | memory, MB |\n" + "|---" * 7 + "|")
    for row in range(1, 11):
        first = len(samples)
        while len(samples) == first or samples[-1].seconds < options.seconds * row / 10:
            time.sleep(1)
            size, wal = (int(it) / 1e6 for it in sql(database, "SELECT pg_database_size('postgres'), pg_current_wal_lsn() - '0/0'").split("|"))
            now, acknowledged = time.monotonic() - began, len(load.acknowledged) / 200
            expiry = now - options.retention - options.delay
            expired = next((it.acknowledged for it in samples if it.seconds >= expiry > 0), 0)
            memory = sum(map(memory_mb, machines)) if len(samples) % 10 == 0 else samples[-1].memory
            samples.append(Sample(now, acknowledged, acknowledged - expired, size, wal, memory))
        top = Sample(*map(max, zip(*samples[first:])))
        cells = [round(top.seconds), round(top.acknowledged), round(load.take_longest(), 2), *map(round, top[2:])]
        print("|", " | ".join(map(str, cells)), "|", flush=True)
    half = samples[len(samples) // 2 :]
    written, ratios = half[-1].acknowledged - half[0].acknowledged, [it.database / it.required for it in half]
    print(f"In the second half: {written / (half[-1].seconds - half[0].seconds):.1f} MB/s")
    print(f"the database has {sum(ratios) / len(ratios):.2f} times the bytes that it must keep, and at most {max(ratios):.2f} times")
    print(f"Postgres logs {(half[-1].wal - half[0].wal) / written:.2f} bytes for each byte", flush=True)
    if half[-1].acknowledged < 0.95 * options.megabytes * half[-1].seconds:
        print("These figures are too low: the cluster did not keep up, so records aged before they arrived.", flush=True)


def measure_commits(seconds: int, database: str, postgres: Machine) -> None:
    def pages() -> str:
        sql(database, "SELECT pg_stat_statements_reset()")
        time.sleep(10)
        commit = "FROM pg_stat_statements WHERE query LIKE '%INSERT INTO object%' ORDER BY calls DESC LIMIT 1"
        return sql(database, f"SELECT round((shared_blks_hit + shared_blks_read)::numeric / calls, 1) {commit}")

    sql(database, "CREATE EXTENSION pg_stat_statements SCHEMA public")
    before = pages()
    hold = f"BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_sleep({seconds + 20})"
    holder = postgres.start(f"{POSTGRES}/psql", "-X", url(database), "-c", hold)
    time.sleep(seconds)
    after = pages()
    assert holder.poll() is None, "the snapshot has ended early"
    print(f"a commit reads {before} pages before a snapshot, and {after} when the snapshot is {seconds} s old", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--ottla", required=True, type=os.path.abspath, help="the binary")
    parser.add_argument("--megabytes", type=float, default=20, help="the rate for each second")
    parser.add_argument("--seconds", type=int, default=1200, help="the length of the run")
    parser.add_argument("--retention", type=int, default=60, help="the topic's retention in seconds")
    parser.add_argument("--delay", type=int, default=5, help="the deletion delay in seconds")
    parser.add_argument("--check", type=int, default=1, help="the seconds between two checks of retention")
    parser.add_argument("--snapshot", type=int, default=0, help="afterwards, hold a snapshot for so many seconds, and measure commits")
    parser.add_argument("--batch-bytes", type=int, default=1_000_000, help="the producer's batch.size")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a further setting of Postgres")
    parser.add_argument("--verbose", action="store_true", help="show the output of the servers")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        sustained(stack, options)


main()
