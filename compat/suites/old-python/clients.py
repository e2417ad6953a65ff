"""The client libraries: which Python and packages each wants, with which settings it is tried, and how its program runs."""
from __future__ import annotations

import glob
import json
import os
import queue
import shutil
import subprocess
import sys
import threading
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Optional

HERE = Path(__file__).parent
CACHE = Path(os.environ["CACHE"]) / "old-python"


class Unavailable(Exception):
    """A library or its Python cannot be installed."""


@dataclass(frozen=True)
class Client:
    name: str
    python: str
    program: str
    packages: tuple[str, ...]
    settings: dict[str, Any] = field(default_factory=dict)
    codecs: tuple[str, ...] = ("gzip", "snappy", "lz4")
    message: int = 2                                       # the newest message format that it uses with these settings
    groups: bool = True                                    # members share a topic; else offsets are all there is of a group
    keys: bool = True

    def interpreter(self) -> Optional[str]:
        pyenv = sorted(glob.glob(os.path.expanduser(f"~/.pyenv/versions/{self.python}.*/bin/python")))
        return pyenv[-1] if pyenv else shutil.which(f"python{self.python}")

    def install(self) -> Path:
        """The directory of its packages, installed there at the first time."""
        if not self.interpreter():
            raise Unavailable(f"Python {self.python} is not installed")
        place = CACHE / "-".join([self.python, *self.packages]).replace("==", "-")
        if not place.exists():
            part = place.with_suffix(".part")
            shutil.rmtree(part, ignore_errors=True)
            done = subprocess.run(["timeout", "600", self.interpreter(), "-m", "pip", "install", "-q", "--disable-pip-version-check",
                                   "--prefer-binary", "--target", str(part), *self.packages], capture_output=True, text=True)
            if done.returncode:
                raise Unavailable("cannot be installed: " + (done.stderr.strip().splitlines() or ["?"])[-1])
            part.rename(place)
        return place


CODECS = ("python-snappy==0.7.3", "lz4==3.1.10", "xxhash==2.0.2")


def kafka_python(version: str, api: Optional[tuple[int, ...]], message: int) -> Client:
    name = f"kafka-python {version}" + (" as " + ".".join(map(str, api)) if api else "")
    return Client(name, "3.6", "kafka_python.py", (f"kafka-python=={version}", *CODECS),
                  {"api_version": api} if api else {}, codecs=("gzip", "snappy") if version == "1.0.2" else ("gzip", "snappy", "lz4"),
                  message=message, groups=api is None or api >= (0, 9))  # 1.0 wants a package for lz4 that is no more


def confluent(version: str, python: str, fallback: Optional[str], message: int) -> Client:
    name = f"confluent-kafka {version}" + (f" as {fallback}" if fallback else "")
    aborts = version == "1.0.1" and message == 0           # librdkafka 1.0 ends the program when it is to write lz4
    return Client(name, python, "confluent.py", (f"confluent-kafka=={version}",),
                  {"api.version.request": False, "broker.version.fallback": fallback} if fallback else {},
                  codecs=("gzip", "snappy") if aborts else ("gzip", "snappy", "lz4"), message=message, groups=fallback != "0.8.2")


MODERN = Client("confluent-kafka 2.16.2", "{}.{}".format(*sys.version_info), "confluent.py", ("confluent-kafka==2.16.2",))
CLIENTS = [
    *(Client(f"kafka-python {v}", "2.7", "kafka_simple.py", (f"kafka-python=={v}", "six", "python-snappy==0.6.0"),
             codecs=("gzip", "snappy"), message=0, groups=False, keys=False) for v in ("0.9.2", "0.9.5")),
    kafka_python("1.0.2", None, 0),
    kafka_python("1.3.5", None, 1),
    *(kafka_python("1.3.5", api, message) for api, message in [((0, 8, 2), 0), ((0, 9), 0), ((0, 10), 1)]),
    kafka_python("1.4.7", None, 2),
    *(kafka_python("1.4.7", api, message) for api, message in [((0, 8, 2), 0), ((0, 9), 0), ((0, 10), 1), ((0, 11), 2)]),
    kafka_python("2.0.2", None, 2),
    *(confluent(version, python, fallback, message)
      for version, python in [("0.11.6", "3.6"), ("1.0.1", "3.7"), ("1.7.0", "3.8")]
      for fallback, message in [(None, 2), ("0.8.2", 0), ("0.9.0", 0), ("0.10.0", 1)]),
    *(Client(f"aiokafka 0.5.2 as {api}" if api else "aiokafka 0.5.2", "3.6", "aio.py", ("aiokafka==0.5.2", *CODECS),
             {"api_version": api} if api else {}, message=message) for api, message in [(None, 2), ("0.9", 0), ("0.10", 1)]),
    *(Client(f"pykafka 2.8.0 as {api}", "3.6", "py_kafka.py", ("pykafka==2.8.0", *CODECS), {"broker_version": api},
             message=message, groups=False) for api, message in [("0.9.0", 0), ("0.10.2", 1)]),  # its members take 25 s to share
]


class Program:
    """A running program of a client library; its methods are commands to it. What the library logs is in `log`."""

    def __init__(self, client: Client, address: str) -> None:
        self.log = CACHE / "logs" / (client.name.replace(" ", "-") + ".log")
        self.log.parent.mkdir(parents=True, exist_ok=True)
        environment = {**os.environ, "PYTHONPATH": f"{client.install()}:{HERE}", "PYTHONDONTWRITEBYTECODE": "1"}
        with open(self.log, "w") as log:
            self.process = subprocess.Popen(
                [client.interpreter(), str(HERE / client.program), address, json.dumps(client.settings)],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True, env=environment)
        self.answers: queue.Queue[str] = queue.Queue()
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        for line in self.process.stdout:
            self.answers.put(line)
        self.answers.put("")

    def __getattr__(self, method: str) -> Any:
        def command(*arguments: Any) -> Any:
            try:
                self.process.stdin.write(json.dumps([method, *arguments]) + "\n")
                self.process.stdin.flush()
                line = self.answers.get(timeout=90)
            except (OSError, queue.Empty) as e:
                self.process.kill()
                self.process.wait()
                raise ClientError(f"{method}: no answer: {e!r}") from None
            if not line:
                self.process.wait(10)
                raise ClientError(f"{method}: the program ended: {self.logged()[-300:]}")
            answer = json.loads(line)
            if "error" in answer:
                raise ClientError(f"{method}: {answer['error']}")
            return answer["ok"]
        return command

    def logged(self) -> str:
        return self.log.read_text(errors="replace")

    def end(self) -> None:
        self.process.stdin.close()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()


class ClientError(Exception):
    """What the library raised."""
