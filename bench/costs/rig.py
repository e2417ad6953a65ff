"""What a case is, and the rig on which it runs: a directory, brokers, commands and their CPU clocks."""

import http.client
import itertools
import json
import logging
import os
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from launcher import Process, free_address, ottla_command, until

PATIENCE_SECONDS = 120
CLIENT_LOG = logging.Logger("clients", logging.CRITICAL + 1)

type Measure = Callable[[Rig], float]
"""Does the work for the input of size `rig.n`, asserts that its result is right, and returns seconds of CPU time."""


class Reference(NamedTuple):
    """Without `measure`, the reference is the case itself at a tenth of the size."""

    name: str
    measure: Measure | None = None


class Case(NamedTuple):
    name: str
    interface: str
    input: str  # `{n}` stands for the size
    measure: Measure
    reference: Reference
    required: float


class Group(NamedTuple):
    """Cases that share a rig. A group that mostly `waits` runs beside the others."""

    size: int
    cases: list[Case]
    waits: bool = False


class NotInstalled(Exception):
    """A case needs a program that this machine lacks."""


def program(name: str) -> str:
    if path := shutil.which(name) or shutil.which(name, path="/usr/sbin"):
        return path
    raise NotInstalled(name)


def expect(found: object, wanted: object, what: str) -> None:
    if found != wanted:
        raise AssertionError(f"{what}: expected {wanted!r:.100}, found {found!r:.200}")


def cpu_seconds(pid: int) -> float:
    # This is the id of a process's CPU clock, which includes threads that have ended.
    return time.clock_gettime(~pid << 3 | 2)


class Server:
    def __init__(self, rig: Rig, command: Sequence[str], address: str) -> None:
        self.rig, self.address = rig, address
        self.process = rig.stack.enter_context(Process(rig.path("server"), command, rig.variables))
        if address:
            self.process.wait_for_listener(address, PATIENCE_SECONDS)

    def seconds(self) -> float:
        assert not self.process.ended(), f"a server has ended: {self.process.log.read_text(errors='replace')[-300:]}"
        return cpu_seconds(self.process.child.pid)

    def cost(self, job: Callable[[], object], *others: Server) -> float:
        """The CPU time of these servers during `job`, plus that of the commands that it runs with `Rig.call`."""
        def seconds() -> float:
            return self.rig.command_seconds + sum(it.seconds() for it in (self, *others))

        # Earlier work gets two seconds to end.
        for _ in range(100):
            before = seconds()
            time.sleep(0.02)
            if seconds() - before < 0.002:
                break
        before = seconds()
        job()
        return seconds() - before


class Broker(Server):
    def __init__(self, rig: Rig, *flags: str, data: Path | None = None) -> None:
        self.data, self.http, address = data or rig.path("data"), free_address(), free_address()
        storage = [] if "--cluster" in flags else ["--data", str(self.data)]
        super().__init__(rig, ottla_command(*storage, "--listen", address, *flags, http=self.http, program=[rig.ottla]), address)
        self.connection = rig.stack.enter_context(closing(http.client.HTTPConnection(self.http, timeout=PATIENCE_SECONDS)))
        self.last_request = 0.0
        self.await_readiness()

    def restart(self) -> None:
        self.process.stop_in_order()
        self.process.start()
        self.await_readiness()

    def await_readiness(self) -> None:
        self.connection.close()
        until("a broker to be ready", lambda: self.request("/readyz"), 30, pause_seconds=0.02, ignoring=(OSError, AssertionError))

    def request(self, path: str, body: object = None, method: str = "", content_type: str = "application/json") -> bytes:
        if time.monotonic() - self.last_request > 1:  # the broker closes idle connections
            self.connection.close()
        text = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        self.last_request = 0.0
        self.connection.request(method or ("POST" if text else "GET"), path, text, {"Content-Type": content_type} if text else {})
        response = self.connection.getresponse()
        answer = response.read()
        self.last_request = time.monotonic()
        assert response.status < 300, f"{path:.80} has the status {response.status}: {answer[:300]!r}"
        return answer

    def call(self, *words: object, stdin: bytes = b"") -> bytes:
        return self.rig.call(self.rig.ottla, *words, stdin=stdin, variables={"OTTLA_BOOTSTRAP": self.address})

    def command(self, *words: object, count: int, of: bytes = b"\n") -> float:
        """The cost of a command with this broker. Its output must contain `of` so many times."""
        return self.cost(lambda: expect(self.call(*words).count(of), count, f"{of!r} in the output of {words[0]}"))

    def client(self, **settings: object) -> dict[str, Any]:
        """The settings of librdkafka for this broker."""
        return {"bootstrap.servers": self.address, "logger": CLIENT_LOG} | dotted(settings)

    def create(self, names: Iterable[str], partitions: int = 1, **settings: object) -> None:
        admin, config = AdminClient(self.client()), {name: str(it) for name, it in dotted(settings).items()}
        for created in admin.create_topics([NewTopic(it, partitions, 1, config=config) for it in names]).values():
            created.result(PATIENCE_SECONDS)

    def topic(self, partitions: int = 1, **settings: object) -> str:
        self.create([name := self.rig.name("topic")], partitions, **settings)
        return name

    def fill(self, topic: str, values: Iterable[bytes], **settings: object) -> str:
        """Produces the values in batches that are as full as the settings allow, and returns the topic."""
        with self.producer(**{"linger_ms": 5000, "queue_buffering_max_messages": 10**6} | settings) as producer:
            producer.list_topics(topic, 30)
            for number, value in enumerate(values):
                producer.produce(topic, value, f"user-{number}")
        return topic

    def producer(self, **settings: object) -> CheckedProducer:
        return CheckedProducer(self.client(**settings))

    def records(self, topic: str) -> int:
        count: int = json.loads(self.request(f"/api/v1/topics/{topic}"))["records"]
        return count


