"""A relay in front of a listener without TLS. It records requests, so that a check sees how a client really authenticated."""
from __future__ import annotations

import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field

HOST = "127.0.0.1"
PRODUCE, FETCH, SASL_HANDSHAKE = 0, 1, 17


@dataclass
class Connection:
    """The API key and the version of each request of a connection, and the side that ended it."""

    requests: list[tuple[int, int]] = field(default_factory=list)
    ended_by: str = ""

    def sessions_with(self, wanted: int) -> int:
        """The number of SASL sessions in which the client sent a request with this API key."""
        keys = [key for key, _ in self.requests if key in (wanted, SASL_HANDSHAKE)]
        return list(zip(keys, keys[1:])).count((SASL_HANDSHAKE, wanted))


class Relay:
    """Passes frames on. In responses, it replaces the broker's address with its own."""

    def __init__(self, broker: str) -> None:
        self.listener = socket.create_server((HOST, 0))
        self.port, self.broker_port = self.listener.getsockname()[1], int(broker.split(":")[1])
        self.address = f"{HOST}:{self.port}"
        self.connections: list[Connection] = []
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self) -> None:
        with self.listener, suppress(OSError):
            self.listener.shutdown(socket.SHUT_RDWR)

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                client, broker = self.listener.accept()[0], socket.create_connection((HOST, self.broker_port))
                self.connections.append(Connection())
                for direction in (("client", client, broker), ("broker", broker, client)):
                    threading.Thread(target=self.forward, args=(self.connections[-1], *direction), daemon=True).start()

    def forward(self, connection: Connection, side: str, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            for frame in frames(source):
                if side == "client":
                    connection.requests.append(struct.unpack_from(">hh", frame, 4))
                target.sendall(frame.replace(encoded(self.broker_port), encoded(self.port)))
        connection.ended_by = connection.ended_by or side
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


def frames(source: socket.socket) -> Iterator[bytes]:
    with source.makefile("rb") as stream:
        while size := stream.read(4):
            yield size + stream.read(int.from_bytes(size, "big"))


def encoded(port: int) -> bytes:
    return HOST.encode() + struct.pack(">i", port)
