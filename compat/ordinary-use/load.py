"""The task for a driver, and the check of the records that its readers report. A driver is the program that uses one client library.

A driver gets these variables:

  ACTION       `produce` or `consume`
  ADDRESS      a broker
  CA           the PEM file of the authority, or empty without TLS
  TOPIC, PARTITIONS, CODEC
  COUNT, SIZE  the number of records, and the bytes of each value
  SIZE_LIMIT   the topic's limit if a value has more than 1,000,000 bytes, or else empty. Only clients with a lower limit use it.
  POOL         a file with the bytes that values are cut from
  PRODUCERS    the number of producers. Producer i sends the records from i * COUNT / PRODUCERS up to those of the next one.
  PAUSE_MS     optional: a producer pauses this long before each record for partition 0. Only compat/leader-changes sets it.
  READERS      the partitions of each reader, such as `0,2;1,3`

Record n goes to partition n % PARTITIONS. Its value is n in ten digits, and then the pool from n * SIZE % (length of the pool - SIZE).

With `produce`, the driver ends with code 0 when all records are acknowledged. With `consume`, it prints `ready` when its readers have
started. It compares each value with the expected bytes, prints `READER PARTITION n`, and runs until it is killed.
After an error that the library does not retry, a driver prints the error as the last line of standard error, and ends with code 1.
"""
from __future__ import annotations

import random
import time
from pathlib import Path
from typing import BinaryIO

from cases import TOPIC_LIMIT, Case
from processes import Failure

TOPIC = "load"
# The clients whose producers are idempotent by default.
IDEMPOTENT = {"java", "franz-go", "ottla-client"}
POOL_BYTES = 16 << 20
# Clients give up a connection that hangs, franz-go after 15 s, and may succeed on the next one. That must not count as a pass.
SILENCE_SECONDS_MAX = 10


def write_pool(file: Path) -> None:
    """A third of the pool repeats, so the codecs save about a quarter."""
    generator = random.Random(1)
    file.write_bytes(b"".join(generator.randbytes(64) + b'","status":"delivered","token":"' for _ in range(POOL_BYTES // 96)))


def driver_variables(case: Case, count: int, address: str, authority: str, pool: Path) -> dict[str, str]:
    variables = {
        "ADDRESS": address, "CA": authority, "TOPIC": TOPIC, "PARTITIONS": case.partitions, "CODEC": case.codec,
        "COUNT": count, "SIZE": case.size, "SIZE_LIMIT": TOPIC_LIMIT if case.size > 1_000_000 else "", "POOL": pool,
        "PRODUCERS": case.clients, "READERS": ";".join(",".join(map(str, it)) for it in case.assignments()),
    }
    return {name: str(value) for name, value in variables.items()}


class Arrivals:
    """Follows the output of the readers."""

    def __init__(self, case: Case, count: int, output: BinaryIO) -> None:
        self.case, self.count, self.output = case, count, output
        self.assignments = case.assignments()
        self.expected = sum(len(range(partition, count, case.partitions)) for it in self.assignments for partition in it)
        self.seen: list[set[int]] = [set() for _ in self.assignments]
        self.incomplete_line = b""
        self.last_line_time: float | None = None

    @property
    def arrived(self) -> int:
        return sum(map(len, self.seen))

    def are_complete(self) -> bool:
        *lines, self.incomplete_line = (self.incomplete_line + self.output.read()).split(b"\n")
        for line in lines:
            if line != b"ready":
                self.add(*map(int, line.split()))
        if lines:
            self.last_line_time = time.monotonic()
        elif self.last_line_time and time.monotonic() - self.last_line_time > SILENCE_SECONDS_MAX:
            raise Failure(f"no record arrived for {SILENCE_SECONDS_MAX} s")
        return self.arrived == self.expected

    def add(self, reader: int, partition: int, number: int) -> None:
        if number >= self.count or partition != number % self.case.partitions or partition not in self.assignments[reader]:
            raise Failure(f"reader {reader} got the unexpected record {number} from partition {partition}")
        if number in self.seen[reader] and self.case.client in IDEMPOTENT:
            raise Failure(f"reader {reader} got record {number} twice")
        self.seen[reader].add(number)
