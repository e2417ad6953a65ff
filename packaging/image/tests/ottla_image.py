"""The image `ottla`: its compose file, its health check and the addresses that it advertises."""

from pathlib import Path

import yaml  # type: ignore[import-untyped]
from engine import DOCKER_DESKTOP, RECIPE, Container, Host, equal, round_trip, run


def start(broker: Container) -> Container:
    broker.start()
    broker.wait_for_log("  topics ")
    broker.exec(*broker.image.health)
    return broker


def test_our_compose_file(host: Host) -> None:
    compose = yaml.safe_load((RECIPE.parent / "compose.yaml").read_text())
    service = compose["services"]["ottla"]
    broker = Container(host, service["image"], name="ottla")
    for config in service["configs"]:
        broker.write(config["target"], compose["configs"][config["source"]]["content"], 0o444)
    broker.exec(*broker.image.health, code=1)
    _, outer, inner = service["ports"][0].split(":")
    start(broker).publish(int(outer), int(inner))
    topics = broker.exec("ottla", "topic", "list", "-o", "plain").splitlines()
    equal([line.split()[:2] for line in topics], [["logs", "1"], ["orders", "6"]])
    round_trip("localhost:9092", "localhost:9092")
    round_trip("ottla:9092", f"{broker.address}:9092", Container(host, "ottla", name="app"))
    broker.stop()
    equal((broker.root / service["volumes"][0].split(":/")[1] / "state.db").stat().st_uid, 65532)
    equal(start(broker).exec("ottla", "consume", "from-host", "-n", "2"), "one\ntwo\n")


def test_names_resolve_without_libraries(host: Host) -> None:
    broker = start(Container(host, "ottla", {"OTTLA_SET_ADVERTISE": "only-in-hosts:9092"}))
    client = Container(host, "ottla", name="app")
    client.write("/etc/hosts", f"{broker.address} only-in-hosts\n")
    # A debug build brings the libraries that it links. A static binary must work with none.
    equal(sorted(it.name for it in client.root.rglob("*.so*")), sorted(Path(it).name for it in client.image.libraries))
    round_trip("only-in-hosts:9092", "only-in-hosts:9092", client)


def test_docker_desktop_and_engines_without_root(host: Host) -> None:
    broker = start(Container(host, "ottla"))
    broker.publish(9092, 9092, DOCKER_DESKTOP)
    round_trip("localhost:9092", "localhost:9092")
    assert "at localhost:9092" in run("nsenter", f"--net={broker.network}", "kcat", "-L", "-b", f"{broker.address}:9092")


def test_kubernetes_and_the_binary_alone_advertise_the_dialled_address(host: Host) -> None:
    alone = {"OTTLA_IMAGE": "", "OTTLA_SET_LISTEN": "0.0.0.0:9092", "OTTLA_SET_DATA": "/tmp/data"}
    for env in {"KUBERNETES_SERVICE_HOST": "unused"}, alone:
        broker = start(Container(host, "ottla", env))
        round_trip(f"{broker.address}:9092", f"{broker.address}:9092")


def test_a_variable_overrides_the_detected_address(host: Host) -> None:
    start(Container(host, "ottla", {"OTTLA_SET_ADVERTISE": "localhost:19092"})).publish(19092, 9092)
    round_trip("localhost:19092", "localhost:19092")


def test_a_protected_listener_replaces_the_open_one(host: Host) -> None:
    broker = Container(host, "ottla", {"OTTLA_ADMIN_PASSWORD": "a long secret"})
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=broker -keyout -"
    broker.write("/etc/ottla/key.pem", run(*request.split()))
    broker.write("/etc/ottla/ottla.toml", 'listen = ["SASL_SSL://:9093"]\nssl.keystore.location = "/etc/ottla/key.pem"')
    start(broker).exec("ottla", "health", "--listen", "127.0.0.1:9092", code=1)
    broker.stop()
    log = broker.log.read_text().replace("http://127.0.0.1:9080", "the console")
    assert "127.0.0.1" not in log, "the health check must not fill the log"
