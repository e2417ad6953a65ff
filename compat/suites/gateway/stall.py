"""stall.py HOST:PORT: 50 producers stop in the middle of a request, and 50 consumers of the topic `m` read no response."""
import signal
import socket
import struct
import sys
from contextlib import suppress


def frame(key: int, body: bytes) -> bytes:
    """A request of version 0 without a client id."""
    return struct.pack(">ihhih", 10 + len(body), key, 0, 1, -1) + body


host, port = sys.argv[1].split(":")
unfinished = frame(0, bytes(1_000_000))[:200_000]
fetches = 20 * frame(1, struct.pack(">iiiih1siiqi", -1, 100, 1, 1, 1, b"m", 1, 0, 0, 1 << 20))
clients = [socket.create_connection((host, int(port))) for _ in range(100)]
for client, data in zip(clients, 50 * [unfinished, fetches]):
    with suppress(OSError):
        client.send(data, socket.MSG_DONTWAIT)
signal.pause()
