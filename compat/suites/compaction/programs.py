"""Runs programs, calls them over HTTP, and waits for them."""
import json
import os
import signal
import socket
import subprocess
import time
import urllib.request
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Callable, Iterator

PATIENCE_SECONDS = 150
JAVA = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dlog4j2.configurationFile=log4j2.properties",
        f"-Djava.io.tmpdir={Path.cwd()}", "-cp", f"{os.environ['LIBS']}/*"]
OUTPUT = Path("output")
signal.signal(signal.SIGTERM, signal.default_int_handler)


def until(what: str, reached: Callable[[], Any], seconds: float = PATIENCE_SECONDS) -> Any:
    """The first result that is true. An OSError counts as false: the program may still be starting."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(OSError):
            if result := reached():
                return result
        time.sleep(0.3)
    raise AssertionError(f"timed out waiting for {what}")


@contextmanager
def running(command: list[str]) -> Iterator[None]:
    """Runs a program that prints into OUTPUT, and ends it with SIGKILL."""
    with OUTPUT.open("w") as output, open("errors", "w") as errors:
        child = subprocess.Popen(command, stdout=output, stderr=errors)
    try:
        yield
    except AssertionError as error:
        raise SystemExit(f"{error} {Path('errors').read_text()[-250:]}")
    finally:
        child.kill()
        child.wait()


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def http(port: int, method: str, path: str, body: Any = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, {"Content-Type": "application/json"}, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE_SECONDS) as response:
        return json.loads(response.read() or "null")
