"""Takes a server and its clients through the first boot, a death, a replacement, and the move into a cluster. `run` starts it."""
from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack

import ballast
import takeovers
from account import await_clients, judge_clients, start_clients
from launcher import free_address
from ledger import PARTITIONS
from server import CLUSTER, Server, ottla, start_cluster

REPLACEMENT_SECONDS, MOVE_SECONDS = 60, 20
# By default, sarama gives a record up after a third of a second.
MAY_FAIL = {"sarama"}
# A member that the cluster has lost sight of would leave its group after 45 s.
WATCH_SECONDS = 60


class Life:
    def __init__(self, stack: ExitStack, megabytes: int) -> None:
        self.address, self.mqtt_address, self.megabytes = free_address(), free_address(), megabytes
        self.first = Server("first", self.address, self.mqtt_address)
        self.first.process.wait_for_listener(self.address)
        ottla(self.address, "topic", "create", *ballast.TOPICS, "--partitions", str(PARTITIONS))
        self.fill()
        self.second = Server("second", self.address, self.mqtt_address)
        self.clients = start_clients(stack, self.address, self.mqtt_address)

    def fill(self) -> None:
        plain, tiered = ballast.TOPICS
        ottla(self.address, "config", "set", "--topic", tiered, "remote.storage.enable=true", "local.retention.ms=1000")
        # The tiered half leaves the disk before the other one arrives.
        for topic in tiered, plain:
            ballast.write(self.address, topic, self.megabytes)
            self.first.await_backup()
        say(f"the first broker has {self.megabytes} MB")

    def replace(self) -> bool:
        self.first.process.output()
        died_at = time.monotonic()
        self.first.die()
        self.second.process.wait_for_listener(self.address)
        ottla(self.address, "produce", "probe", str(self.second.config))
        seconds = time.monotonic() - died_at
        print(f"{'PASS' if seconds <= REPLACEMENT_SECONDS else 'FAIL'} the replacement takes a record {seconds:.1f} s after the death")
        await_clients(self.clients)
        self.show_pauses("death", died_at)
        return seconds <= REPLACEMENT_SECONDS

    def move(self) -> bool:
        failed_before = self.count_failures()
        began = time.monotonic()
        printed = self.second.run_import("dry-run", 0, "--dry-run")
        self.second.run_import("first-import", 4)
        say(f"the dry run and the import beside the broker took {time.monotonic() - began:.1f} s")
        stopping_at = time.monotonic()
        self.second.process.stop_in_order()
        stopped_at = time.monotonic()
        self.second.run_import("last-import", 0)
        say(f"the stop took {stopped_at - stopping_at:.1f} s, and the last import {time.monotonic() - stopped_at:.1f} s")
        self.brokers = start_cluster(printed)
        time.sleep(WATCH_SECONDS)
        is_right = self.show_pauses("move", began) <= MOVE_SECONDS
        print(f"{'PASS' if is_right else 'FAIL'} no client may wait longer than {MOVE_SECONDS} s in the move")
        failures = self.count_failures() - failed_before
        print(f"{'FAIL' if failures else 'PASS'} no record may fail in the move", *(f"{name}: {count}" for name, count in failures.items()), sep=", ")
        self.second.delete_data_and_backup()
        return is_right and not failures

    def count_failures(self) -> Counter[str]:
        return Counter({it.name: len(it.values["failed"]) for it in self.clients if it.name not in MAY_FAIL})

    def show_pauses(self, event: str, began: float) -> float:
        """Prints each client's longest pauses since `began`, and returns the longest of all."""
        ended, longest = time.monotonic(), 0.0
        print(f"| {event}: longest pause in seconds | producers | consumer |\n|---|---|---|")
        for client in self.clients:
            writes, reads = (it.longest_pause(began, ended).seconds for it in (client.writes, client.reads))
            print(f"| {client.name} | {writes:.1f} | {reads:.1f} |")
            longest = max(longest, writes, reads)
        return longest

    def count_records(self) -> bool:
        results = [judge_clients(self.clients, self.address)]
        results += [ballast.judge(self.address, topic, self.megabytes) for topic in ballast.TOPICS]
        for broker in self.brokers:
            broker.output()
        return all(results) and subprocess.run([os.environ["OTTLA"], "cluster", "check", *CLUSTER]).returncode == 0


def say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S', time.gmtime())} UTC: {text}")


def main() -> bool:
    parser = argparse.ArgumentParser(prog="compat/life/run")
    parser.add_argument("--ballast", type=int, default=200, metavar="MEGABYTES", help="half of it is in a tiered topic; at least 20")
    parser.add_argument("--takeovers", type=int, metavar="COUNT", help="make so many takeovers with faults, instead of one life")
    parser.add_argument("--pairs", type=int, default=1, metavar="COUNT", help="the independent pairs of brokers that share the takeovers")
    options = parser.parse_args()
    if options.takeovers:
        return takeovers.run(options.takeovers, min(options.pairs, options.takeovers))
    with ExitStack() as stack:
        life = Life(stack, options.ballast)
        return all([life.replace(), life.move(), life.count_records()])


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    sys.exit(0 if main() else 1)
