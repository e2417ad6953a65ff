"""A broker in a temporary directory, and its figures from /proc."""

import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPResponse
from pathlib import Path
from typing import NamedTuple

sys.path.append(str(Path(__file__).resolve().parents[2] / "compat/suites"))
from launcher import Process, free_port, ottla_command, status_mib

WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Broker(NamedTuple):
    process: Process
    port: int
    http_port: int

    def open(self, path: str) -> HTTPResponse:
        return WITHOUT_PROXY.open(f"http://127.0.0.1:{self.http_port}{path}", timeout=30)

    def get(self, path: str) -> bytes:
        with self.open(path) as response:
            return response.read()

    def cpu_seconds(self) -> float:
        """Reads the CPU clock of the process. Its id is the one that clock_getcpuclockid returns on Linux."""
        return time.clock_gettime(~self.process.child.pid << 3 | 2)

    def resident_mib(self) -> float:
        return self.status_mib("VmRSS")

    def peak_mib(self) -> float:
        return self.status_mib("VmHWM")

    def status_mib(self, field: str) -> float:
        return status_mib(self.process.child.pid, field)


@contextmanager
def start(binary: str, parent: str | None, settings: list[str], data: str | None = None) -> Iterator[Broker]:
    """Yields a broker that listens, and kills it afterwards. Without `data`, it has a temporary directory in `parent`."""
    port, http_port = free_port(), free_port()
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        command = ottla_command("--data", data or f"{directory}/data", f"--listen=127.0.0.1:{port}", settings=settings,
                                http=f"127.0.0.1:{http_port}", program=[binary])
        with Process(Path(directory, "broker"), command) as process:
            try:
                process.wait_for_broker(pause_seconds=0.001)
                yield Broker(process, port, http_port)
            except Exception:
                print(process.log.read_text()[-2000:], file=sys.stderr)
                raise
