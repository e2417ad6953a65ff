"""The records and the groups that the cases use. They are the same in every run."""

import functools
import json
import random
import socket
import struct
from collections.abc import Callable, Iterable
from itertools import batched

from rig import PATIENCE_SECONDS, Broker, expect

WORDS = "order payment shipped refund customer warehouse Müller naïve 東京 Ελλάδα доставка café parcel invoice express gift address".split()

type Values = Callable[[int], list[bytes]]


@functools.cache
def events(count: int) -> list[bytes]:
    """JSON of 200 to 1,400 bytes, and 720 on average."""
    dice = random.Random(1)
    return [json.dumps({
        "id": f"{dice.getrandbits(128):032x}",
        "amount": round(dice.random() * 500, 2),
        "mail": f"user{dice.randrange(10**5)}@example.org",
        "items": [{"sku": f"SKU-{dice.randrange(10**6)}", "count": dice.randrange(1, 9), "price": round(dice.random() * 120, 2)}
                  for _ in range(dice.randrange(1, 12))],
        "note": " ".join(dice.choices(WORDS, k=dice.randrange(3, 60))),
    }, ensure_ascii=False, separators=(",", ":")).encode() for _ in range(count)]


def tiny(count: int) -> list[bytes]:
    """Records of 19 bytes."""
    return [b"line number %07d" % it for it in range(count)]


def large(count: int) -> list[bytes]:
    """Records of 480 KB."""
    return [b"[" + b",".join(events(666)) + b"]"] * count


def lines(values: Iterable[bytes]) -> bytes:
    return b"\n".join(values) + b"\n"


def string(text: str) -> bytes:
    """A string in the protocols of Kafka and MQTT."""
    return struct.pack(">H", len(text.encode())) + text.encode()


def connect(address: str) -> socket.socket:
    host, port = address.split(":")
    connection = socket.create_connection((host, int(port)), PATIENCE_SECONDS)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def exchange(broker: Broker, api: int, version: int, bodies: Iterable[bytes], in_flight: int = 1) -> list[bytes]:
    """Sends Kafka requests in a version without tagged fields, and returns the responses."""
    header, responses = struct.pack(">hhi", api, version, 0) + string("costs"), []
    with connect(broker.address) as connection, connection.makefile("rb") as answers:
        for some in batched(bodies, in_flight):
            connection.sendall(b"".join(struct.pack(">i", len(header) + len(it)) + header + it for it in some))
            responses += [answers.read(int.from_bytes(answers.read(4)))[4:] for _ in some]
    return responses


def commit(broker: Broker, offsets: Iterable[tuple[str, str, int]], in_flight: int = 1) -> None:
    """Commits each group, topic and offset for partition 0, without a membership."""
    bodies = (string(group) + struct.pack(">ihqi", -1, 0, -1, 1) + string(topic) + struct.pack(">iiqh", 1, 0, offset, 0) for group, topic, offset in offsets)
    expect({it[-2:] for it in exchange(broker, 8, 2, bodies, in_flight)}, {b"\0\0"}, "the error codes of commits")
