"""Starts and stops the brokers of a case, and checks their data directory."""
from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from launcher import free_address, ottla_command
from mounts import Unavailable
from processes import Children, Failure

# The smallest write-ahead log, so that checkpoints free it early.
WAL_MAX_BYTES = 16 << 20
BROKER_SECONDS_MAX = 60


class Broker:
    def __init__(self, name: str, data: Path, address: str, settings: tuple[str, ...], children: Children) -> None:
        self.address, self.children = address, children
        self.child = children.start(name, ottla_command(f"--data={data}", "--listen", address, settings=[f"wal.max={WAL_MAX_BYTES}", *settings]))
        self.wait_for("the broker to start", lambda: "listening on" in self.child.output.read_text() + self.child.log.read_text())

    def wait_for(self, what: str, happened: Callable[[], object]) -> None:
        """Raises `Failure` if the broker ends, or if the time is up."""
        self.children.wait_for(what, happened)

    def kill(self) -> None:
        self.child.kill()

    def stop(self) -> None:
        self.child.process.send_signal(signal.SIGTERM)
        self.wait_for("the broker to stop", self.child.has_finished)


class Launcher:
    """Runs the `ottla` commands of one case. `step` says where the case is, for the message of a failure."""

    def __init__(self, logs: Path, ports: range) -> None:
        self.logs, self.ports = logs, ports
        self.step, self.starts = "at the start", 0

    @contextmanager
    def broker(self, data: Path, *settings: str) -> Iterator[Broker]:
        """Kills the broker at the end of the `with` block, if it still runs."""
        self.starts += 1
        with Children(self.logs, BROKER_SECONDS_MAX) as children:
            yield Broker(f"broker-{self.starts}", data, self.free_address(), settings, children)

    def check_storage(self, data: Path) -> None:
        done = subprocess.run([os.environ["OTTLA"], "storage", "check", data], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        (self.logs / "storage-check.out").write_text(done.stdout)
        if done.returncode:
            first_line = done.stdout.partition("\n")[0].replace(f"{data}/", "")
            raise Failure(f"`ottla storage check` ended with code {done.returncode}: {first_line[:300]}")

    def first_wal_to_replay(self, data: Path) -> int:
        """The sequence of the oldest file of the write-ahead log that the checkpoint still needs."""
        checkpoint = max((data / "checkpoint").glob("*.checkpoint"))
        dump = subprocess.run([os.environ["OTTLA"], "storage", "dump", checkpoint], capture_output=True, text=True).stdout
        return max(map(int, re.findall(r"replay_from=(\d+)", dump)), default=0)

    def warnings(self) -> list[str]:
        return [f"{log.stem}: {line}" for log in sorted(self.logs.glob("*.log")) for line in log.read_text(errors="replace").splitlines()
                if re.search("WARN|ERROR|panicked at", line)]

    def free_address(self) -> str:
        with suppress(OSError):
            return free_address(self.ports)
        raise Unavailable("no port is free")
