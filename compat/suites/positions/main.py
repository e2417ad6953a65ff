"""Runs each case of cases.py with each client, side by side: `main.py ADDRESS`. `main.py --libraries` lists the libraries that ONLY selects.

The working directory has a file with the command of each available library.
"""
import os
import sys
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from cases import CASES, Case
from checks import wanted
from trial import Broker, Client, Trial

CLIENTS = [Client("KafkaJS"), Client("sarama"), Client("librdkafka"), Client("librdkafka", "consumer"), Client("Java"), Client("Java", "consumer")]
AT_ONCE = int(os.environ.get("POSITIONS_AT_ONCE", 14))


class Check(NamedTuple):
    case: Case
    client: Client

    @property
    def name(self) -> str:
        return f"positions: {self.client}: {self.case.name}"

    @property
    def has_default_id(self) -> bool:
        """Java's default client id contains the group. librdkafka has one for both protocols, and the classic one gets it."""
        return self.client.library == "Java" or (self.case.with_default_id and self.client.protocol == "classic")

    @property
    def lane(self) -> str:
        """The checks of a lane run one after another, because a broker cannot tell groups with the same client id and address apart."""
        return self.client.library if self.has_default_id and self.client.library != "Java" else self.name


def run_lane(broker: Broker, checks: list[Check]) -> None:
    for check in checks:
        start, result, reason = time.monotonic(), "PASS", ""
        try:
            with Trial(broker, check.client, check.case.run.__name__, check.has_default_id) as trial:
                check.case.run(trial)
        except Exception as error:
            result, reason = "FAIL", ": " + " ".join((str(error) or repr(error)).split())[:400]
        sys.stdout.write(f"{result} {time.monotonic() - start:.2f} {check.name}{reason}\n")
        sys.stdout.flush()


def main(argument: str) -> None:
    checks = [Check(case, client) for case in CASES for client in CLIENTS if not case.libraries or client.library in case.libraries]
    checks = [it for it in checks if wanted(it.name)]
    if argument == "--libraries":
        print(*{it.client.library for it in checks})
        return
    lanes = defaultdict(list)
    for check in checks:
        if Path(check.client.library).exists():
            lanes[check.lane].append(check)
    broker = Broker(argument)
    with ThreadPoolExecutor(AT_ONCE) as pool:
        list(pool.map(lambda lane: run_lane(broker, lane), sorted(lanes.values(), key=len, reverse=True)))


if __name__ == "__main__":
    main(sys.argv[1])
