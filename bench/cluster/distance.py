#!/usr/bin/env python3
"""Measures the latency of brokers without a bucket whose Postgres is far away. distance.md explains the cases.

Needs Postgres's programs and confluent-kafka. All servers listen on loopback, and end with this script.
"""

import argparse
import os
import statistics
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

sys.path.append(str(Path(__file__).resolve().parents[2] / "compat/suites"))
from launcher import free_address, until
from link import Link
from machine import Machine, sql, url


def measure(name: str, options: argparse.Namespace, work: Callable[[int], object], pause_seconds: float = 0.05, rounds: int = 0) -> None:
    times = []
    for number in range(3 + (rounds or options.rounds)):
        time.sleep(pause_seconds if number >= 3 else 0)
        began = time.monotonic()
        work(number)
        times.append((time.monotonic() - began) * 1000)
    median = statistics.median(times[3:])
    print(f"| {name} | {median:.0f} | {min(times[3:]):.0f} | {median / options.round_trip:.1f} |", flush=True)


def run_cases(options: argparse.Namespace, brokers: str) -> None:
    settings = {"bootstrap.servers": brokers, "linger.ms": 0, "socket.nagle.disable": True, "log_level": 0}
    plain = Producer({**settings, "enable.idempotence": True})
    transactional = Producer({**settings, "transactional.id": "distant"})
    consumer = Consumer({"bootstrap.servers": brokers, "group.id": "distant", "log_level": 0})
    small, large = os.urandom(100), os.urandom(100_000)

    def produce(producer: Producer, value: bytes, number: int) -> None:
        errors: list[object] = []
        producer.produce("load", value, partition=number % 3, on_delivery=lambda error, _: errors.append(error))
        while not errors:
            producer.poll(1)
        assert errors == [None], errors

    def transact(number: int, waits: bool) -> None:
        transactional.begin_transaction()
        if waits:
            produce(transactional, small, number)
        else:
            transactional.produce("load", small, partition=number % 3)
        transactional.send_offsets_to_transaction([TopicPartition("load", 0, number)], consumer.consumer_group_metadata(), 60)
        transactional.commit_transaction(60)

    transactional.init_transactions(60)
    print("| case | median, ms | quickest, ms | median in round trips |\n|---|---|---|---|")
    measure("a small produce", options, lambda number: produce(plain, small, number))
    measure("100 KB", options, lambda number: produce(plain, large, number))
    measure("100 KB after 5 s without records", options, lambda number: produce(plain, large, number), 5, 3)
    measure("an offset commit", options, lambda number: consumer.commit(offsets=[TopicPartition("load", 0, number)], asynchronous=False))
    measure("a transaction with offsets", options, lambda number: transact(number, False))
    measure("the same, if it awaits its record first", options, lambda number: transact(number, True))
    consumer.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ottla", required=True, type=os.path.abspath, help="the program")
    parser.add_argument("--round-trip", type=float, default=20, help="in ms")
    parser.add_argument("--brokers", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument("--verbose", action="store_true")
    options = parser.parse_args()
    with ExitStack() as stack:
        machine, database = Machine(stack, options), free_address()
        machine.start_postgres(database, "fsync=off")
        link, addresses = Link(database, options.round_trip / 1000), [free_address() for _ in range(options.brokers)]
        for node, address in enumerate(addresses):
            machine.start_broker(options.ottla, node, address, url(link.address))
        for address in addresses:
            machine.wait_for_broker(address)
        assert machine.start(options.ottla, "topic", "create", "load", "--partitions", "3", "-b", addresses[0]).wait() == 0
        until("the tables by expiry", lambda: sql(database, "SELECT to_regclass('ottla.chunk_table')"), seconds=60)
        run_cases(options, ",".join(addresses))
        print(f"The brokers have joined {sql(database, 'SELECT count(*) FROM ottla.life')} times.")


if __name__ == "__main__":
    main()
