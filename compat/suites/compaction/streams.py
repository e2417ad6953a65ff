"""A Kafka Streams program is killed and loses its local state. It must continue each sum from its cleaned changelog."""
import shutil
import time
from collections import Counter
from pathlib import Path

from confluent_kafka import Producer
from programs import JAVA, running, until
from topics import ADDRESS, CLIENT, NAME, Record, clean, create, read, write

PROGRAM = [*JAVA, str(Path(__file__).with_name("Sums.java")), ADDRESS, NAME]
CHANGELOG, SUMS = f"{NAME}-sums-changelog", f"{NAME}-output"
KEYS = range(1, 1001)
sums: Counter[int] = Counter()
expected: list[tuple[int, int]] = []


def add(numbers: dict[int, int]) -> None:
    time.sleep(0.5)  # The changelog starts a new segment.
    write(Producer(CLIENT), NAME, [Record(0, b"%d" % key, b"%d" % number) for key, number in numbers.items()])
    sums.update(numbers)
    expected.extend((key, sums[key]) for key in numbers)
    until("the sums", lambda: len(read(SUMS)) >= len(expected))
    assert [(int(it.key), int(it.value or 0)) for it in read(SUMS)] == expected, "wrong sums"


create(NAME, {})
create(SUMS, {})
with running(PROGRAM):
    for step in (1, 1, 2, 3):
        add({key: key for key in KEYS[::step]})
    add({key: -sums[key] for key in KEYS[::10]})
    add({0: 1})
    clean(CHANGELOG)
    until("one record for each key", lambda: len(read(CHANGELOG)) <= len(sums))
summary = f"restored from {len(read(CHANGELOG))} of {len(expected)} records"
shutil.rmtree("state")
with running(PROGRAM):
    add({key: 1 for key in KEYS})
print(summary)
