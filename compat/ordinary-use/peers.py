"""peers.py slow|suspended AUTHORITY TOPIC ADDRESS: connections that disturb the leader of each partition of the topic.

It prints `ready` when they are at work, and runs until standard input closes. Slow peers then finish their requests at full speed.
It ends with code 1 if the broker closes the connection of a slow peer, or refuses its record.
"""
from __future__ import annotations

import socket
import sys
import threading
import time
from contextlib import suppress

import wire
from cases import LARGE
from processes import exit_if_a_thread_fails

# For each partition.
UPLOADERS, DOWNLOADERS = 8, 4
# A response must be larger than the buffers of both sockets. Linux gives the sender at most 4 MiB by default.
STORED_RECORDS, RECEIVE_BUFFER = 10, 64 << 10
# A slow peer moves 320 KiB a second.
PIECE, PAUSE_SECONDS = 16 << 10, 0.05
HEAD_START_SECONDS = 1

ending = threading.Event()


def main(kind: str, authority: str, topic: str, address: str) -> None:
    exit_if_a_thread_fails()
    batch = wire.batch_of(bytes(LARGE))
    upload, download = (upload_slowly, download_slowly) if kind == "slow" else (send_and_stop, send_and_stop)
    threads = []
    for partition, leader in wire.leaders(address, authority, topic).items():
        produce, fetch = wire.produce_request(topic, partition, batch), wire.fetch_request(topic, partition)
        with wire.connect(leader, authority) as connection:
            connection.sendall(produce * STORED_RECORDS)
            for _ in range(STORED_RECORDS):
                wire.check_produced(connection)
        if kind == "suspended":
            produce = produce[:-PIECE]
        for action, request in [(upload, produce)] * UPLOADERS + [(download, fetch)] * DOWNLOADERS:
            threads.append(threading.Thread(target=action, args=(wire.connect(leader, authority, None, RECEIVE_BUFFER), request), daemon=True))
    for thread in threads:
        thread.start()
    time.sleep(HEAD_START_SECONDS)
    print("ready", flush=True)
    sys.stdin.read()
    ending.set()
    if kind == "slow":
        for thread in threads:
            thread.join()


def upload_slowly(connection: socket.socket, request: bytes) -> None:
    while not ending.is_set():
        for start in range(0, len(request), PIECE):
            connection.sendall(request[start:start + PIECE])
            ending.wait(PAUSE_SECONDS)
        wire.check_produced(connection)


def download_slowly(connection: socket.socket, request: bytes) -> None:
    while not ending.is_set():
        connection.sendall(request)
        for left in range(wire.response_size(connection), 0, -PIECE):
            wire.receive(connection, min(left, PIECE))
            ending.wait(PAUSE_SECONDS)


def send_and_stop(connection: socket.socket, request: bytes) -> None:
    # The broker may close this connection.
    with suppress(OSError):
        connection.sendall(request)
    ending.wait()


if __name__ == "__main__":
    main(*sys.argv[1:])
