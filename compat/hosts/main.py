"""Takes three machines and their clients through the faults in the arguments, or through all. `run` starts it."""
from __future__ import annotations

import os
import secrets
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path

from launcher import until
from ledger import PARTITIONS, Client, Pause, Probe
from machines import NAMES, Machine
from network import Network

WORK, LOGS = Path(os.environ["WORK"]), Path(os.environ["LOGS"])
# Clients must resume this soon after the cluster, or after their own request time-out, which is longer only in librdkafka.
RESUME_SECONDS, LIBRDKAFKA_SECONDS = 45, 60
# sarama's consumer keeps trying a vanished coordinator, for 30 s each time. docs/use/clients.md has the cure.
SARAMA_CONSUMER_SECONDS = 135
# A client that has seen no fault makes progress within this time.
STEADY_SECONDS = 4


class Site:
    """The machines, and the clients on a host of their own."""

    def __init__(self, stack: ExitStack) -> None:
        self.network = stack.enter_context(Network())
        self.application = self.network.add("application", 100)
        self.application.enter()
        self.machines = [Machine(self.network, name, LOGS) for name in NAMES]
        self.hosts = [it.host for it in self.machines]
        self.bootstrap = ",".join(f"{it.full_name}:9092" for it in self.hosts)
        (WORK / "secret").write_text(secrets.token_hex(32))
        for machine in self.machines:
            machine.configure(WORK / "secret", self.machines)
            stack.callback(machine.power_off)
            machine.start("etcd", "patroni")
        self.primary()
        for machine in self.machines:
            machine.start("ottla")
        self.start_clients({it.stem: it.read_text().splitlines() for it in sorted(WORK.glob("*.command"))})

    def start_clients(self, commands: dict[str, list[str]]) -> None:
        self.await_health()
        self.ottla("topic", "create", Probe.TOPIC, *commands, "--partitions", str(PARTITIONS))
        self.probe = Probe(self.hosts)
        self.clients = [Client(name, self.application.command(*command), self.bootstrap, LOGS / f"{name}.log") for name, command in commands.items()]
        until("the clients", self.is_steady, 120)

    def ottla(self, *arguments: str) -> str:
        done = self.application.run(os.environ["OTTLA"], *arguments, "-b", self.bootstrap)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def primary(self) -> Machine:
        return until("a primary with two standbys", lambda: next((it for it in self.machines if it.standbys() == 2), None), 240, pause_seconds=1)

    def standby(self) -> Machine:
        return self.machines[self.machines.index(self.primary()) - 1]

    def await_health(self) -> None:
        self.primary()
        until("the brokers", lambda: all(it.is_ready() for it in self.machines), 120, pause_seconds=1)

    def is_steady(self, since: float = 0) -> bool:
        moment = max(since, time.monotonic() - STEADY_SECONDS)
        return all(it.has_moved_since(moment) for it in [self.probe.writes, *(it for each in self.clients for it in (each.writes, each.reads))])

    def watch(self, name: str, began: float) -> bool:
        """Waits until all clients work again, or should. Prints a row with their longest pauses since `began`."""
        until("the cluster", lambda: self.probe.writes.has_moved_since(time.monotonic() - STEADY_SECONDS), 120)
        with suppress(AssertionError):
            until("the clients", self.is_steady, SARAMA_CONSUMER_SECONDS)
        ended = time.monotonic()
        cluster = self.probe.writes.longest_pause(began, ended)
        cells, is_right = [show(cluster)], True
        for client in self.clients:
            allowed = LIBRDKAFKA_SECONDS if client.name.startswith("librdkafka") else RESUME_SECONDS
            limits = [allowed, SARAMA_CONSUMER_SECONDS if client.name == "sarama" else allowed]
            pauses = [it.longest_pause(began, ended) for it in (client.writes, client.reads)]
            excesses = [pause.seconds > cluster.seconds + limit for pause, limit in zip(pauses, limits)]
            is_right &= not any(excesses)
            cells.append(" / ".join(show(pause) + " (too long)" * excess for pause, excess in zip(pauses, excesses)))
        print(f"| {name} | {' | '.join(cells)} |", flush=True)
        return is_right


def show(pause: Pause) -> str:
    return f"{'' if pause.is_over or pause.seconds < STEADY_SECONDS else 'over '}{pause.seconds:.0f}"


@contextmanager
def isolated(site: Site) -> Iterator[None]:
    machine = site.primary()
    site.network.cut(machine.host, site.hosts)
    # After so long, Patroni 3.0 gives the lead back to the returning machine.
    time.sleep(100)
    yield
    site.network.heal()


@contextmanager
def vanished(site: Site, machine: Machine) -> Iterator[None]:
    site.network.cut(machine.host, site.network.hosts)
    machine.power_off()
    time.sleep(30)
    yield
    site.network.heal()
    machine.power_on()


@contextmanager
def broker_killed(site: Site) -> Iterator[None]:
    for machine in site.machines:
        machine.services["ottla"].process.kill()
        time.sleep(10)
    yield


@contextmanager
def broker_without_postgres(site: Site) -> Iterator[None]:
    host = site.standby().host
    host.shell("nft add table ip faults; nft 'add chain ip faults output { type filter hook output priority 0; }';"
               "nft add rule ip faults output meta skuid ottla tcp dport 5432 drop")
    time.sleep(20)
    yield
    host.shell("nft delete table ip faults")


@contextmanager
def without_dns(site: Site) -> Iterator[None]:
    site.network.cut(site.network.name_server, site.network.hosts)
    time.sleep(40)
    yield
    site.network.heal()


FAULTS: dict[str, tuple[str, Callable[[Site], AbstractContextManager[None]]]] = {
    "killed": ("a broker is killed", broker_killed),
    "postgres": ("a broker loses Postgres", broker_without_postgres),
    "standby": ("a standby's machine vanishes", lambda site: vanished(site, site.standby())),
    "primary": ("the primary's machine vanishes", lambda site: vanished(site, site.primary())),
    "isolated": ("the primary's machine loses the other two, but keeps its clients", isolated),
    "dns": ("DNS is down", without_dns),
}


def suffer(site: Site, name: str, fault: Callable[[Site], AbstractContextManager[None]]) -> bool:
    began = time.monotonic()
    print(f"{time.strftime('%H:%M:%S', time.gmtime())} UTC: {name}", file=sys.stderr)
    with fault(site):
        is_right = site.watch(name, began)
        began = time.monotonic()
    site.await_health()
    time.sleep(10)
    return site.watch("the fault ends", began) and is_right


def count_records(site: Site) -> bool:
    written, moment = [set(it.values["written"]) for it in site.clients], time.monotonic()
    with suppress(AssertionError):
        until("the consumers", lambda: site.is_steady(moment) and all(it <= each.values["read"] for it, each in zip(written, site.clients)), 60)
    stored = [site.ottla("consume", it.name, "--until", "end", "-X", "isolation.level=read_committed").split() for it in site.clients]
    return all([client.judge(acknowledged, found) for client, acknowledged, found in zip(site.clients, written, stored)])


def main() -> bool:
    faults = [FAULTS[it] for it in sys.argv[1:] or FAULTS]
    with ExitStack() as stack:
        site = Site(stack)
        print("| longest pause in seconds: producers / consumer | cluster |", " | ".join(it.name for it in site.clients), "|")
        print("|---" * (len(site.clients) + 2) + "|", flush=True)
        return all([*(suffer(site, *it) for it in faults), count_records(site)])


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    sys.exit(0 if main() else 1)
