"""A broker in a temporary directory, and its figures from /proc."""

import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPResponse
from pathlib import Path
from typing import NamedTuple

WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Broker(NamedTuple):
    pid: int
    port: int
    http_port: int

    def open(self, path: str) -> HTTPResponse:
        return WITHOUT_PROXY.open(f"http://127.0.0.1:{self.http_port}{path}", timeout=30)

    def get(self, path: str) -> bytes:
        with self.open(path) as response:
            return response.read()

    def cpu_seconds(self) -> float:
        """Reads the CPU clock of the process. Its id is the one that clock_getcpuclockid returns on Linux."""
        return time.clock_gettime(~self.pid << 3 | 2)

    def resident_mib(self) -> float:
        return self._status_mib("VmRSS")

    def peak_mib(self) -> float:
        return self._status_mib("VmHWM")

    def _status_mib(self, field: str) -> float:
        return int(Path(f"/proc/{self.pid}/status").read_text().split(f"{field}:")[1].split()[0]) / 1024


@contextmanager
def start(binary: str, parent: str | None, settings: list[str]) -> Iterator[Broker]:
    """Yields a broker that listens. Ends it and deletes its data afterwards."""
    with socket.create_server(("127.0.0.1", 0)) as kafka, socket.create_server(("127.0.0.1", 0)) as http:
        port, http_port = kafka.getsockname()[1], http.getsockname()[1]
    with tempfile.TemporaryDirectory(dir=parent) as directory, open(f"{directory}/log", "w") as log:
        command = [binary, "serve", "--data", f"{directory}/data", "--listen", f"127.0.0.1:{port}"]
        command += [f"--set={setting}" for setting in [f"http.listen=127.0.0.1:{http_port}", *settings]]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True) as process:
            try:
                if not any("listening on" in line for line in process.stdout or []):
                    raise RuntimeError("the broker did not start")
                yield Broker(process.pid, port, http_port)
            except Exception:
                print(Path(log.name).read_text()[-2000:], file=sys.stderr)
                raise
            finally:
                process.kill()
