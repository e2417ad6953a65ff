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
    """Passes frames on. In responses, it replaces the address of each broker with one of its own."""

    def __init__(self, brokers: str) -> None:
        # Both are indexed by the broker's port.
        self.listeners = {int(broker.split(":")[1]): socket.create_server((HOST, 0)) for broker in brokers.split(",")}
        self.ports = {broker_port: listener.getsockname()[1] for broker_port, listener in self.listeners.items()}
        self.address = f"{HOST}:{next(iter(self.ports.values()))}"
        self.connections: list[Connection] = []
        for broker_port in self.listeners:
            threading.Thread(target=self.accept, args=(broker_port,), daemon=True).start()

    def close(self) -> None:
        for listener in self.listeners.values():
            with listener, suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)

    def accept(self, broker_port: int) -> None:
        with suppress(OSError):
            while True:
                client, broker = self.listeners[broker_port].accept()[0], socket.create_connection((HOST, broker_port))
                connection = Connection()
                self.connections.append(connection)
                for direction in (("client", client, broker), ("broker", broker, client)):
                    threading.Thread(target=self.forward, args=(connection, *direction), daemon=True).start()

    def forward(self, connection: Connection, side: str, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            for frame in frames(source):
                if side == "client":
                    connection.requests.append(struct.unpack_from(">hh", frame, 4))
                for broker_port, port in self.ports.items():
                    frame = frame.replace(encoded(broker_port), encoded(port))
                target.sendall(frame)
        connection.ended_by = connection.ended_by or side
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


def frames(source: socket.socket) -> Iterator[bytes]:
    with source.makefile("rb") as stream:
        while size := stream.read(4):
            yield size + stream.read(int.from_bytes(size, "big"))


def encoded(port: int) -> bytes:
    return HOST.encode() + struct.pack(">i", port)
