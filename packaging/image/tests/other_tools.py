"""The stand-ins for Redpanda's `rpk`, and for Confluent's `cub`, `ub` and `dub`."""

import json
import re

from engine import Container, Host, certificate, contains, equal, neighbour
from kafka_image import OUTWAIT_FIRST_ATTEMPT, SINGLE_NODE, start

# No listener has the usual port.
REDPANDA = "rpk redpanda start --kafka-addr 0.0.0.0:29092 --advertise-kafka-addr broker:29092".split()


def test_rpk_is_healthy_only_if_a_broker_answers(host: Host) -> None:
    broker, init = start(Container(host, "ottla-kafka", command=REDPANDA)), neighbour(host)
    broker.shell("set -o pipefail; rpk cluster health | grep -qE 'Healthy:.+true'")
    for address in "-X admin.hosts=broker:9644", "--api-urls broker", "--brokers=broker:29092":
        contains(init.shell(f"rpk cluster health --exit-when-healthy {address}"), "^Healthy: +true$")
    # An orphan of each health check would stay as a zombie.
    parents = broker.shell("rpk cluster health --brokers localhost > /dev/null; cub sr-ready localhost 8081 60; ps -o ppid")
    assert "1" not in parents.split(), parents
    contains(broker.shell("rpk cluster info"), r"^BROKERS\n=======\nID    HOST    PORT\n0\*    broker  29092$")
    for address in "", "--brokers localhost:29092", "-X admin.hosts=broker:8081":
        equal(init.shell(f"rpk cluster health {address} || echo $?"), "1\n")
    equal(init.shell("rpk cluster info || echo $?; rpk topic list || echo $?"), "1\n1\n")
    init.shell("rpk topic delete orders", code=1)


def test_rpk_manages_topics(host: Host) -> None:
    start(Container(host, "ottla-kafka", SINGLE_NODE))
    init = neighbour(host, RPK_BROKERS="broker:19092")
    created = init.shell("rpk topic create orders a -p3 -r 1 -c cleanup.policy=compact,delete --topic-config=segment.ms=600000")
    equal(created, "TOPIC   STATUS\norders  OK\na       OK\n")
    init.shell("rpk cluster config set default_topic_partitions 2; rpk cluster config set log_retention_ms -- -1")
    contains(init.shell("rpk topic create a b --config retention.ms=1 || echo $?"), "^a +TOPIC_ALREADY_EXISTS: .*\nb +OK\n1$")
    contains(init.shell("rpk topic describe b"), "^retention.ms +-1 +DEFAULT_CONFIG$")
    init.shell("""rpk topic create a --if-not-exists; rpk topic add-partitions orders --num 2
        rpk topic alter-config orders --set retention.ms=3600000 --delete segment.ms""")
    described = init.shell("rpk topic describe orders")
    contains(described, "^NAME +orders\nPARTITIONS +5\nREPLICAS +1$")
    equal(re.findall(r"(\S+) +(\S+) +DYNAMIC_TOPIC_CONFIG", described), [("cleanup.policy", "compact,delete"), ("retention.ms", "3600000")])
    contains(init.shell("rpk topic delete a missing"), "^a +OK\nmissing +UNKNOWN_TOPIC_OR_PARTITION")
    init.shell("rpk topic describe a", code=1)
    listed = init.shell("RPK_BROKERS=localhost:1 rpk -X brokers=broker:19092 topic list")
    equal(listed, "NAME    PARTITIONS  REPLICAS\nb       2           1\norders  5           1\n")


def test_rpk_waits_for_a_broker_to_create_a_topic(host: Host) -> None:
    broker = start(Container(host, "ottla-kafka", SINGLE_NODE))
    # A relay opens the port late. A broker's start could take longer than rpk waits.
    created = neighbour(host).shell(f"""({OUTWAIT_FIRST_ATTEMPT}; busybox nc -ll -p 9000 -e /usr/bin/nc broker 19092) &> /dev/null &
        rpk topic create orders --brokers 127.0.0.1:9000""")
    equal(created, "TOPIC   STATUS\norders  OK\n")
    broker.shell("ottla topic describe orders")


def test_rpk_produces_and_consumes(host: Host) -> None:
    broker = start(Container(host, "ottla-kafka"))
    value = r'{"offset":7,"headers":[{"name":"é \\ %s $(id)"}]}'
    broker.shell("rpk topic create orders")
    broker.exec("rpk", "topic", "produce", "orders", "-k", "-k=1", "-H", "from:a:b", text=value + "\n")
    broker.shell("echo two | rpk topic produce orders")
    first: dict[str, object] = {"key": "-k=1", "value": value, "headers": [{"key": "from", "value": "a:b"}]}
    second: dict[str, object] = {"value": "two"}
    for offset, fields in enumerate([first, second]):
        record = json.loads(broker.shell(f"rpk topic consume orders -n1 -o {offset}"))
        assert record.pop("timestamp") > 0
        equal(record, dict(fields, topic="orders", partition=0, offset=offset))
    equal(broker.shell(r"rpk topic consume orders -o :end -f '%o %v\n'"), f"0 {value}\n1 two\n")


