"""The steps with which the Kafka modules of Testcontainers start a broker.

They follow these commits: testcontainers-java deb78e1e6, -go 5dec9ddf8, -node 457707f3 and -python c958e40c. Each module
starts a shell that waits for a script, learns the published port, copies the script in, and waits for the broker.
They are the quick cover for every change. compat/testcontainers runs the libraries themselves.
"""

import re

from engine import Container, Host, round_trip, run

PORT = 29092
CONFLUENT = "/etc/confluent/docker"
RUNNING = "Transitioning from RECOVERY to RUNNING"
STARTED = r"\[KafkaServer id=\d+\] started"

BASE = {
    "KAFKA_BROKER_ID": "1",
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
    "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": str(2**63 - 1),
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
    "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
}
ZOOKEEPER = BASE | {"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"}
KRAFT = BASE | {
    "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
    "KAFKA_LISTENERS": BASE["KAFKA_LISTENERS"] + ",CONTROLLER://0.0.0.0:9094",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": BASE["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"] + ",CONTROLLER:PLAINTEXT",
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
}
SKIP_ENSURE = f"echo '' > {CONFLUENT}/ensure"
LAUNCH = [f"{CONFLUENT}/configure", f"{CONFLUENT}/launch"]


def advertise(inside: str = "broker:9092") -> str:
    return f"export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{PORT},BROKER://{inside}"


def format_storage(cluster_id: str) -> list[str]:
    command = f"kafka-storage format --ignore-formatted -t {cluster_id} -c /etc/kafka/kafka.properties"
    return [f"sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' {CONFLUENT}/configure", f"echo '{command}' >> {CONFLUENT}/configure"]


def zookeeper(file: str = "zookeeper.properties") -> list[str]:
    return [f"echo clientPort=2181 > {file}", f"echo dataDir=/var/lib/zookeeper/data >> {file}", f"zookeeper-server-start {file} &"]


def check(
    host: Host, env: dict[str, str], steps: list[str], ready: str | list[int],
    port: int = 9093, script: str = "/tmp/testcontainers_start.sh", shell: str = "",
) -> Container:
    """Follows a sequence. `ready` is the log line or the ports that the module waits for."""
    command = ["sh", "-c", f"while [ ! -f /tmp/copied ]; do sleep 0.1; done; {shell} {script}"]
    broker = Container(host, "ottla-kafka", env, command=command, ports={PORT: port})
    broker.start()
    broker.write(script, "\n".join(["#!/bin/bash", *steps]), 0o644 if shell else 0o777)
    # The modules wait for the script itself, which a busy machine may then run before it is complete.
    broker.write("/tmp/copied", "")
    if isinstance(ready, str):
        broker.wait_for_log(ready)
    else:
        for number in ready:
            broker.shell(f"until cat /proc/net/tcp* | awk '{{print $2}}' | grep -i :{number:04x}; do sleep 0.1; done")
            run("nc.openbsd", "-z", broker.address, str(number))
    round_trip(f"localhost:{PORT}", f"localhost:{PORT}")
    # The lines of the broker's own log begin with a date. On a slow or full disk, a warning can come first.
    output = re.sub(r"(?m)^\d{4}-\d\d-\d\dT.*\n", "", broker.log())
    assert output.startswith("ottla "), "a step before the broker's start printed an error"
    return broker


def java(host: Host, entry: str) -> None:
    """The current classes, with `withListener("broker:19092")`."""
    env = KRAFT | {"KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094,TC-0://broker:19092"}
    env["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"] += ",TC-0:PLAINTEXT"
    del env["KAFKA_BROKER_ID"]
    check(host, env, [advertise("broker:9093,TC-0://broker:19092"), entry], RUNNING, port=9092)
    round_trip("broker:19092", "broker:19092", Container(host, "ottla", name="app"))


def node(host: Host, env: dict[str, str], steps: list[str], ports: list[int]) -> None:
    env = env | {"KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE": "false", "KAFKA_ADVERTISED_LISTENERS": "BROKER://localhost:9092"}
    check(host, env, [advertise(), *steps, f"{CONFLUENT}/run"], ports)


def python(host: Host, env: dict[str, str], steps: list[str], ready: str) -> None:
    env = env | {"KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": "10000000"}
    steps = [*steps, advertise("$(hostname -i):9092"), f". {CONFLUENT}/bash-config", *LAUNCH]
    broker = check(host, env, steps, ready, script="/tc-start.sh", shell="sh")
    broker.wait_for_log(f"BROKER://{broker.address}:9092")


def test_java(host: Host) -> None:
    java(host, "/etc/kafka/docker/run")


def test_java_for_confluent(host: Host) -> None:
    java(host, f"{CONFLUENT}/run")


def test_java_deprecated_class(host: Host) -> None:
    check(host, ZOOKEEPER, [advertise(), SKIP_ENSURE, *zookeeper("/tmp/zookeeper.properties"), f"{CONFLUENT}/run"], STARTED)


def test_go(host: Host) -> None:
    env = KRAFT | {"KAFKA_REST_BOOTSTRAP_SERVERS": KRAFT["KAFKA_LISTENERS"]}
    del env["CLUSTER_ID"]
    steps = [f"source {CONFLUENT}/bash-config", advertise(), *format_storage('"$(kafka-storage random-uuid)"')]
    check(host, env, [*steps, SKIP_ENSURE, *LAUNCH], RUNNING, script="/usr/sbin/testcontainers_start.sh", shell="bash")


def test_node(host: Host) -> None:
    node(host, ZOOKEEPER, [SKIP_ENSURE, *zookeeper()], [9093, 2181])


def test_node_with_kraft(host: Host) -> None:
    node(host, KRAFT, [], [9093])


def test_python(host: Host) -> None:
    python(host, BASE, [*zookeeper(), "export KAFKA_ZOOKEEPER_CONNECT=localhost:2181"], STARTED)


def test_python_with_kraft(host: Host) -> None:
    cluster_id = "MkU3OEVBNTcwNTJENDM2Qk"
    python(host, KRAFT | {"CLUSTER_ID": cluster_id}, format_storage(cluster_id), "Kafka Server started")
