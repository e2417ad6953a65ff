"""Keeps making small changes over HTTP and with Kafka's admin requests, and later looks for each acknowledged one."""
from __future__ import annotations

import itertools
import json
import re
import threading
import time
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from http.client import HTTPException

from server import HTTP, ottla

TOPIC = "http"


@dataclass
class Kind:
    """`make` changes something with the name that it gets. The output of the command `listing` then has that name, or lacks it."""

    make: Callable[[str], object]
    listing: str
    pause_seconds: float = 2
    is_removal: bool = False
    acknowledged: list[str] = field(default_factory=list)


class Changes:
    def __init__(self, address: str, http_address: str) -> None:
        self.address, self.http_address, self.is_over = address, http_address, False
        rule = {"operation": "READ", "resource_type": "TOPIC", "name": "unused"}
        self.kinds = {
            "http-record": Kind(lambda it: self.ask(f"api/v1/topics/{TOPIC}/records", {"records": [{"value": it}]}),
                                f"consume {TOPIC} --until end", pause_seconds=0.1),
            "http-topic": Kind(lambda it: self.ask("api/v1/topics", {"name": it, "partitions": 1}), "topic list"),
            "kafka-topic": Kind(lambda it: ottla(address, "topic", "create", it, "--partitions", "1"), "topic list"),
            "schema": Kind(lambda it: self.ask(f"registry/subjects/{it}/versions", {"schema": '"string"'}), "schema list"),
            "user": Kind(self.add_user, "user list"),
            "removed-user": Kind(self.add_and_remove_user, "user list", is_removal=True),
            "permission": Kind(lambda it: self.ask("api/v1/permissions", {"permissions": [rule | {"principal": f"User:{it}"}]}), "acl list"),
            "first-commit": Kind(lambda it: ottla(address, "group", "reset-offsets", it, "--topic", TOPIC, "--to", "earliest", "--yes"),
                                 "group list"),
        }
        for name, kind in self.kinds.items():
            # A mistake in a request shows here, because the threads ignore failures.
            kind.make(f"{name}-0")
            kind.acknowledged.append(f"{name}-0")
            threading.Thread(target=self.repeat, args=(name, kind), daemon=True).start()

    def ask(self, path: str, body: object = None, method: str = "POST") -> None:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://{self.http_address}/{path}", data, {"Content-Type": "application/json"}, method=method)
        HTTP.open(request, timeout=60).close()

    def add_user(self, name: str) -> None:
        self.ask("api/v1/users", {"name": name, "password": "a secret for tests"})

    def add_and_remove_user(self, name: str) -> None:
        self.add_user(name)
        self.ask(f"api/v1/users/{name}", method="DELETE")

    def repeat(self, name: str, kind: Kind) -> None:
        for number in itertools.takewhile(lambda _: not self.is_over, itertools.count(1)):
            with suppress(OSError, HTTPException, AssertionError):
                kind.make(f"{name}-{number}")
                kind.acknowledged.append(f"{name}-{number}")
            time.sleep(kind.pause_seconds)

    def judge(self, label: str) -> bool:
        """Ends the changes, and prints the counts."""
        self.is_over, is_right = True, True
        for name, kind in self.kinds.items():
            acknowledged = list(kind.acknowledged)
            listed = set(re.findall(r"[a-z-]+-\d+", ottla(self.address, *kind.listing.split())))
            lost = [it for it in acknowledged if (it in listed) == kind.is_removal]
            print(f"{'FAIL' if lost else 'PASS'} {label}{name}: {len(acknowledged)} acknowledged, {len(lost)} lost", *lost[:3])
            is_right &= not lost
        return is_right
