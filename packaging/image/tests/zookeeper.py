"""Several brokers of `ottla-kafka` that name one ZooKeeper."""

import socket
import subprocess

from engine import Container, Host, contains, equal, wait
from kafka_image import start

# The engine's host in the network of the tests.
GATEWAY = "172.30.0.1"
OTHER_BROKER = "uses the same ZooKeeper"


def broker(host: Host, name: str, zookeeper: str) -> Container:
    return Container(host, "ottla-kafka", {"KAFKA_ZOOKEEPER_CONNECT": zookeeper}, name)


def is_refused(container: Container) -> None:
    equal(container.wait_for_exit(), 2)
    contains(container.log(), f"{OTHER_BROKER}.*\n.*Keep one broker.*\n.*compose-cluster.yaml")


def check(host: Host, zookeeper: str) -> None:
    first, second = broker(host, "first", zookeeper), broker(host, "second", zookeeper)
    start(first)
    for _ in range(2):
        second.start()
        is_refused(second)
        assert "Kafka Server started" not in second.log()
    first.wait_for_log(f"on second {OTHER_BROKER}")

    # The node of the killed container is still there.
    first.remove()
    start(first)
    second.start()
    is_refused(second)
    first.shell("echo tea | kafka-console-producer --topic orders")

    first.stop()
    start(second).shell("echo cake | kafka-console-producer --topic orders")
    start(first)
    for container, other, record in (first, "second", "tea\n"), (second, "first", "cake\n"):
        container.wait_for_log(f"warning: .* on {other} {OTHER_BROKER}")
        equal(container.shell("ottla consume orders --until end"), record)


def test_with_the_stand_in(host: Host) -> None:
    Container(host, "ottla-kafka", name="zookeeper", command=["zookeeper-server-start"]).start()
    check(host, "zookeeper:2181")


def test_with_apaches_zookeeper(host: Host) -> None:
    directory = host.directory()
    (directory / "zoo.cfg").write_text(f"dataDir={directory}\nclientPort=2181\nclientPortAddress={GATEWAY}\nadmin.enableServer=false\n")
    main = "org.apache.zookeeper.server.ZooKeeperServerMain"
    command = ["java", "-cp", "/usr/share/java/zookeeper.jar", main, f"{directory}/zoo.cfg"]
    server = host.cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    host.cleanup.callback(server.kill)
    wait(lambda: subprocess.run(["nc.openbsd", "-z", GATEWAY, "2181"]).returncode == 0, "ZooKeeper")
    check(host, f"{GATEWAY}/kafka")


def test_a_silent_or_late_zookeeper(host: Host) -> None:
    host.cleanup.enter_context(socket.create_server((GATEWAY, 2182)))
    first, second = (start(broker(host, name, f"{GATEWAY}:2182,zookeeper")) for name in ("first", "second"))
    Container(host, "ottla-kafka", name="zookeeper", command=["zookeeper-server-start"]).start()
    is_refused(second)
    first.shell("ottla health")