def test_rpk_logs_in_and_creates_users(host: Host) -> None:
    command = "rpk start --set redpanda.enable_sasl=true --set redpanda.superusers=[root]".split()
    broker = start(Container(host, "ottla-kafka", {"RP_BOOTSTRAP_USER": "root:secret"}, command=command))
    contains(broker.shell("rpk cluster health"), "^Healthy: +true$")
    init = neighbour(host, RPK_USER="root", RPK_PASS="secret")
    equal(init.shell("rpk security user create shop --password 'a =b' -X admin.hosts=broker:9644"), 'Created user "shop".\n')
    broker.shell("rpk acl user create mail -p other --user root --password secret")
    init.shell("""rpk cluster info --brokers broker -X user=shop -X 'pass=a =b'
        rpk cluster info --brokers broker --user mail --password other --sasl-mechanism scram-sha-512""")
    contains(init.shell("rpk cluster info --brokers broker -X pass=wrong", code=1), "refused the credentials")


def test_rpk_and_cub_use_tls(host: Host) -> None:
    pem = certificate("DNS:broker")
    env = {"KAFKA_ADVERTISED_LISTENERS": "SSL://broker:9093", "KAFKA_SSL_KEYSTORE_LOCATION": "/broker.pem", "KAFKA_SSL_KEYSTORE_TYPE": "PEM"}
    start(Container(host, "ottla-kafka", env, files={"/broker.pem": pem}))
    init = neighbour(host, REDPANDA_BROKERS="broker:9093")
    init.write("/ca.pem", pem[pem.index("-----BEGIN CERTIFICATE"):])
    init.write("/client.properties", "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location=/ca.pem\n")
    contains(init.shell("cub kafka-ready -b broker:9093 -c /client.properties 1 60; rpk cluster info -X tls.ca=/ca.pem"), "broker  9093$")
    contains(init.shell("rpk cluster info -X tls.enabled=true", code=1), "certificate")


def test_unknown_calls_are_refused(host: Host) -> None:
    init = neighbour(host)
    for call, message in {
        "rpk transform deploy": "support rpk transform",
        "rpk topic delete -r '.*'": "support -r",
        "rpk topic create a --dry": "support --dry",
        "rpk topic create": "0 arguments",
        "rpk topic create a -p": "-p needs a value",
        "rpk topic add-partitions a -n 1+1": "positive number",
        "rpk topic consume a -f '%v{hex}'": "support --format",
        "rpk topic list -X tls.insecure_skip_verify=true": "support -X tls.insecure_skip_verify",
        "rpk cluster config set enable_sasl true": "cannot change enable_sasl",
        "rpk cluster config set node_id 1": "support changes of node_id",
    }.items():
        contains(init.shell(call, code=1), message)
    for call in "dub template a b", "cub kafka-ready 1 soon", "cub kafka-ready 1 1 -b", "cub sr-ready localhost 1 1 --secure":
        contains(init.shell(call, code=2), "ub supports:")


def test_cub_waits_for_services(host: Host) -> None:
    script = "echo waiting; cub kafka-ready -b PLAINTEXT://broker:19092 1 100 && kafka-topics --zookeeper zookeeper:2181 --create --topic orders"
    setup = Container(host, "ottla-kafka", name="setup", command=["bash", "-c", script])
    setup.start()
    setup.wait_for_log("waiting")
    broker = start(Container(host, "ottla-kafka", SINGLE_NODE | {"OTTLA_SET_REGISTRY_LISTEN": "127.0.0.1:8081"}))
    equal(setup.wait_for_exit(), 0)
    broker.shell("""ottla topic describe orders; ub kafka-ready 1 60 -z zookeeper:2181; cub sr-ready localhost 8081 60
        dub wait broker 19092 60; cub zk-ready localhost:1,broker:19092/kafka 60""")
    contains(broker.shell("cub kafka-ready -b broker:19092 3 0", code=1), "Expected 3 brokers, but found 1")
    for call in "cub kafka-ready -b localhost:1 1", "cub sr-ready localhost 9080", "cub zk-ready localhost", "dub wait localhost 1":
        contains(broker.shell(f"{call} 0", code=1), "is not ready")
