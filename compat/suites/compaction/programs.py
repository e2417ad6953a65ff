"""Runs programs, calls them over HTTP, and waits for them."""
import json
import os
import signal
import subprocess
import sys
import urllib.request
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Callable, Iterator

sys.path.append(str(Path(__file__).resolve().parents[1]))
import launcher

PATIENCE_SECONDS = 150
JAVA = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dlog4j2.configurationFile=log4j2.properties",
        f"-Djava.io.tmpdir={Path.cwd()}", "-cp", f"{os.environ['LIBS']}/*"]
OUTPUT = Path("output")
free_port = launcher.free_port
signal.signal(signal.SIGTERM, signal.default_int_handler)


def until(what: str, reached: Callable[[], Any], seconds: float = PATIENCE_SECONDS) -> Any:
    """The first result that is true. An OSError counts as false: the program may still be starting."""
    return launcher.until(what, reached, seconds, pause_seconds=0.3, ignoring=(OSError,))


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


def http(port: int, method: str, path: str, body: Any = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, {"Content-Type": "application/json"}, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE_SECONDS) as response:
        return json.loads(response.read() or "null")
