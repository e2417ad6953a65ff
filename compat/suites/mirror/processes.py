"""Brokers and mirrors that can be killed and started again. Data goes to the working directory, and output to LOGS."""
import os
import signal
import subprocess
from functools import partial
from pathlib import Path
from typing import Any, Sequence

import launcher
from clusters import BROKER_COUNT, IS_CLUSTER, ottla_in_new_cluster
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from launcher import PATIENCE_SECONDS, free_port, ottla_command

OTTLA = os.environ["OTTLA"]
SETTINGS = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS",
            "auto.create.topics.enable=false", "log.cleaner.backoff.ms=500"]
KAFKA_SETTINGS = ["offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "log.cleaner.dedupe.buffer.size=4000000",
                  "log.index.size.max.bytes=65536",
                  # The load's timestamps are a day old. Without this, Kafka forgets the producers at a restart, and stores their retries twice.
                  "producer.id.expiration.ms=999999999",
                  # Otherwise, SIGKILL brings deleted records back.
                  "log.flush.start.offset.checkpoint.interval.ms=500", "log.initial.task.delay.ms=0"]
signal.signal(signal.SIGTERM, signal.default_int_handler)
# The client fails while a broker starts.
until = partial(launcher.until, ignoring=(KafkaException,))


def ottla(*arguments: str, program: Sequence[str] = (OTTLA,)) -> None:
    """Runs a command that must succeed."""
    done = subprocess.run([*program, *arguments], capture_output=True, text=True, timeout=2 * PATIENCE_SECONDS)
    assert done.returncode == 0, f"{done.stdout}{done.stderr}ottla {' '.join(arguments[:2])} ended with {done.returncode}"


class Process(launcher.Process):
    """A process whose log is in LOGS."""

    def __init__(self, name: str, command: list[str]) -> None:
        super().__init__(Path(os.environ["LOGS"], name), command)


class Side:
    """The source or the target. The product is "Ottla" or "Kafka VERSION". Under `compat/run --cluster`, Ottla has several brokers."""

    def __init__(self, name: str, product: str, *settings: str, http: bool = False) -> None:
        """With `http`, each Ottla broker also serves HTTP, on the port after its own."""
        self.name, self.is_ottla = name, product == "Ottla"
        self.is_cluster = self.is_ottla and IS_CLUSTER
        self.program = ottla_in_new_cluster() if self.is_cluster else [OTTLA]
        self.addresses: list[str] = []
        self.brokers: list[Process] = []
        for node in range(1, BROKER_COUNT + 1) if self.is_cluster else [1]:
            port = free_port(2)
            self.addresses.append(f"127.0.0.1:{port}")
            if self.is_ottla:
                command = ottla_command(f"--node-id={node}" if self.is_cluster else f"--data={name}", "--listen", self.addresses[-1],
                                        settings=[*SETTINGS, *settings], http=f"127.0.0.1:{port + 1}" if http else "off", program=self.program)
            else:
                version = product.split()[1]
                command = ["env", "STAY=1", "HEAP=256M", "JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1", f"KAFKA_VERSION={version}",
                           f"LIBS={os.environ['CACHE']}/kafka/libs-{version}", str(Path(__file__).parents[2] / "kafka/start.sh"),
                           name, str(port), *SETTINGS, *KAFKA_SETTINGS, *settings]
            self.brokers.append(Process(f"{name}-{node}" if self.is_cluster else name, command))
        self.address = ",".join(self.addresses)
        self.client: dict[str, Any] = {"bootstrap.servers": self.address, "log_level": 0, "reconnect.backoff.max.ms": 300}
        self.connect()

    def connect(self) -> None:
        """Makes a new admin client, and waits for all brokers."""
        def is_complete() -> bool:
            return all(it.output() for it in self.brokers) and len(self.admin.list_topics(timeout=1).brokers) == len(self.brokers)

        self.admin = AdminClient(self.client)
        until(f"the {self.name}", is_complete)

    def stop_and_check(self) -> None:
        """Ottla must stop in order, and find no damage in its data."""
        for broker in self.brokers:
            broker.stop_in_order()
        ottla(*(["cluster", "check", "--records"] if self.is_cluster else ["storage", "check", self.name]), program=self.program)
