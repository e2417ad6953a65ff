"""Starts the image with Testcontainers for Python. `run` starts this file."""

import subprocess

from testcontainers.community.kafka import KafkaContainer, RedpandaContainer


def check(name: str, container: KafkaContainer | RedpandaContainer) -> None:
    with container:
        subprocess.check_call(["round-trip", f"Python, {name}", container.get_bootstrap_server()])


check("ZooKeeper", KafkaContainer("localhost/ottla-kafka"))
check("KRaft", KafkaContainer("localhost/ottla-kafka:8.0.0").with_kraft())
check("Redpanda", RedpandaContainer("localhost/ottla-kafka"))
