"""Starts Postgres and brokers on loopback, for the scripts of this directory and of bench/costs."""

import argparse
import glob
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "compat/suites"))
from launcher import ottla_command, until

Child = subprocess.Popen[bytes]
POSTGRES = os.environ.get("POSTGRES_BIN") or max(glob.glob("/usr/lib/postgresql/*/bin"), default="/usr/bin")
POSTGRES_USER = "postgres" if os.getuid() == 0 else None


class Machine:
    """A temporary directory, and the processes that run in it. They end with the stack. The options are `ottla` and `verbose`."""

    def __init__(self, stack: ExitStack, options: argparse.Namespace) -> None:
        self.options = options
        self.directory = stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        os.chmod(self.directory, 0o777)
        self.children: dict[Child, int] = {}
        stack.callback(self.kill)

    def start(self, *command: str, user: str | None = None, stop: int = signal.SIGKILL) -> Child:
        output = None if self.options.verbose else subprocess.DEVNULL
        environment = {"HOME": self.directory, "PATH": os.environ["PATH"]}
        child = subprocess.Popen(command, cwd=self.directory, env=environment, user=user, stdout=output, stderr=output)
        self.children[child] = stop
        return child

    def start_postgres(self, address: str, *settings: str) -> Child:
        """Creates a server, and waits until it answers."""
        port = address.split(":")[1]
        assert self.start(f"{POSTGRES}/initdb", "-U", "ottla", "-A", "trust", "-N", "-D", port, user=POSTGRES_USER).wait() == 0, "initdb has failed"
        flags = ["-D", port, "-h", "127.0.0.1", "-p", port, "-k", "", *(f"--{it}" for it in settings)]
        server = self.start(f"{POSTGRES}/postgres", *flags, user=POSTGRES_USER, stop=signal.SIGQUIT)
        until("Postgres", lambda: sql(address, "SELECT 1"))
        return server

    def start_broker(self, binary: str, node: int, address: str, cluster: str, *flags: str) -> Child:
        command = ottla_command("--cluster", cluster, "--node-id", str(node), "--listen", address, *flags, program=[binary])
        return self.start(*command)

    def wait_for_broker(self, address: str) -> None:
        until("a broker", lambda: succeeds(self.options.ottla, "topic", "list", "-b", address))

    def kill(self) -> None:
        while self.children:
            child, stop = self.children.popitem()
            child.send_signal(stop)
            child.wait()


def url(address: str) -> str:
    return f"postgres://ottla@{address}/postgres"


def sql(address: str, text: str) -> str:
    """The result, which is empty after an error."""
    command = [f"{POSTGRES}/psql", "-XAt", f"{url(address)}?connect_timeout=5", "-c", text]
    return subprocess.run(command, capture_output=True, text=True).stdout.strip()


def succeeds(*command: str) -> bool:
    return subprocess.run(command, capture_output=True).returncode == 0


def process_ids(child: Child) -> list[int]:
    """The ids of a process and its children, or none if it has ended."""
    if child.poll() is not None:
        return []
    return [child.pid, *map(int, subprocess.run(["ps", "-o", "pid=", "--ppid", str(child.pid)], capture_output=True).stdout.split())]
