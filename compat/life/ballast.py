"""Large records that fill the broker. Each begins with its number, so the test needs no copy to check them."""
from __future__ import annotations

import base64
import os
import subprocess

TOPICS = ["ballast", "tiered-ballast"]
RECORD_BYTES = 100_000
# Random, so that it does not shrink on its way to the bucket.
FILLER = base64.b64encode(os.urandom(RECORD_BYTES))[:RECORD_BYTES - 10] + b"\n"


def record(number: int) -> bytes:
    return b"%09d" % number + FILLER


def count(megabytes: int) -> int:
    """The records in each topic."""
    return megabytes * 1_000_000 // RECORD_BYTES // len(TOPICS)


def write(address: str, topic: str, megabytes: int) -> None:
    with subprocess.Popen([os.environ["OTTLA"], "produce", topic, "--quiet", "-b", address], stdin=subprocess.PIPE) as producer:
        assert producer.stdin
        producer.stdin.writelines(map(record, range(count(megabytes))))
    assert producer.returncode == 0, f"{topic} cannot be written"


def judge(address: str, topic: str, megabytes: int) -> bool:
    """Prints whether the topic has each record once, and unchanged."""
    command = [os.environ["OTTLA"], "consume", topic, "--until", "end", "--quiet", "-b", address]
    with subprocess.Popen(command, stdout=subprocess.PIPE, bufsize=1 << 20) as consumer:
        assert consumer.stdout
        found = sorted(int(line[:9]) if line[9:] == FILLER else -1 for line in consumer.stdout)
    is_right = consumer.returncode == 0 and found == list(range(count(megabytes)))
    print(f"{'PASS' if is_right else 'FAIL'} {topic}: {count(megabytes)} records written, {len(found)} found, {found.count(-1)} changed")
    return is_right
