"""Takes a server and its clients through the first boot, a death, a replacement, and the move into a cluster. `run` starts it."""
from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, suppress

import ballast
from account import LOST_SECONDS, Account
from launcher import free_address, until
from ledger import PARTITIONS, Client
from server import CLUSTER, LOGS, WORK, Server, start_cluster

REPLACEMENT_SECONDS, MOVE_SECONDS = 60, 20
# A client that has seen no fault makes progress within this time.
STEADY_SECONDS = 5
# A member that the cluster has lost sight of would leave its group after 45 s.
WATCH_SECONDS = 60


class Life:
    def __init__(self, stack: ExitStack, megabytes: int) -> None:
        self.address, self.mqtt_address, self.megabytes = free_address(), free_address(), megabytes
        commands = {it.stem: it.read_text().splitlines() for it in sorted(WORK.glob("*.command"))}
        self.first = Server("first", self.address, self.mqtt_address)
        self.first.process.wait_for_listener(self.address)
        self.ottla("topic", "create", "probe", *ballast.TOPICS, *commands.keys() - {"mqtt"}, "--partitions", str(PARTITIONS))
        self.ottla("config", "set", "--group", "java-share", "share.auto.offset.reset=earliest")
        self.fill()
        self.second = Server("second", self.address, self.mqtt_address)
        os.environ["OPEN_SECONDS"] = "2"
        self.clients = [Client(name, command, self.mqtt_address if name == "mqtt" else self.address, LOGS / f"{name}.log")
                        for name, command in commands.items()]
        for client in self.clients:
            stack.callback(client.process.kill)
        self.await_clients()

    def ottla(self, *arguments: str) -> str:
        done = subprocess.run([os.environ["OTTLA"], *arguments, "-b", self.address], capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def fill(self) -> None:
        plain, tiered = ballast.TOPICS
        self.ottla("config", "set", "--topic", tiered, "remote.storage.enable=true", "local.retention.ms=1000")
        # The tiered half leaves the disk before the other one arrives.
        for topic in tiered, plain:
            ballast.write(self.address, topic, self.megabytes)
            self.first.await_backup()
        say(f"the first broker has {self.megabytes} MB")

    def stalled(self, since: float) -> list[str]:
        moment = max(since, time.monotonic() - STEADY_SECONDS)
        return [it.name for it in self.clients if not (it.writes.has_moved_since(moment) and it.reads.has_moved_since(moment))]

    def await_clients(self) -> None:
        began = time.monotonic()
        with suppress(AssertionError):
            until("the clients", lambda: not self.stalled(began))
            return
        raise AssertionError(f"these clients make no progress: {self.stalled(began)}")

    def replace(self) -> bool:
        # Some records must be too old to be lost.
        time.sleep(LOST_SECONDS)
        self.first.process.output()
        self.died_at = time.monotonic()
        self.first.die()
        self.second.process.wait_for_listener(self.address)
        self.ottla("produce", "probe", str(self.second.config))
        self.replaced_at = time.monotonic()
        seconds = self.replaced_at - self.died_at
        print(f"{'PASS' if seconds <= REPLACEMENT_SECONDS else 'FAIL'} the replacement takes a record {seconds:.1f} s after the death")
        self.await_clients()
        self.show_pauses("death", self.died_at)
        return seconds <= REPLACEMENT_SECONDS

    def move(self) -> bool:
        self.accounts = [Account(it, self.died_at, self.replaced_at, set(it.values["failed"])) for it in self.clients]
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
        self.second.delete_data_and_backup()
        return is_right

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
        written, moment = [set(it.values["written"]) for it in self.clients], time.monotonic()
        with suppress(AssertionError):
            until("the consumers", lambda: not self.stalled(moment + STEADY_SECONDS), 60)
        results = [it.judge(acknowledged, self.stored(it.client.name)) for it, acknowledged in zip(self.accounts, written)]
        results += [ballast.judge(self.address, topic, self.megabytes) for topic in ballast.TOPICS]
        for broker in self.brokers:
            broker.output()
        return all(results) and subprocess.run([os.environ["OTTLA"], "cluster", "check", *CLUSTER]).returncode == 0

    def stored(self, topic: str) -> list[str]:
        return self.ottla("consume", topic, "--until", "end", "--read-committed").split()


def say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S', time.gmtime())} UTC: {text}")


def main() -> bool:
    parser = argparse.ArgumentParser(prog="compat/life/run")
    parser.add_argument("--ballast", type=int, default=200, metavar="MEGABYTES", help="half of it is in a tiered topic; at least 20")
    with ExitStack() as stack:
        life = Life(stack, parser.parse_args().ballast)
        return all([life.replace(), life.move(), life.count_records()])


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    sys.exit(0 if main() else 1)
