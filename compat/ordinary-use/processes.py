"""The child processes of a case, and waiting within its time limit."""
from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path


class Failure(Exception):
    """The reason why a case cannot go on."""


class Child:
    """A process that writes to NAME.out and NAME.log."""

    def __init__(self, name: str, command: list[str], variables: dict[str, str], logs: Path) -> None:
        self.name, self.output, self.log = name, logs / f"{name}.out", logs / f"{name}.log"
        with self.output.open("w") as output, self.log.open("w") as log:
            self.process = subprocess.Popen(command, env=os.environ | variables, stdin=subprocess.PIPE, stdout=output, stderr=log)

    def is_ready(self) -> bool:
        return "ready" in self.output.read_text().splitlines()

    def has_finished(self) -> bool:
        return self.process.poll() == 0

    def check(self) -> None:
        if code := self.process.poll():
            last_line = self.log.read_text(errors="replace").strip().rpartition("\n")[2]
            raise Failure(f"{self.name} ended with code {code}: {last_line[:300]}")

    def close_input(self) -> None:
        assert self.process.stdin
        self.process.stdin.close()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        self.close_input()


class Children(ExitStack):
    """Kills its processes at the end of the `with` block."""

    def __init__(self, logs: Path, limit_seconds: float) -> None:
        super().__init__()
        self.logs, self.limit_seconds = logs, limit_seconds
        self.deadline = time.monotonic() + limit_seconds
        self.started: list[Child] = []

    def start(self, name: str, command: list[str], variables: dict[str, str] | None = None) -> Child:
        child = Child(name, command, variables or {}, self.logs)
        self.callback(child.kill)
        self.started.append(child)
        return child

    def wait_for(self, what: str, happened: Callable[[], object]) -> None:
        """Raises `Failure` if any process fails, or if the time is up."""
        while not happened():
            for child in self.started:
                child.check()
            if time.monotonic() > self.deadline:
                raise Failure(f"still waiting for {what} after {self.limit_seconds:g} s")
            time.sleep(0.05)


def exit_if_a_thread_fails() -> None:
    """For a child: an exception in any thread ends the process with code 1."""
    def fail(failure: threading.ExceptHookArgs) -> None:
        sys.stderr.write(f"{failure.thread and failure.thread.name}: {failure.exc_value}\n")
        os._exit(1)

    threading.excepthook = fail
