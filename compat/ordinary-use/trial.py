"""Runs one case, and judges it."""
from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import load
import wire
from brokers import Brokers
from cases import Case
from processes import Child, Children, Failure

HERE = Path(__file__).resolve().parent
METADATA_SECONDS_MAX = 1
OVER_BUDGET_MIB_MAX = 32
PEERS_TOPIC = "peers"
# Clients usually have machines of their own. Here, their hundreds of threads must leave CPU time for the brokers and the bystander.
LOW_PRIORITY = ["nice", "-n", "5"]


@dataclass
class Outcome:
    failures: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    metadata_seconds: float | None = None
    over_budget_mib: float | None = None

    @contextmanager
    def noting_failure(self) -> Iterator[None]:
        try:
            yield
        except (Failure, OSError) as failure:
            if str(failure) not in self.failures:
                self.failures.append(str(failure))


def run(case: Case, count: int, driver: list[str], work: Path, children: Children) -> Outcome:
    outcome = Outcome()
    with children, outcome.noting_failure():
        brokers = Brokers(case, work, children)
        with outcome.noting_failure():
            brokers.create_topic(load.TOPIC, case.partitions)
            bystander = start_script(children, "bystander", brokers.authority, load.TOPIC, *brokers.addresses)
            with outcome.noting_failure(), peers(case, brokers, children):
                transfer(case, count, driver, work, brokers, children)
            outcome.metadata_seconds = slowest_answer(bystander)
        peak_mib = brokers.peak_mib()
        outcome.over_budget_mib = None if peak_mib is None else peak_mib - case.budget_mib
        # The test runs Postgres without fsync on purpose.
        outcome.warnings = [it for it in brokers.log_lines("WARN|ERROR|panicked at") if "fsync = off" not in it]
        outcome.failures += brokers.log_lines("panicked at")[:1]
        for broker in brokers.processes:
            broker.check()
    if (outcome.metadata_seconds or 0) > METADATA_SECONDS_MAX:
        outcome.failures.append(f"Metadata took more than {METADATA_SECONDS_MAX} s")
    if (outcome.over_budget_mib or 0) > OVER_BUDGET_MIB_MAX:
        outcome.failures.append(f"memory exceeded the budget by more than {OVER_BUDGET_MIB_MAX} MiB")
    return outcome


def transfer(case: Case, count: int, driver: list[str], work: Path, brokers: Brokers, children: Children) -> None:
    variables = load.driver_variables(case, count, brokers.addresses[0], brokers.authority, work / "pool")

    def produce() -> None:
        producers = children.start("producers", LOW_PRIORITY + driver, variables | {"ACTION": "produce"})
        children.wait_for("acknowledgements", producers.has_finished)

    if case.behind:
        produce()
    readers = children.start("readers", LOW_PRIORITY + driver, variables | {"ACTION": "consume"})
    if not case.behind:
        children.wait_for("the readers to start", readers.is_ready)
        produce()
    with readers.output.open("rb") as output:
        arrivals = load.Arrivals(case, count, output)
        try:
            children.wait_for("records", arrivals.are_complete)
        except Failure as failure:
            raise Failure(f"{failure} ({arrivals.arrived} of {arrivals.expected} arrived)") from None
    # The readers may not have reached a duplicate at the end of a partition.
    if case.client in load.IDEMPOTENT and (stored := wire.stored_records(brokers.addresses[0], brokers.authority, load.TOPIC)) != count:
        raise Failure(f"the topic has {stored} records instead of {count}")


@contextmanager
def peers(case: Case, brokers: Brokers, children: Children) -> Iterator[None]:
    if case.peers == "none":
        yield
        return
    brokers.create_topic(PEERS_TOPIC, len(brokers.addresses))
    child = start_script(children, "peers", case.peers, brokers.authority, PEERS_TOPIC, brokers.addresses[0])
    yield
    child.close_input()
    children.wait_for("the peers to finish", child.has_finished)


def start_script(children: Children, name: str, *arguments: str) -> Child:
    child = children.start(name, [sys.executable, str(HERE / f"{name}.py"), *arguments])
    children.wait_for(f"the {name} to start", child.is_ready)
    return child


def slowest_answer(bystander: Child) -> float:
    bystander.close_input()
    bystander.process.wait()
    bystander.check()
    return float(bystander.output.read_text().split()[-1])
