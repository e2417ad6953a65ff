"""Starts the brokers of a part of the suite, runs its programs, and reports its checks."""
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

from processes import Side, until
from rest import Registry

PART = os.environ["PART"]


@contextmanager
def check(name: str) -> Iterator[None]:
    """An exception fails this check, and the part goes on."""
    start, result, reason = time.monotonic(), "PASS", ""
    try:
        yield
    except Exception as error:
        result, reason = "FAIL", f": {type(error).__name__}: {' '.join(str(error).split())[:1000]}"
    print(f"{result} {time.monotonic() - start:.2f} {PART}: {name}{reason}", flush=True)


@contextmanager
def brokers(name: str) -> Iterator[tuple[Side, list[Registry]]]:
    """An empty Ottla, and the registry of each of its brokers."""
    side = Side(name, "Ottla", "group.initial.rebalance.delay.ms=0", http=True)
    registries = [Registry(f"http://127.0.0.1:{int(it.split(':')[1]) + 1}/registry") for it in side.addresses]
    until("the registry", lambda: all(it.is_up() for it in registries))
    yield side, registries
    with check(f"{name} stops in order, without damage"):
        side.stop_and_check()


def output(*command: str, directory: str = ".", stdin: str = "") -> str:
    """The command must succeed."""
    done = subprocess.run(command, cwd=directory, input=stdin, capture_output=True, encoding="utf-8", timeout=900)
    assert done.returncode == 0, f"{done.stdout[-500:]} {done.stderr[-500:]}"
    return done.stdout
