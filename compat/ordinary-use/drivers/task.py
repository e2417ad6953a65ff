"""The task of a Python driver, from the variables that load.py describes."""
from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NoReturn

PRODUCES = os.environ["ACTION"] == "produce"
ADDRESS, CA, TOPIC, CODEC, SIZE_LIMIT = (os.environ[it] for it in ("ADDRESS", "CA", "TOPIC", "CODEC", "SIZE_LIMIT"))
COUNT, SIZE, PARTITIONS, PRODUCERS = (int(os.environ[it]) for it in ("COUNT", "SIZE", "PARTITIONS", "PRODUCERS"))
# The record numbers of each producer, and the partitions of each reader.
SHARES = [range(it * COUNT // PRODUCERS, (it + 1) * COUNT // PRODUCERS) for it in range(PRODUCERS)]
READERS = [[int(it) for it in reader.split(",")] for reader in os.environ["READERS"].split(";")]
POOL = Path(os.environ["POOL"]).read_bytes()
PAUSE_SECONDS = int(os.environ.get("PAUSE_MS", 0)) / 1000
# The length of the number at the start of each value.
DIGITS = 10


def value(number: int) -> bytes:
    start = number * SIZE % (len(POOL) - SIZE)
    return b"%0*d" % (DIGITS, number) + POOL[start:start + SIZE - DIGITS]


def pauses_before(number: int) -> bool:
    return PAUSE_SECONDS > 0 and number % PARTITIONS == 0


def paced(numbers: range) -> Iterator[int]:
    for number in numbers:
        if pauses_before(number):
            time.sleep(PAUSE_SECONDS)
        yield number


def report(reader: int, records: Iterable[tuple[int, bytes]]) -> None:
    """Checks and prints records, each given as its partition and its value."""
    lines = []
    for partition, received in records:
        number = int(received[:DIGITS])
        if received != value(number):
            fail(f"record {number} is damaged")
        lines.append(f"{reader} {partition} {number}\n")
    write("".join(lines))


def write(text: str) -> None:
    """Unlike `print`, this does not mix the lines of several threads."""
    sys.stdout.buffer.write(text.encode())
    sys.stdout.buffer.flush()


def fail(reason: object) -> NoReturn:
    """Ends the process from any thread."""
    print(reason, file=sys.stderr, flush=True)
    os._exit(1)
