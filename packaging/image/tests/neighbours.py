"""A broker among other containers: its advertised name, its metrics and registry, its own commands, and unusual users."""

import json
import os
import socket
from pathlib import Path

from engine import NETWORK, RECIPE, Compose, Container, Handle, Host, advertised_to, certificate, equal, neighbour, round_trip, run
from ottla_image import start

HOST_ADDRESS = "10.90.0.1"
SCHEMA = json.dumps({"schema": '"string"'})


def check_http(client: Handle | None, url: str, status: int, text: str = "", body: str = "", headers: str = "") -> None:
    """Sends a request from a container, or from the host. `url` has no scheme."""
    address, path = url.split("/", 1)
    request = f"{'POST' if body else 'GET'} /{path} HTTP/1.0\r\nHost: {address}\r\n{headers}Content-Length: {len(body)}\r\n\r\n{body}"
    command = ["nc", *address.split(":")]
    response = client.exec(*command, text=request) if client else run(*command, text=request)
    assert response.split()[1] == str(status) and text in response, f"{url}: {response}"


def check_own_commands(broker: Handle) -> None:
    broker.exec("ottla", "topic", "create", "inside", "--partitions", "12")
    broker.exec("ottla", "produce", "inside", text="tea\n")
    equal(broker.exec("ottla", "consume", "inside", "--until", "end"), "tea\n")
    assert "Budget" in broker.exec("ottla", "debug", "memory")


def test_the_advertised_name_survives_a_new_container_with_another_address(host: Host) -> None:
    options = ["--hostname=", "--network-alias=kafka"]
    broker = start(Container(host, "ottla", name="shop_kafka.1", volumes={"/var/lib/ottla": "data"}, options=options))
    app, before = neighbour(host), broker.address
    round_trip("kafka:9092", "shop_kafka.1:9092", app)
    broker.remove()
    neighbour(host, name="takes-the-address")
    assert start(broker).address != before
    equal(app.exec("ottla", "consume", "from-app", "-n", "2", "-b", "shop_kafka.1:9092"), "one\ntwo\n")


