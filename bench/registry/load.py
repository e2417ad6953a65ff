"""Prepares produce requests whose records have a schema, and replays them."""

import json
import random
import socket
import struct
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import wire
from rest import schema

TOPIC = "orders"
PARTITIONS = 16
CONNECTIONS = 4
IN_FLIGHT = 5
RECORDS = 150
SCHEMA_ID = 1
INVALID_RECORD = 87
CODECS = {"none": (0, ["cat"]), "lz4": (3, ["lz4", "-qc", "-B4", "--no-frame-crc"]), "zstd": (4, ["zstd", "-c", "--no-check"])}

NUMBERS, TEXTS = ["number", "count", "cents"], ["customer", "product", "city", "status", "note"]
WORDS = ["green tea from Uji", "espresso beans", "oat biscuits", "cast iron teapot", "Lisbon harbour", "paid in advance", "leave at the door"]
PROTOBUF_FIELDS = " ".join(f"{'sint32' if it in NUMBERS else 'string'} {it} = {tag};" for tag, it in enumerate(NUMBERS + TEXTS, 1))
SCHEMAS = {
    "AVRO": schema("AVRO", {"type": "record", "name": "Order",
                            "fields": [{"name": it, "type": "int" if it in NUMBERS else "string"} for it in NUMBERS + TEXTS]}),
    "PROTOBUF": schema("PROTOBUF", f'syntax = "proto3"; message Order {{ {PROTOBUF_FIELDS} }}'),
    "JSON": schema("JSON", {"type": "object", "required": NUMBERS + TEXTS,
                            "properties": {it: {"type": "integer" if it in NUMBERS else "string"} for it in NUMBERS + TEXTS}}),
}


def payload(kind: str, numbers: list[int], texts: list[str]) -> bytes:
    if kind == "JSON":
        return json.dumps(dict(zip(NUMBERS + TEXTS, [*numbers, *texts])), separators=(",", ":")).encode()
    if kind == "AVRO":
        return b"".join([*map(wire.varint, numbers), *(wire.varint(len(it)) + it.encode() for it in texts)])
    fields = [bytes([tag << 3]) + wire.varint(it) for tag, it in enumerate(numbers, 1)]
    fields += [bytes([tag << 3 | 2, len(it)]) + it.encode() for tag, it in enumerate(texts, len(numbers) + 1)]
    # The zero selects the schema's first message.
    return b"\0" + b"".join(fields)


def values(kind: str) -> list[bytes]:
    """All formats and all runs get the same orders."""
    dice = random.Random(1)
    orders = [([dice.randrange(8192) for _ in NUMBERS], [dice.randbytes(12).hex(), *dice.choices(WORDS, k=4)]) for _ in range(RECORDS)]
    return [SCHEMA_ID.to_bytes(5, "big") + payload(kind, *it) for it in orders]


def batch(contents: list[bytes], codec: str) -> bytes:
    records = [b"\0\0" + wire.varint(index) + b"\1" + wire.varint(len(it)) + it + b"\0" for index, it in enumerate(contents)]
    (attributes, command), now = CODECS[codec], int(time.time() * 1000)
    body = struct.pack(">hiqqqhii", attributes, len(records) - 1, now, now, -1, -1, -1, len(records))
    body += subprocess.check_output(command, input=b"".join(wire.varint(len(it)) + it for it in records))
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, wire.crc32c(body)) + body


def request(records: bytes) -> bytes:
    """Produce 7, the first version that allows zstd, with acks=all and this batch for each partition."""
    partitions = wire.array([struct.pack(">ii", it, len(records)) + records for it in range(PARTITIONS)])
    return wire.request(0, 7, struct.pack(">hhi", -1, -1, 30_000) + wire.array([wire.string(TOPIC) + partitions]))


def error_codes(connection: socket.socket) -> set[int]:
    return {code for (code,) in struct.iter_unpack(">4xh24x", wire.response(connection)[10 + len(TOPIC) : -4])}


def is_refused(port: int, records: bytes) -> bool:
    with wire.connect(port) as connection:
        connection.sendall(request(records))
        codes = error_codes(connection)
    assert codes in ({0}, {INVALID_RECORD}), f"unexpected error codes {codes}"
    return codes != {0}


def replay(port: int, records: bytes, seconds: float) -> int:
    """Returns the number of acknowledged records."""
    frame, end = request(records), time.monotonic() + seconds

    def send(_: int) -> int:
        sent = answered = 0
        with wire.connect(port) as connection:
            while True:
                if sent == 0 or (sent - answered < IN_FLIGHT and time.monotonic() < end):
                    connection.sendall(frame)
                    sent += 1
                elif answered < sent:
                    codes = error_codes(connection)
                    assert codes == {0}, f"unexpected error codes {codes}"
                    answered += 1
                else:
                    return answered

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        return sum(pool.map(send, range(CONNECTIONS))) * PARTITIONS * RECORDS
