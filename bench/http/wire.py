"""The few Kafka requests that the measurements send, in versions without tagged fields."""

import os
import random
import selectors
import socket
import struct
import time
from collections.abc import Callable
from typing import NamedTuple

TOPIC = "bench"
PARTITIONS = 16
IN_FLIGHT = 5


class Round(NamedTuple):
    """The result of producing for a while. A latency covers IN_FLIGHT requests."""

    mb_per_second: float
    p99_ms: float


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def request(api: int, version: int, body: bytes) -> bytes:
    frame = struct.pack(">hhi", api, version, 0) + string("bench") + body
    return struct.pack(">i", len(frame)) + frame


def response(connection: socket.socket) -> bytes:
    size = int.from_bytes(connection.recv(4, socket.MSG_WAITALL), "big")
    assert 0 < size < 1 << 24, "the broker sent no valid response"
    return connection.recv(size, socket.MSG_WAITALL)[4:]


def connect(port: int) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 30, 0))
    return connection


def array(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def varint(number: int) -> bytes:
    """For numbers from 0 to 8,191."""
    return bytes([number << 1] if number < 64 else [number << 1 & 127 | 128, number >> 6])


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def digits(size: int) -> bytes:
    return os.urandom(size).hex()[:size].encode()


def order(size: int) -> bytes:
    """JSON with many short fields."""
    words = ["green tea", "espresso beans", "oat biscuits", "teapot", "Lisbon", "Osaka", "PAID", "shipped"]
    text = '{"amount":5'
    while len(text) < size - 30:
        text += f',"{random.choice(words)[:4]}{len(text)}":"{random.choice(words)}"'
    return (text + "}").ljust(size).encode()


def batch(count: int, size: int, value: Callable[[int], bytes] = digits) -> bytes:
    """A record batch without keys."""
    now = int(time.time() * 1000)
    body = struct.pack(">hiqqqhii", 0, count - 1, now, now, -1, -1, -1, count)
    for index in range(count):
        record = b"\0\0" + varint(index) + b"\1" + varint(size) + value(size) + b"\0"
        body += varint(len(record)) + record
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body


def create_topics(connection: socket.socket, names: list[str], partitions: int) -> None:
    topics = [string(name) + struct.pack(">ihii", partitions, 1, 0, 0) for name in names]
    connection.sendall(request(19, 2, array(topics) + struct.pack(">i?", 30_000, False)))
    answer = response(connection)
    assert all(string(name) + b"\0\0" in answer for name in names), "a topic was not created"


def commit(connection: socket.socket, group: str, topics: list[str]) -> None:
    """Commits offset 0 for the first partition of each topic."""
    offsets = array([string(topic) + array([struct.pack(">iqh", 0, 0, 0)]) for topic in topics])
    connection.sendall(request(8, 2, string(group) + struct.pack(">ihq", -1, 0, -1) + offsets))
    answer = response(connection)
    assert all(string(topic) + array([bytes(6)]) in answer for topic in topics), "an offset was refused"


def produce_request(topics: list[str], partition: int, records: bytes) -> bytes:
    data = array([struct.pack(">ii", partition, len(records)) + records])
    return request(0, 3, struct.pack(">hhi", -1, -1, 30_000) + array([string(topic) + data for topic in topics]))


def check_produced(connection: socket.socket, topics: list[str], partition: int) -> None:
    answer, success = response(connection), struct.pack(">iih", 1, partition, 0)
    assert all(string(topic) + success in answer for topic in topics), "a batch was refused"


def produce(port: int, records: bytes, is_done: Callable[[float, int], bool]) -> Round:
    """Writes with one connection per partition, until `is_done(seconds, bytes)`."""
    latencies = []
    total, start = 0, time.monotonic()
    sent = [start] * PARTITIONS
    frames = [produce_request([TOPIC], partition, records) * IN_FLIGHT for partition in range(PARTITIONS)]
    connections = [connect(port) for _ in frames]

    def send(partition: int) -> None:
        sent[partition] = time.monotonic()
        connections[partition].sendall(frames[partition])

    with selectors.DefaultSelector() as selector:
        for partition, connection in enumerate(connections):
            selector.register(connection, selectors.EVENT_READ, partition)
            send(partition)
        while selector.get_map():
            ready = selector.select(30)
            assert ready, "the producers got no response for 30 s"
            for partition in (key.data for key, _ in ready):
                for _ in range(IN_FLIGHT):
                    check_produced(connections[partition], [TOPIC], partition)
                latencies.append(time.monotonic() - sent[partition])
                total += IN_FLIGHT * len(records)
                if is_done(time.monotonic() - start, total):
                    selector.unregister(connections[partition])
                    connections[partition].close()
                else:
                    send(partition)
    return Round(total / 1e6 / (time.monotonic() - start), 1000 * sorted(latencies)[len(latencies) * 99 // 100])


def stalled_consumer(port: int, topic: str) -> socket.socket:
    """A connection that fetches 8 MiB, more than the kernel buffers, and never reads the response."""
    connection = connect(port)
    topics = array([string(topic) + array([struct.pack(">iqi", 0, 0, 8 << 20)])])
    connection.sendall(request(1, 4, struct.pack(">iiiib", -1, 500, 1, 50 << 20, 0) + topics))
    return connection