def test_each_network_gets_an_address_that_works_there(host: Host) -> None:
    run("docker", "network", "create", "--internal", "second")
    host.cleanup.callback(run, "docker", "network", "rm", "second")
    broker = start(Container(host, "ottla-kafka", ports={9092: 9092}))
    for network in "second", "bridge":
        run("docker", "network", "connect", network, broker.name)
    on_bridge = broker.inspect()["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]
    for network, name in (NETWORK, "broker"), ("second", "broker"), ("bridge", on_bridge):
        round_trip(f"{name}:9092", f"{name}:9092", neighbour(host, network, f"in-{network}"))
    # Docker has moved the published port to another gateway, which the broker reads at its start.
    broker.stop()
    start(broker)
    round_trip("localhost:9092", "localhost:9092")


def test_without_dockers_names_the_broker_advertises_its_address(host: Host) -> None:
    app = neighbour(host, "bridge")
    for network in "bridge", "host":
        broker = start(Container(host, "ottla", network=network))
        address = f"{broker.address or HOST_ADDRESS}:9092"
        round_trip(address, address, app)


def test_a_dead_name_server_holds_up_nobody(host: Host) -> None:
    silent = host.cleanup.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    silent.bind((HOST_ADDRESS, 53))
    broker = start(Container(host, "ottla", options=[f"--dns={HOST_ADDRESS}", "--publish=9092:9092"]))
    round_trip("broker:9092", "broker:9092", neighbour(host))
    silent.sendto(b"the first packet", silent.getsockname())
    equal(silent.recv(512), b"the first packet")
    # Another machine cannot resolve the name.
    equal(advertised_to("ip", "netns", "exec", "neighbour", "kcat", "-b", HOST_ADDRESS), f"{broker.address}:9092")


def test_a_certificate_for_the_ip_address_is_enough(host: Host) -> None:
    address = "172.30.0.99"
    files = {"/broker.pem": certificate(f"IP:{address}")}
    env = {"OTTLA_SET_LISTEN": "SSL://:9092", "OTTLA_SET_SSL_KEYSTORE_LOCATION": "/broker.pem"}
    start(Container(host, "ottla", env, files=files, options=[f"--ip={address}"]))
    tls = ["-b", address, "-X", "security.protocol=SSL", "-X", "ssl.ca.location=/broker.pem"]
    Container(host, "ottla", name="app", files=files).exec("ottla", "topic", "create", "orders", *tls)


def test_an_open_registry_leaves_the_main_port_closed(host: Host) -> None:
    env = {"OTTLA_SET_REGISTRY_LISTEN": "0.0.0.0:8081,0.0.0.0:18081", "OTTLA_SET_REGISTRY_SECURITY": "none"}
    aliases = ["--network-alias=schemas", "--network-alias=schemas.shop.example"]
    broker = start(Container(host, "ottla", env, ports={18081: 18081, 9080: 9080}, options=aliases))
    app = neighbour(host)
    check_http(app, "schemas:8081/subjects/orders-value/versions", 200, body=SCHEMA)
    check_http(app, "schemas.shop.example:8081/subjects", 200, "orders-value")
    check_http(None, "localhost:18081/subjects", 200, "orders-value")
    check_http(app, "schemas:8081/api/v1/topics", 404)
    for path in "metrics", "api/v1/topics", "registry/subjects":
        check_http(app, f"{broker.address}:9080/{path}", 403)
    check_http(None, "localhost:9080/", 403, "-e OTTLA_SET_HTTP_SECURITY=none", headers="User-Agent: Mozilla/5.0\r\nAccept: text/html\r\n")


def test_our_compose_file_serves_metrics_and_schemas(host: Host) -> None:
    compose = Compose(host, RECIPE.parent / "compose.yaml")
    compose.up()
    app = neighbour(host, compose.network)
    check_http(app, "ottla:9080/metrics", 200, "ottla_")
    check_http(app, "ottla:8081/subjects/orders-value/versions", 200, body=SCHEMA)
    check_http(app, "ottla:9080/api/v1/topics", 421)


def stand_ins() -> str:
    """A Compose file that replaces the images of Postgres and MinIO with this machine's programs."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
    postgres = """
        initdb --no-sync --auth=scram-sha-256 --username=$$POSTGRES_USER --pwfile=<(echo $$POSTGRES_PASSWORD) --encoding=UTF8
        echo 'host all all all scram-sha-256' >> $$PGDATA/pg_hba.conf
        postgres --single -F postgres <<< "CREATE DATABASE $$POSTGRES_USER"
        exec postgres -F -h '*' -k /tmp
    """
    return json.dumps({"services": {
        "postgres": {
            "image": "debian:bookworm-slim", "user": "nobody", "volumes": ["/usr:/usr:ro"], "command": ["bash", "-ec", postgres],
            "environment": {"PATH": f"{programs}:/usr/bin", "PGDATA": "/tmp/data"},
        },
        "s3": {
            "image": "debian:bookworm-slim", "volumes": [f"{os.environ['OTTLA_MINIO']}:/usr/bin/minio:ro"],
            "environment": {"MINIO_UPDATE": "off"},
            "healthcheck": {"test": "busybox wget -q -O- http://127.0.0.1:9000/minio/health/cluster"},
        },
    }})


def test_our_cluster_opens_metrics_and_schemas_only_on_request(host: Host) -> None:
    compose = Compose(host, RECIPE.parent / "compose-cluster.yaml", stand_ins(), "services: { ottla-3: { read_only: true } }")
    # The later brokers test this one's `localhost:9092`, which leads to themselves.
    compose.up("ottla-1")
    compose.up()
    app = neighbour(host, compose.network)
    check_own_commands(compose["ottla-2"])
    round_trip("ottla-1:19092", "ottla-3:19092", app)
    equal(run("kcat", "-b", "127.0.0.1:9094", "-X", "broker.address.family=v4", "-m", "60", "-Ce", "-t", "inside"), "tea\n")
    equal(["--tmpfs /tmp" in compose[it].log() for it in ("ottla-2", "ottla-3")], [False, True])
    check_http(app, "ottla-1:9080/metrics", 403, "metrics.security=none")
    check_http(app, "ottla-1:8081/subjects", 403, "registry.security=none")

    run("env", "METRICS_SECURITY=none", "REGISTRY_SECURITY=none", *compose.command, "up", "--wait")
    for name in "ottla-1", "ottla-2", "ottla-3":
        check_http(app, f"{name}:9080/metrics", 200, "ottla_")
        check_http(app, f"{name}:8081/subjects/orders-value/versions", 200, '"version":1', body=SCHEMA)
        check_http(app, f"{name}:9080/api/v1/topics", 403)


def test_commands_find_the_broker_of_their_container(host: Host) -> None:
    files = {"/broker.pem": certificate("DNS:kafka.example")}
    settings = {"LISTENERS": "SASL_SSL://:9093", "ADVERTISED_LISTENERS": "SASL_SSL://localhost:19093", "SSL_KEYSTORE_LOCATION": "/broker.pem"}
    for image, prefix in ("ottla", "OTTLA_SET_"), ("ottla-kafka", "KAFKA_"):
        env = {"OTTLA_ADMIN_PASSWORD": "a long secret", **{prefix + name: value for name, value in settings.items()}}
        check_own_commands(start(Container(host, image, env, files=files)))


def test_any_user_works_with_a_read_only_root(host: Host) -> None:
    for user in "1234", "1234:1234":
        check_own_commands(start(Container(host, "ottla", user=user, read_only=True, options=["--cap-drop=ALL"])))


def test_an_unwritable_data_directory_names_the_cure(host: Host) -> None:
    start(Container(host, "ottla", volumes={"/var/lib/ottla": "used"})).stop()
    volumes: list[str | Path] = ["used", host.directory()]
    for volume in volumes:
        log = Container(host, "ottla", user="1234:0", volumes={"/var/lib/ottla": volume}).refusal(code=4)
        assert "chown -R 1234:0" in log, log
    log = Container(host, "ottla", {"OTTLA_SET_DATA": "/data"}, read_only=True).refusal(code=4)
    assert "Mount a writable volume at /data" in log, log
