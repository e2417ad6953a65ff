#!/usr/bin/env python3
"""Compares the CPU time that two binaries of the broker need for the same requests.

Usage: bench/request_costs.py OLD NEW DIRECTORY [RUNS]

The binaries run in turn, with their data below DIRECTORY. One connection sends one request at a time. Needs Linux.
"""

import os
import socket
import statistics
import struct
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent / "http"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "compat/suites"))
from launcher import Process, free_port, ottla_command
from wire import crc32c

PORT = free_port()
PARTITIONS = range(16)
LARGE_BATCHES = 1000


def pack(layout: str, *values: int) -> bytes:
    return struct.pack(">" + layout, *values)


def string(text: bytes) -> bytes:
    return pack("h", len(text)) + text


def varint(number: int) -> bytes:
    rest, encoded = 2 * number, b""
    while rest > 127:
        rest, encoded = rest >> 7, encoded + bytes([rest & 127 | 128])
    return encoded + bytes([rest])


def batch(length: int) -> bytes:
    """A batch with one record, whose value has this length."""
    record, now = b"\0\0\0\1" + varint(length) + b"x" * length + b"\0", int(time.time() * 1000)
    body = pack("hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + varint(len(record)) + record
    return pack("qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body


class Broker:
    """A running broker, and a connection to it."""

    def __init__(self, binary: str, data: str) -> None:
        command = ottla_command(f"--data={data}/data", f"--listen=127.0.0.1:{PORT}", settings=["num.partitions=16"], http="127.0.0.1:0", program=[binary])
        self.process = Process(Path(data, "broker"), command)
        self.process.wait_for_listener(f"127.0.0.1:{PORT}", pause_seconds=0.001)
        self.socket = socket.create_connection(("127.0.0.1", PORT), 60)
        self.answers = self.socket.makefile("rb")

    def __enter__(self) -> "Broker":
        self.call(3, 1, pack("i", 3) + string(b"a") + string(b"b") + string(b"c"))
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.shutdown(socket.SHUT_RDWR)
        self.process.stop_in_order()

    def cpu_micros(self) -> float:
        # This is the id of a process's CPU clock, which includes threads that have ended.
        return time.clock_gettime(~self.process.child.pid << 3 | 2) * 1e6

    def call(self, api: int, version: int, body: bytes) -> bytes:
        request = pack("hhi", api, version, 1) + string(b"costs") + body
        self.socket.sendall(pack("i", len(request)) + request)
        return self.answers.read(int.from_bytes(self.answers.read(4), "big"))

    def produce(self, topic: bytes, partitions: Sequence[int], records: bytes) -> None:
        body = pack("hhii", -1, -1, 30000, 1) + string(topic) + pack("i", len(partitions))
        body += b"".join(pack("ii", partition, len(records)) + records for partition in partitions)
        assert self.call(0, 8, body)[19:21] == b"\0\0"

    def fetch(self, topic: bytes, offset: int, length: int) -> None:
        body = pack("iiiibi", -1, 0, 1, 1 << 24, 0, 1) + string(topic) + pack("iiqi", 1, 0, offset, length)
        assert len(self.call(1, 4, body)) > length

    def commit(self, offset: int) -> None:
        body = string(b"g") + pack("ihi", -1, 0, 1) + string(b"a") + pack("iiqh", 1, 0, offset, 0)
        assert self.call(8, 5, body).endswith(b"\0\0")


def evict(data: str) -> None:
    for path in Path(data).glob("logs/*/*.log"):
        with path.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def run(binary: str, data: str, batches: list[bytes]) -> dict[str, tuple[float, float]]:
    """Returns the CPU time and the elapsed time of each kind of request, in microseconds."""
    small, medium, large = batches
    costs = {}

    def measure(name: str, count: int, request: Callable[[int], None]) -> None:
        cpu, began = broker.cpu_micros(), time.monotonic()
        for number in range(count):
            request(number)
        costs[name] = ((broker.cpu_micros() - cpu) / count, (time.monotonic() - began) * 1e6 / count)

    def fetch_large(number: int) -> None:
        broker.fetch(b"c", number * 4 % (LARGE_BATCHES - 8), 4 * len(large))

    with Broker(binary, data) as broker:
        measure("commit an offset", 4000, broker.commit)
        measure("produce 100 B", 8000, lambda _: broker.produce(b"a", [0], small))
        measure("produce 16 batches of 16 kB", 600, lambda _: broker.produce(b"b", PARTITIONS, medium))
        measure("produce 250 kB", LARGE_BATCHES, lambda _: broker.produce(b"c", [0], large))
        time.sleep(2)
        for name in ("cold fetch of 1 MB, first read", "cold fetch of 1 MB, read before"):
            evict(f"{data}/data")
            measure(name, LARGE_BATCHES // 4 - 2, fetch_large)
        measure("hot fetch of 1 MB", 3000, fetch_large)
        measure("hot fetch of 16 kB", 20000, lambda number: broker.fetch(b"b", number % 200, len(medium)))
    starts = []
    for _ in range(9):
        began = time.monotonic()
        with Broker(binary, data) as broker:
            starts.append((broker.cpu_micros(), (time.monotonic() - began) * 1e6))
    costs["start"] = sorted(starts)[4]
    return costs


def main() -> None:
    if len(sys.argv) not in (4, 5):
        sys.exit(__doc__)
    batches = [batch(length) for length in (100, 16_000, 250_000)]
    runs = []
    for binary in sys.argv[1:3] * int((sys.argv[4:] or ["3"])[0]):
        with tempfile.TemporaryDirectory(dir=sys.argv[3]) as data:
            runs.append(run(binary, data, batches))
    print("| request | old CPU, µs | new CPU, µs | ratio | ratio of elapsed times |\n|---|---|---|---|---|")
    for name in runs[0]:
        old, new = ([statistics.median(it[name][at] for it in runs[first::2]) for at in (0, 1)] for first in (0, 1))
        print(f"| {name} | {old[0]:,.0f} | {new[0]:,.0f} | {new[0] / old[0]:.2f} | {new[1] / old[1]:.2f} |")


if __name__ == "__main__":
    main()
