"""Runs `ottla serve --temporary`, and calls the routes of its faults."""

import json
import os
import subprocess
import threading
from collections.abc import Mapping, Sequence
from contextlib import closing
from http.client import HTTPConnection
from typing import Any, Literal, Self
from urllib.parse import quote, urlsplit

from ._binary import OttlaError, find_binary

# Only a broker that hangs takes this many seconds.
_PATIENCE = 60
_running: set[subprocess.Popen[bytes]] = set()


def _close_inputs() -> None:
    """A forked child must not keep a broker alive after the test has been killed."""
    while _running:
        if pipe := _running.pop().stdin:
            pipe.close()


os.register_at_fork(after_in_child=_close_inputs)


def start(
    *,
    brokers: int = 1,
    faults: bool = False,
    settings: Mapping[str, str | int | float | bool] | None = None,
    args: Sequence[str | os.PathLike[str]] = (),
) -> Broker:
    """Starts a broker, or a cluster of `brokers`. `args` are further flags of `ottla serve`, such as `["--mqtt"]`."""
    if isinstance(args, str):
        raise TypeError(f"args must be a list, such as {args.split()}")
    command = [find_binary(), "serve", "--temporary", f"--brokers={brokers}", *(["--faults"] if faults else [])]
    command += [f"--set={name}={value}" for name, value in (settings or {}).items()]
    pipe, variables = subprocess.PIPE, {"OTTLA_LOG": "warn", **os.environ}
    try:
        # The broker ends when its input closes, so it cannot outlive this process.
        process = subprocess.Popen([*command, *args], stdin=pipe, stdout=pipe, env=variables)
    except OSError as error:
        raise OttlaError(f"cannot run {command[0]}: {error}; OTTLA_BINARY can name another binary") from None
    try:
        return Broker(process, _read_addresses(process), faults)
    except BaseException:
        _stop(process)
        raise


def _read_addresses(process: subprocess.Popen[bytes]) -> dict[str, Any]:
    assert process.stdout
    timer = threading.Timer(_PATIENCE, process.kill)
    timer.start()
    try:
        line: dict[str, Any] = json.loads(process.stdout.readline())
    except ValueError:
        raise OttlaError("ottla did not start; its standard error has the reason") from None
    finally:
        timer.cancel()
    if "error" in line:
        raise OttlaError(f"ottla did not start: {line['error']}")
    return line


def _stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.communicate(timeout=_PATIENCE)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


class Broker:
    """A running broker or cluster. The methods other than `stop` need `faults=True`."""

    bootstrap: str
    """The value for a client's `bootstrap.servers`."""
    brokers: dict[int, str]
    """The address of each broker, by its id."""
    http: str
    """The URL of the console and the HTTP API. It is empty if HTTP is off."""
    mqtt: str
    """The address for MQTT clients. It is empty without `--mqtt`."""

    def __init__(self, process: subprocess.Popen[bytes], addresses: Mapping[str, Any], has_faults: bool) -> None:
        self._process: subprocess.Popen[bytes] | None = process
        self._owner, self._has_faults = os.getpid(), has_faults
        _running.add(process)
        self.bootstrap, self.http, self.mqtt = addresses["bootstrap"], addresses["http"] or "", addresses["mqtt"] or ""
        self.brokers = {broker["id"]: broker["address"] for broker in addresses["brokers"]}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"<ottla.Broker {self.bootstrap}>"

    def __getstate__(self) -> dict[str, Any]:
        """A copy for another process has the addresses and the faults."""
        return {**self.__dict__, "_process": None}

    def stop(self) -> None:
        """Ends the process, which deletes the data. It does nothing in a child process of the test."""
        if self._process and self._owner == os.getpid() and self._process in _running:
            _running.remove(self._process)
            _stop(self._process)

    def kill(self, broker: int = 0) -> None:
        """Closes a broker's connections, and refuses new ones."""
        self._call("POST", f"brokers/{broker}/kill")

    def kill_without_takeover(self, broker: int = 0) -> None:
        """Kills a broker, and leaves its partitions without a leader until its restart."""
        self._call("POST", f"brokers/{broker}/kill-without-takeover")

    def restart(self, broker: int = 0) -> None:
        """Starts a broker again, with its address and its data."""
        self._call("POST", f"brokers/{broker}/restart")

    def freeze(self, broker: int = 0) -> None:
        """Keeps a broker's connections open, but answers nothing."""
        self._call("POST", f"brokers/{broker}/freeze")

    def thaw(self, broker: int = 0) -> None:
        """Lets a frozen broker go on."""
        self._call("POST", f"brokers/{broker}/thaw")

    def fill_disk(self) -> None:
        """Makes producers get KAFKA_STORAGE_ERROR."""
        self._call("POST", "disk/fill")

    def free_disk(self) -> None:
        """Lets producers write again."""
        self._call("POST", "disk/free")

    def rebalance(self, group: str) -> None:
        """Begins a rebalance of a group."""
        self._call("POST", f"groups/{quote(group, safe='')}/rebalance")

    def add_rule(
        self,
        *,
        request: str | None = None,
        topic: str | None = None,
        partition: int | None = None,
        client: str | None = None,
        broker: int | None = None,
        count: int | None = None,
        delay_ms: int | None = None,
        error: str | int | None = None,
        drop: Literal["before", "after"] | None = None,
    ) -> Rule:
        """Adds a fault for some requests. Give exactly one of `delay_ms`, `error` and `drop`. A `partition` needs a `topic`."""
        conditions = {"request": request, "topic": topic, "partition": partition, "client": client, "broker": broker}
        added = self._call("POST", "rules", {**conditions, "count": count, "delay_ms": delay_ms, "error": error, "drop": drop})
        return Rule(self, added["id"])

    def _call(self, method: str, path: str, body: Mapping[str, object] | None = None) -> dict[str, Any]:
        if not self._has_faults:
            raise OttlaError("faults are off: add @pytest.mark.ottla(faults=True), or call start(faults=True)")
        if self._process and self._process.poll() is not None and self._owner == os.getpid():
            raise OttlaError("the broker has ended")
        # Unlike urllib, this ignores the proxies that the environment names.
        with closing(HTTPConnection(urlsplit(self.http).netloc, timeout=_PATIENCE)) as connection:
            connection.request(method, f"/api/v1/faults/{path}", None if body is None else json.dumps(body))
            answer = connection.getresponse()
            fields: dict[str, Any] = json.load(answer)
        if answer.status != 200:
            raise OttlaError(fields["error"])
        return fields


class Rule:
    """A fault for some requests."""

    def __init__(self, broker: Broker, number: int) -> None:
        self._broker, self._path = broker, f"rules/{number}"

    def hits(self) -> int:
        """How many requests it has applied to."""
        return int(self._broker._call("GET", self._path)["hits"])

    def remove(self) -> None:
        """Ends the fault."""
        self._broker._call("DELETE", self._path)
