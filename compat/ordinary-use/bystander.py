"""bystander.py AUTHORITY TOPIC ADDRESS…: asks each broker for the topic's metadata, until standard input closes.

It prints `ready` at the start, and at the end the seconds of the slowest answer. A request that is still pending counts too.
It is a process of its own, so that the test's other work cannot delay it.
"""
from __future__ import annotations

import socket
import sys
import threading
import time

import wire
from processes import exit_if_a_thread_fails

PAUSE_SECONDS = 0.1


class Bystander:
    def __init__(self, connection: socket.socket, topic: str) -> None:
        self.slowest = 0.0
        self.pending_since: float | None = None
        threading.Thread(target=self.ask, args=(connection, wire.metadata_request(topic)), daemon=True).start()

    def ask(self, connection: socket.socket, request: bytes) -> None:
        while True:
            self.pending_since = start = time.monotonic()
            connection.sendall(request)
            wire.response(connection)
            self.slowest = max(self.slowest, time.monotonic() - start)
            self.pending_since = None
            time.sleep(PAUSE_SECONDS)

    def longest_wait(self) -> float:
        since = self.pending_since
        return max(self.slowest, 0 if since is None else time.monotonic() - since)


def main(authority: str, topic: str, *addresses: str) -> None:
    exit_if_a_thread_fails()
    bystanders = [Bystander(wire.connect(it, authority), topic) for it in addresses]
    print("ready", flush=True)
    sys.stdin.read()
    print(max(it.longest_wait() for it in bystanders))


if __name__ == "__main__":
    main(*sys.argv[1:])
