"""Starts the clients, and compares the records that they have written and read with those that the server has in the end."""
from __future__ import annotations

import json
import os
import time
from collections import Counter, defaultdict
from contextlib import ExitStack, suppress

from launcher import until
from ledger import PARTITIONS, Client
from server import LOGS, WORK, ottla

# A client that has seen no fault makes progress within this time.
STEADY_SECONDS = 5
# These producers are not idempotent.
MAY_REPEAT = {"sarama", "librdkafka", "mqtt"}


def start_clients(stack: ExitStack, address: str, mqtt_address: str, log_prefix: str = "") -> list[Client]:
    commands = {it.stem: it.read_text().splitlines() for it in sorted(WORK.glob("*.command"))}
    ottla(address, "topic", "create", "probe", *commands.keys() - {"mqtt"}, "--partitions", str(PARTITIONS))
    ottla(address, "config", "set", "--group", "java-share", "share.auto.offset.reset=earliest")
    os.environ["OPEN_SECONDS"] = "2"
    clients = [Client(name, command, mqtt_address if name == "mqtt" else address, LOGS / f"{log_prefix}{name}.log")
               for name, command in commands.items()]
    for client in clients:
        stack.callback(client.process.kill)
    await_clients(clients)
    return clients


def stalled(clients: list[Client], since: float) -> list[str]:
    moment = max(since, time.monotonic() - STEADY_SECONDS)
    return [it.name for it in clients if not (it.writes.has_moved_since(moment) and it.reads.has_moved_since(moment))]


def await_clients(clients: list[Client]) -> None:
    began = time.monotonic()
    with suppress(AssertionError):
        until("the clients", lambda: not stalled(clients, began))
        return
    raise AssertionError(f"these clients make no progress: {stalled(clients, began)}")


def judge_clients(clients: list[Client], address: str, label: str = "") -> bool:
    written = [set(it.values["written"]) for it in clients]
    with suppress(AssertionError):
        until("the consumers", lambda: all(values <= it.values["read"] for it, values in zip(clients, written)), 30)
    return all([judge(it, values, address, label) for it, values in zip(clients, written)])


def judge(client: Client, written: set[str], address: str, label: str) -> bool:
    """Prints the counts. `written` has the acknowledged records of a moment that the consumer has passed."""
    read = set(client.values["read"])
    lines = ottla(address, "consume", client.name, "--until", "end", "--read-committed", "-o", "json").splitlines()
    records = [json.loads(it) for it in lines]
    stored = {it["value"].strip() for it in records}
    offsets = defaultdict(list)
    for record in records:
        offsets[record["partition"]].append(record["offset"])
    faults = {
        "lost": len(written - stored),
        "read but not stored": len(read - stored),
        "not read": len((written & stored) - read),
        "stored twice": 0 if client.name in MAY_REPEAT else len(records) - len(stored),
        "half transactions": count_halves(written, stored) if client.is_transactional else 0,
        # The markers of transactions take offsets too.
        "skipped offsets": 0 if client.is_transactional else sum(max(it) + 1 - len(it) for it in offsets.values()),
    }
    found = [f"{count} {name}" for name, count in faults.items() if count]
    print(f"{'FAIL' if found else 'PASS'} {label}{client.name}: {len(written)} records acknowledged",
          f"{len(client.values['failed'])} reported as failed", *found, sep=", ")
    return not found


def count_halves(written: set[str], stored: set[str]) -> int:
    """Ignores the transactions after a producer's last acknowledged one, because they may have ended while the topic was read."""
    last = dict(sorted(map(transaction_of, written)))
    sizes = Counter(map(transaction_of, stored))
    return sum(size != PARTITIONS for (producer, number), size in sizes.items() if number <= last[producer])


def transaction_of(value: str) -> tuple[str, int]:
    producer, number = value.split("-")
    return producer, int(number) // PARTITIONS
