"""The image `ottla`: its compose file, its health check and the addresses that it advertises."""

import re
import subprocess
from pathlib import Path

from engine import NETWORK, RECIPE, Compose, Container, Host, advertised_to, certificate, equal, round_trip, run

DOCKER_DESKTOP = "192.168.65.1"


def health_check() -> list[str]:
    return run("docker", "image", "inspect", '--format={{join .Config.Healthcheck.Test " "}}', "ottla").split()[1:]


def start(broker: Container) -> Container:
    broker.start()
    broker.wait_for_log("  topics ")
    broker.exec(*health_check())
    return broker


def test_the_health_check_fails_without_a_broker(host: Host) -> None:
    Container(host, "ottla").exec(*health_check(), code=1)


def test_our_compose_file(host: Host) -> None:
    compose = Compose(host, RECIPE.parent / "compose.yaml")
    compose.up()
    broker = compose["ottla"]
    topics = broker.exec("ottla", "topic", "list", "-o", "plain").splitlines()
    equal([line.split()[:2] for line in topics], [["logs", "1"], ["orders", "6"]])
    round_trip("localhost:9092", "localhost:9092")
    round_trip("ottla:9092", f"{broker.name}:9092", Container(host, "ottla", name="app", network=compose.network))
    equal((broker.root / "var/lib/ottla/state.db").stat().st_uid, 65532)
    broker.stop()
    compose.run("down")
    compose.up()
    equal(broker.exec("ottla", "consume", "from-host", "-n", "2"), "one\ntwo\n")


def test_names_resolve_without_libraries(host: Host) -> None:
    broker = start(Container(host, "ottla", {"OTTLA_SET_ADVERTISE": "only-in-hosts:9092"}))
    # A debug build brings the libraries that it links. A static binary must work with none.
    linked = subprocess.run(["ldd", broker.root / "usr/bin/ottla"], capture_output=True, text=True).stdout
    present = run("find", f"{broker.root}/", "-xdev", "-name", "*.so*", "-printf", "%f\n").split()
    equal(sorted(present), sorted(Path(it).name for it in re.findall(r"(/\S+) \(", linked)))
    client = Container(host, "ottla", name="app", options=[f"--add-host=only-in-hosts:{broker.address}"])
    round_trip("broker:9092", "only-in-hosts:9092", client)


def test_docker_desktop_and_engines_without_root(host: Host) -> None:
    broker = start(Container(host, "ottla", ports={9092: 9092}))
    # With this route, Docker's proxy connects from Docker Desktop's address. The route ends with the address.
    run("ip", "address", "add", f"{DOCKER_DESKTOP}/32", "dev", NETWORK)
    host.cleanup.callback(run, "ip", "address", "delete", f"{DOCKER_DESKTOP}/32", "dev", NETWORK)
    run("ip", "route", "add", broker.address, "dev", NETWORK, "src", DOCKER_DESKTOP)
    round_trip("localhost:9092", "localhost:9092")
    inside = ["nsenter", "--net", f"--target={broker.inspect()['State']['Pid']}"]
    equal(advertised_to(*inside, "kcat", "-b", f"{broker.address}:9092"), "localhost:9092")


def test_kubernetes_and_the_binary_alone_advertise_the_dialled_address(host: Host) -> None:
    alone = {"OTTLA_IMAGE": "", "OTTLA_SET_LISTEN": "0.0.0.0:9092", "OTTLA_SET_DATA": "/tmp/data"}
    for env in {"KUBERNETES_SERVICE_HOST": "unused"}, alone:
        broker = start(Container(host, "ottla", env))
        round_trip(f"{broker.address}:9092", f"{broker.address}:9092")


def test_a_variable_overrides_the_detected_address(host: Host) -> None:
    start(Container(host, "ottla", {"OTTLA_SET_ADVERTISE": "localhost:19092"}, ports={19092: 9092}))
    round_trip("localhost:19092", "localhost:19092")


def test_a_protected_listener_replaces_the_open_one(host: Host) -> None:
    files = {
        "/etc/ottla/key.pem": certificate("DNS:broker"),
        "/etc/ottla/ottla.toml": 'listen = ["SASL_SSL://:9093"]\nssl.keystore.location = "/etc/ottla/key.pem"',
    }
    broker = Container(host, "ottla", {"OTTLA_ADMIN_PASSWORD": "a long secret"}, files=files)
    start(broker).exec("ottla", "health", "--listen", "127.0.0.1:9092", code=1)
    broker.stop()
    log = broker.log().replace("http://127.0.0.1:9080", "the console")
    assert "127.0.0.1" not in log, "the health check must not fill the log"