class CheckedProducer:
    """At the end of a `with` block, every record must have been acknowledged."""

    def __init__(self, settings: dict[str, Any]) -> None:
        failures: list[object] = []
        self.failures = failures
        self.producer = Producer(settings | {"delivery.report.only.error": True, "on_delivery": lambda error, _: failures.append(error)})

    def __enter__(self) -> Any:
        return self.producer

    def __exit__(self, error: object, *_: object) -> None:
        if error is None:
            expect((self.producer.flush(PATIENCE_SECONDS), self.failures[:1]), (0, []), "unsent and refused records")


def dotted(settings: dict[str, object]) -> dict[str, object]:
    return {name.replace("_", "."): value for name, value in settings.items()}


class Rig:
    """One binary and one size. Its processes and files end with the stack."""

    def __init__(self, stack: ExitStack, ottla: str, n: int, parent: str) -> None:
        self.stack, self.ottla, self.n = stack, ottla, n
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ottla-costs-", dir=parent)))
        self.variables = {"HOME": str(self.directory), "XDG_CONFIG_HOME": str(self.directory)}
        self.command_seconds = 0.0
        self._numbers = itertools.count()
        self._made: dict[object, Any] = {}

    def once[T](self, make: Callable[[Rig], T]) -> T:
        """Lets the cases of a group share a broker, a topic or a reference."""
        if make not in self._made:
            self._made[make] = make(self)
        made: T = self._made[make]
        return made

    @property
    def broker(self) -> Broker:
        """The shared broker, which has the default settings."""
        return self.once(Broker)

    def name(self, kind: str) -> str:
        return f"{kind}-{next(self._numbers)}"

    def path(self, kind: str) -> Path:
        return self.directory / self.name(kind)

    def file(self, suffix: str, content: bytes) -> Path:
        path = self.path("file").with_suffix(suffix)
        path.write_bytes(content)
        return path

    def call(self, *words: object, stdin: bytes = b"", variables: dict[str, str] | None = None) -> bytes:
        """Runs a program, which must succeed, and returns its output. Its input and output are files."""
        with ExitStack() as stack:
            given, output, errors = (stack.enter_context(tempfile.TemporaryFile()) for _ in range(3))
            given.write(stdin)
            given.seek(0)
            environment = os.environ | self.variables | (variables or {})
            child = subprocess.Popen([str(it) for it in words], stdin=given, stdout=output, stderr=errors, env=environment, cwd=self.directory)
            stack.callback(child.kill)
            watchdog = threading.Timer(PATIENCE_SECONDS, child.kill)
            watchdog.daemon = True
            watchdog.start()
            stack.callback(watchdog.cancel)
            _, status, usage = os.wait4(child.pid, 0)
            child.returncode = os.waitstatus_to_exitcode(status)
            self.command_seconds += usage.ru_utime + usage.ru_stime
            output.seek(0)
            errors.seek(0)
            assert child.returncode == 0, f"{' '.join(map(str, words[1:3]))} ended with {child.returncode}: {(errors.read() or output.read())[-400:]!r}"
            return output.read()

    def cost(self, job: Callable[[], object]) -> float:
        """The CPU time of the commands that `job` runs, without any server."""
        before = self.command_seconds
        job()
        return self.command_seconds - before
