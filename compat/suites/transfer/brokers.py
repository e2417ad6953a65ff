"""Starts and stops Apache Kafka, ZooKeeper and Ottla, in the working directory and on free ports of 127.0.0.1."""
from __future__ import annotations

import os
import subprocess
from pathlib import Path

from clusters import BROKER_COUNT, IS_CLUSTER, SINGLE_OTTLA, ottla_in_new_cluster
from launcher import Process, free_address, ottla_command

CACHE = Path(os.environ["CACHE"])
LOG4J = Path("log4j2.properties").resolve()
AUTHORIZER = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS"]
SMALL = [
    "group.initial.rebalance.delay.ms=0", "log.cleaner.backoff.ms=200", "log.cleaner.dedupe.buffer.size=4000000",
    "offsets.topic.replication.factor=1", "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
    "transaction.state.log.num.partitions=2",
]
started: list[Server] = []


def java(version: str, *arguments: str) -> list[str]:
    return ["java", "-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Dlog4j2.configurationFile={LOG4J}",
            "-cp", f"{CACHE}/kafka/libs-{version}/*", *arguments]


def run(command: list[str], code: int = 0) -> str:
    done = subprocess.run(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=300, check=False)
    assert done.returncode == code, f"exit code {done.returncode}: {done.stdout}"
    return done.stdout


def storage(*arguments: str, code: int = 0) -> str:
    return run([*SINGLE_OTTLA, "storage", *arguments], code)


class Server:
    """A process that listens on `address`. Brokers also have SCRAM on `sasl`."""

    def __init__(self, name: str) -> None:
        self.address, self.sasl, self.controller = (free_address() for _ in range(3))
        self.port = int(self.address.partition(":")[2])
        self.log = CACHE / "logs" / f"transfer-{Path.cwd().name}-{name}.broker"
        self.log.write_text("")
        self.command: list[str] = []
        self.brokers_expected = 1

    def start(self) -> Server:
        self.process = Process(self.log, ["setpriv", "--pdeathsig", "KILL", *self.command])
        started.append(self)
        self.process.wait_for_listener(self.address)
        return self

    def stop(self, kill: bool = False) -> None:
        (self.process.kill if kill else self.process.end)()

    def configure(self, version: str, lines: list[str]) -> str:
        file = Path(f"{self.port}.properties")
        file.write_text("\n".join([*SMALL, *lines]))
        self.command = java(version, "kafka.Kafka", str(file))
        return str(file)

    def listeners(self, controller: Server) -> list[str]:
        own = f",CONTROLLER://{self.controller}" if controller is self else ""
        return [
            *AUTHORIZER, f"listeners=PLAINTEXT://{self.address},SASL_PLAINTEXT://{self.sasl}{own}",
            f"controller.quorum.voters=1@{controller.controller}", "sasl.enabled.mechanisms=SCRAM-SHA-512",
            "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
            "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;",
        ]


def new_kafka(version: str, settings: list[str], controller: Server | None = None) -> Server:
    """Node 1, or with a controller node 2."""
    server = Server("second" if controller else "source")
    role = ["node.id=2", "process.roles=broker"] if controller else ["node.id=1", "process.roles=broker,controller"]
    file = server.configure(version, [*role, *server.listeners(controller or server), "controller.listener.names=CONTROLLER",
                                      "offsets.topic.num.partitions=3", *settings])
    run(java(version, "kafka.tools.StorageTool", "format", "-t", "5L6g3nShT-eMCtK--X86sw", "-c", file))
    return server.start()


def exported_kafka(version: str, directory: str) -> Server:
    server = Server("target")
    server.configure(version, [Path(directory, "server.properties").read_text(), *server.listeners(server)])
    return server.start()


def kafka_with_zookeeper(directory: str) -> Server:
    """Kafka 3.9 with the protocol of 2.8, the last one that stores old message formats."""
    zookeeper, server = Server("zookeeper"), Server("source")
    Path("zoo.cfg").write_text(f"dataDir=./zoo\nclientPort={zookeeper.port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n")
    zookeeper.command = java("3.9.1", "org.apache.zookeeper.server.ZooKeeperServerMain", "./zoo.cfg")
    server.configure("3.9.1", [f"zookeeper.connect={zookeeper.start().address}", f"listeners=PLAINTEXT://{server.address}", "broker.id=1",
                               f"log.dirs={directory}", "inter.broker.protocol.version=2.8", "offsets.topic.num.partitions=3"])
    return server.start()


def ottla(in_cluster: bool = IS_CLUSTER) -> Server:
    """The broker of `ottla-data`, or the first broker of a new cluster that has imported the directory."""
    storage("check", "ottla-data")
    if not in_cluster:
        return serve("ottla", SINGLE_OTTLA)
    program = ottla_in_new_cluster()
    run([*program, "cluster", "import", "ottla-data"])
    run([*program, "cluster", "check", "--records"])
    first, *_ = [serve(f"ottla-{node}", program, f"node.id={node}") for node in range(1, BROKER_COUNT + 1)]
    first.brokers_expected = BROKER_COUNT
    return first


def serve(name: str, program: list[str], *own: str) -> Server:
    server = Server(name)
    server.command = ottla_command("--listen", server.address, "--listen", f"SASL_PLAINTEXT://{server.sasl}", http="127.0.0.1:0",
                                   settings=[*AUTHORIZER, "log.cleaner.backoff.ms=200", *own], program=program)
    return server.start()
