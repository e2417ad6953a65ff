"""Brokers and mirrors that can be killed and started again. Data goes to the working directory, and output to LOGS."""
import atexit
import os
import random
import signal
import socket
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, Callable

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

OTTLA = os.environ["OTTLA"]
PATIENCE_SECONDS = 180
SETTINGS = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS",
            "auto.create.topics.enable=false", "log.cleaner.backoff.ms=500"]
KAFKA_SETTINGS = ["offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "log.cleaner.dedupe.buffer.size=4000000",
                  "log.index.size.max.bytes=65536",
                  # Otherwise, SIGKILL brings deleted records back.
                  "log.flush.start.offset.checkpoint.interval.ms=500", "log.initial.task.delay.ms=0"]
signal.signal(signal.SIGTERM, signal.default_int_handler)


def until(what: str, reached: Callable[[], Any], seconds: float = PATIENCE_SECONDS) -> Any:
    """The first result that is true. An error of the client counts as false: the broker may still be starting."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(KafkaException):
            if result := reached():
                return result
        time.sleep(0.2)
    raise AssertionError(f"timed out waiting for {what}")


def ottla(*arguments: str) -> None:
    """Runs a command that must succeed."""
    done = subprocess.run([OTTLA, *arguments], capture_output=True, text=True, timeout=2 * PATIENCE_SECONDS)
    assert done.returncode == 0, f"{done.stdout}{done.stderr}ottla {' '.join(arguments[:2])} ended with {done.returncode}"


class Process:
    """A process that ends with this program at the latest."""

    def __init__(self, name: str, command: list[str]) -> None:
        self.name, self.command, self.log = name, command, Path(os.environ["LOGS"], name)
        self.start()
        atexit.register(lambda: self.child.kill())

    def start(self) -> None:
        with self.log.open("a") as log:
            self.child = subprocess.Popen(self.command, stdout=log, stderr=log)

    def output(self) -> str:
        """All that it has printed. It must still be running."""
        text = self.log.read_text(errors="replace")
        assert self.child.poll() is None and "panicked at" not in text, f"the {self.name} has failed: {text[-300:]}"
        return text

    def end(self, how: signal.Signals) -> int:
        self.output()
        self.child.send_signal(how)
        return self.child.wait(PATIENCE_SECONDS)


class Broker(Process):
    """The product is "Ottla" or "Kafka VERSION"."""

    def __init__(self, name: str, product: str, *settings: str) -> None:
        port = free_ports()
        self.address, self.is_ottla = f"127.0.0.1:{port}", product == "Ottla"
        self.client: dict[str, Any] = {"bootstrap.servers": self.address, "log_level": 0, "reconnect.backoff.max.ms": 300}
        if self.is_ottla:
            command = [OTTLA, "serve", "--data", name, "--listen", self.address, "--set=http.listen=off",
                       *(f"--set={it}" for it in [*SETTINGS, *settings])]
        else:
            version = product.split()[1]
            command = ["env", "STAY=1", "HEAP=256M", "JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1", f"KAFKA_VERSION={version}",
                       f"LIBS={os.environ['CACHE']}/kafka/libs-{version}", str(Path(__file__).parents[2] / "kafka/start.sh"),
                       name, str(port), *SETTINGS, *KAFKA_SETTINGS, *settings]
        super().__init__(name, command)

    def start(self) -> None:
        super().start()
        self.admin = AdminClient(self.client)
        until(f"the {self.name}", lambda: self.output() and self.admin.list_topics(timeout=1).brokers)


def free_ports() -> int:
    """The first of two free ports. They are below those that Linux assigns, so no connection takes them during a restart."""
    while True:
        port = random.SystemRandom().randrange(20_000, 32_000)
        with suppress(OSError), socket.create_server(("127.0.0.1", port)), socket.create_server(("127.0.0.1", port + 1)):
            return port
