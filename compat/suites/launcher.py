"""Starts brokers and other servers on 127.0.0.1, for the Python scripts of compat/ and bench/.

As a program, `launcher.py COUNT` prints so many free ports in a row.
"""
from __future__ import annotations

import atexit
import os
import random
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

PATIENCE_SECONDS = 180
# Below the ports of outgoing connections, so that a port stays free during a restart.
PORTS = range(10_000, 29_000)
_given_ports: set[int] = set()


def free_port(count: int = 1, among: range = PORTS) -> int:
    """The first of `count` free ports in a row. It prefers ports that no earlier call got, because their servers may not listen yet."""
    firsts = random.SystemRandom().sample(among, min(len(among), 1000))
    for row in sorted((range(it, it + count) for it in firsts), key=_given_ports.isdisjoint, reverse=True):
        with suppress(OSError):
            for port in row:
                socket.create_server(("127.0.0.1", port)).close()
            _given_ports.update(row)
            return row.start
    raise OSError("no port is free")


def free_address(among: range = PORTS) -> str:
    return f"127.0.0.1:{free_port(1, among)}"


def until(what: str, reached: Callable[[], Any], seconds: float = PATIENCE_SECONDS, *, pause_seconds: float = 0.2,
          ignoring: tuple[type[Exception], ...] = ()) -> Any:
    """The first result that is true. An ignored exception counts as false."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(*ignoring):
            if result := reached():
                return result
        time.sleep(pause_seconds)
    raise AssertionError(f"timed out waiting for {what}")


def ottla_command(*flags: str, settings: Iterable[str] = (), http: str = "off", program: Sequence[str] = ()) -> list[str]:
    """The command that runs a broker. Without `program`, the variable OTTLA names the binary."""
    return [*(program or [os.environ["OTTLA"]]), "serve", *flags, *(f"--set={it}" for it in (f"http.listen={http}", *settings))]


def status_mib(pid: int, field: str) -> float:
    """A size in the status of a process, such as VmHWM."""
    return int(Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0]) / 1024


class Process:
    """A process that appends to a log, and can start again. It is killed after a `with` block, or at the end of this program."""

    def __init__(self, log: Path, command: Sequence[str], variables: dict[str, str] | None = None) -> None:
        self.name, self.log, self.command, self.variables, self.starts = log.name, log, command, variables or {}, 0
        self.start()
        atexit.register(self.kill)

    def __enter__(self) -> Process:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        with self.log.open("a") as log:
            self.earlier_bytes = log.tell()
            self.child = subprocess.Popen(self.command, env=os.environ | self.variables, stdout=log, stderr=log)
        self.starts += 1

    def wait_for_listener(self, address: str, seconds: float = PATIENCE_SECONDS, pause_seconds: float = 0.02) -> None:
        host, port = address.split(":")

        def listens() -> bool:
            assert not self.ended(), f"the {self.name} did not start: {self.log.read_text(errors='replace')[-2000:]}"
            with socket.socket() as probe:
                return probe.connect_ex((host, int(port))) == 0

        until(f"the {self.name} to listen", listens, seconds, pause_seconds=pause_seconds)

    def wait_for_broker(self, pause_seconds: float = 0.2) -> None:
        """Waits until the latest start has printed the broker's address."""
        until(f"the {self.name} to start", lambda: self.output() and b"listening on" in self.log.read_bytes()[self.earlier_bytes:],
              pause_seconds=pause_seconds)

    def ended(self) -> bool:
        return self.child.poll() is not None

    def output(self) -> str:
        """All that it has printed. It must still be running."""
        text = self.log.read_text(errors="replace")
        assert not self.ended() and "panicked at" not in text, f"the {self.name} has failed: {text[-300:]}"
        return text

    def end(self, how: signal.Signals = signal.SIGTERM) -> int:
        """Returns the exit code. The process must not have failed before."""
        self.output()
        self.child.send_signal(how)
        return self.child.wait(PATIENCE_SECONDS)

    def stop_in_order(self) -> None:
        code, text = self.end(), self.log.read_text(errors="replace")
        assert code == 0 and "panicked at" not in text, f"the {self.name} did not stop in order (code {code}): {text[-300:]}"

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()


if __name__ == "__main__":
    wanted = int(sys.argv[1])
    first = free_port(wanted)
    print(*range(first, first + wanted))
