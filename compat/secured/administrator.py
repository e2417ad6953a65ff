"""Creates topics and ACLs as the super user. It encodes its requests itself, so that a broker starts without any client library."""
from __future__ import annotations

import socket
import struct

TOPIC, GROUP, TRANSACTIONAL_ID = 2, 3, 5
DENY, ALLOW = 2, 3
LITERAL, PREFIXED = 3, 4
ALL_OPERATIONS = 2
SASL_HANDSHAKE, CREATE_TOPICS, CREATE_ACLS, SASL_AUTHENTICATE = 17, 19, 30, 36
# The throttle time and the length of the array come before the first result of a response.
FIRST_RESULT = 8


class Administrator:
    """A connection of the user `admin` to a listener with SASL_PLAINTEXT."""

    def __init__(self, address: str, password: str) -> None:
        host, port = address.split(":")
        with socket.create_connection((host, int(port)), timeout=90) as connection:
            self.stream = connection.makefile("rwb")
        self.request(SASL_HANDSHAKE, 1, string("PLAIN"), error_at=0)
        self.request(SASL_AUTHENTICATE, 1, sized(f"\0admin\0{password}".encode()), error_at=0)

    def close(self) -> None:
        self.stream.close()

    def create_topic(self, name: str) -> None:
        """Creates a topic with one partition."""
        body = struct.pack(">i", 1) + string(name) + struct.pack(">ihiii?", 1, 1, 0, 0, 30_000, False)
        self.request(CREATE_TOPICS, 2, body, error_at=FIRST_RESULT + len(string(name)))

    def create_acl(self, permission: int, user: str, resource: int, prefix: str) -> None:
        """Allows or denies all operations on the names with a prefix, or on all names if the prefix is empty."""
        pattern = string(prefix or "*") + bytes([PREFIXED if prefix else LITERAL])
        entry = string(f"User:{user}") + string("*") + bytes([ALL_OPERATIONS, permission])
        self.request(CREATE_ACLS, 1, struct.pack(">ib", 1, resource) + pattern + entry, error_at=FIRST_RESULT)

    def request(self, key: int, version: int, body: bytes, error_at: int) -> None:
        self.stream.write(sized(struct.pack(">hhi", key, version, 0) + string("secured") + body))
        self.stream.flush()
        response = self.stream.read(int.from_bytes(self.stream.read(4), "big"))[4:]
        if response[error_at:error_at + 2] != b"\0\0":
            raise RuntimeError(f"the request with API key {key} failed: {response!r}")


def string(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data
