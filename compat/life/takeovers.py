"""Kills, freezes and cuts off the owners of a bucket, their successors and the store, while clients write and read."""
from __future__ import annotations

import os
import random
import signal
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack

import changes
from account import await_clients, judge_clients, start_clients
from launcher import Process, free_address, until
from link import Link
from server import HTTP, LOGS, WORK, Server, ottla

FAULTS = ["killed", "frozen", "cut off"]
# The lengths of the two lists have no common factor, so 21 takeovers in a row have all combinations.
FURTHER_FAULTS = [("nothing else", "touched"), *((victim, fault) for fault in FAULTS for victim in ("successor", "store"))]
STORE_FAULT_SECONDS = 5
# How long a replaced broker gets to acknowledge the requests that it still has.
RETURN_SECONDS = 3
# The broker of a pair checks permissions, so that it accepts changes of them.
SETTINGS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}


class Pair:
    """An owner and a waiting machine, with their own MinIO and clients. Three links are their load balancer."""

    def __init__(self, stack: ExitStack, name: str) -> None:
        self.stack, self.name, self.store_address = stack, name, free_address()
        # Each broker reaches the store over its own link, and then over the store's.
        self.broker_links: dict[Server, Link] = {}
        self.bucket = WORK / f"{name}-store" / "ottla"
        self.bucket.mkdir(parents=True)
        variables = {"ROOT_USER": os.environ["AWS_ACCESS_KEY_ID"], "ROOT_PASSWORD": os.environ["AWS_SECRET_ACCESS_KEY"], "UPDATE": "off",
                     "BROWSER": "off", "CALLHOME_ENABLE": "off", "CI_CD": "on"}
        command = [os.environ["OTTLA_MINIO"], "server", "--quiet", "--address", self.store_address, str(self.bucket.parent)]
        variables = {"HOME": str(WORK)} | {f"MINIO_{name}": value for name, value in variables.items()}
        self.store = stack.enter_context(Process(LOGS / f"{name}-store.log", command, variables))
        until("MinIO", lambda: HTTP.open(f"http://{self.store_address}/minio/health/cluster", timeout=5).read() == b"", ignoring=(OSError,))
        self.store_link = Link(self.store_address)
        self.kafka, self.mqtt, self.http = (Link(free_address()) for _ in range(3))
        self.serve_from(self.start_broker())
        ottla(self.kafka.address, "topic", "create", changes.TOPIC, "--partitions", "1")
        self.clients = start_clients(stack, self.kafka.address, self.mqtt.address, f"{name}-")
        self.changes = changes.Changes(self.kafka.address, self.http.address)

    def start_broker(self) -> Server:
        link, settings = Link(self.store_link.address), SETTINGS | {"advertise": f"PLAINTEXT://{self.kafka.address}"}
        broker = Server(f"{self.name}-broker-{len(self.broker_links)}", free_address(), free_address(), settings,
                        {"AWS_ENDPOINT_URL": f"http://{link.address}"})
        self.stack.enter_context(broker.process)
        self.broker_links[broker] = link
        broker.process.wait_for_listener(broker.http)
        return broker

    def serve_from(self, broker: Server) -> None:
        until(f"{broker.process.name} to serve", broker.is_ready, ignoring=(OSError,))
        self.owner, self.kafka.server, self.mqtt.server, self.http.server = broker, broker.address, broker.mqtt_address, broker.http

    def newest_claim(self) -> str:
        # The names sort from the newest to the oldest.
        return min(os.listdir(self.bucket / "backup" / "claims"))

    def take_over(self, number: int) -> None:
        fault, (victim, further_fault) = FAULTS[number % len(FAULTS)], FURTHER_FAULTS[number % len(FURTHER_FAULTS)]
        moments, successor, replaced = random.Random(number), self.start_broker(), [self.owner]
        await_clients(self.clients)
        time.sleep(moments.uniform(0, 3))
        claim = self.newest_claim()
        if victim == "store":
            end_store_fault = hit(further_fault, self.store, self.store_link)
            time.sleep(moments.uniform(0, 1))
        began, ends = time.monotonic(), [hit(fault, self.owner.process, self.broker_links[self.owner])]
        if victim == "store":
            time.sleep(STORE_FAULT_SECONDS)
            end_store_fault()
            if further_fault == "killed":
                self.store.start()
        if victim == "successor":
            until(f"the claim of {successor.process.name}", lambda: self.newest_claim() != claim, pause_seconds=0.02)
            time.sleep(moments.uniform(0, 0.5))
            ends.append(hit(further_fault, successor.process, self.broker_links[successor]))
            replaced.append(successor)
            successor = self.start_broker()
        self.serve_from(successor)
        print(f"{self.name}, takeover {number + 1}: owner {fault}, {victim} {further_fault}; served after {time.monotonic() - began:.1f} s")
        for end in ends:
            end()
        time.sleep(RETURN_SECONDS)
        for broker in replaced:
            broker.die()
            assert "panicked at" not in broker.process.log.read_text(errors="replace"), f"{broker.process.name} has a panic"

    def judge(self) -> bool:
        await_clients(self.clients)
        results = [judge_clients(self.clients, self.kafka.address, f"{self.name} "), self.changes.judge(f"{self.name} ")]
        self.owner.process.output()
        return all(results)


def hit(fault: str, process: Process, link: Link) -> Callable[[], object]:
    """Returns the function that ends the fault."""
    if fault == "killed":
        process.end(signal.SIGKILL)
        return lambda: None
    if fault == "frozen":
        process.child.send_signal(signal.SIGSTOP)
        return lambda: process.child.send_signal(signal.SIGCONT)
    link.cut()
    return link.mend


def run(takeovers: int, pairs: int) -> bool:
    results = [False] * pairs

    def run_pair(index: int) -> None:
        with ExitStack() as own:
            stack.callback(own.close)
            pair = Pair(own, f"pair-{index}")
            for number in range(index, takeovers, pairs):
                pair.take_over(number)
            results[index] = pair.judge()

    # These threads do not delay the end after a signal, so this stack also ends their processes.
    with ExitStack() as stack:
        threads = [threading.Thread(target=run_pair, args=(it,), name=f"pair-{it}", daemon=True) for it in range(pairs)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    is_right = all(results)
    print(f"{'PASS' if is_right else 'FAIL'} {takeovers} takeovers")
    return is_right
