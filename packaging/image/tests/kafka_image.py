"""The image `ottla-kafka`, as compose files for `apache/kafka` use it."""

from engine import Container, Host, equal, round_trip, run

# The settings of Apache Kafka's example for a single node.
SINGLE_NODE = {
    "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@broker:29093",
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
    "KAFKA_LISTENERS": "CONTROLLER://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://:19092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
    "KAFKA_LOG_DIRS": "/tmp/kraft-combined-logs",
    "KAFKA_NODE_ID": "1",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
    "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
}
# Unless it is told to wait, ottla gives up after a second in which nothing listens.
OUTWAIT_FIRST_ATTEMPT = "until pidof ottla; do sleep 0.1; done; sleep 2"


def start(broker: Container) -> Container:
    broker.start()
    broker.wait_for_log("Kafka Server started")
    return broker


def test_kafkas_compose_file_with_health_checks(host: Host) -> None:
    broker = Container(host, "ottla-kafka", SINGLE_NODE, ports={9092: 9092})
    broker.shell("nc -z localhost 9092", code=1)
    start(broker)
    broker.shell("""ottla health; nc -z localhost 9092; bash -c '</dev/tcp/broker/19092'
        ./opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092
        until nc -z broker 29093; do sleep 0.1; done""")
    cluster = broker.shell("kafka-cluster.sh cluster-id --bootstrap-server localhost:9092")
    equal(cluster, f"Cluster ID: {SINGLE_NODE['CLUSTER_ID']}\n")
    round_trip("localhost:9092", "localhost:9092")
    round_trip("broker:19092", "broker:19092", Container(host, "ottla", name="app"))
    equal((broker.root / "tmp/kraft-combined-logs/state.db").stat().st_uid, 1000)
    broker.stop()
    equal(start(broker).shell("ottla consume from-host -n 2"), "one\ntwo\n")


def test_output_that_health_checks_search(host: Host) -> None:
    broker = start(Container(host, "ottla-kafka", SINGLE_NODE))
    lines = broker.shell("kafka-broker-api-versions.sh --bootstrap-server broker:19092").splitlines()
    equal([lines[0], lines[-1]], ["broker:19092 (id: 1 rack: null) -> (", ")"])
    assert "\tSaslHandshake(17): 0 to 1 [usable: 1]," in lines, lines
    lines = broker.shell("kafka-metadata-quorum.sh --bootstrap-server broker:19092 describe --status").splitlines()
    equal(lines[:2], [f"ClusterId:              {SINGLE_NODE['CLUSTER_ID']}", "LeaderId:               1"])
    for call in "kafka-broker-api-versions", "kafka-metadata-quorum describe --status":
        equal(broker.shell(f"{call} --command-config /missing || echo failed"), "failed\n")


def test_help_and_version_need_no_broker(host: Host) -> None:
    tools = Container(host, "ottla-kafka")
    assert "--create" in tools.shell("kafka-topics.sh --help")
    versions = tools.shell("for it in /opt/kafka/bin/*; do $it --help >&2; $it --version; done")
    equal(set(versions.splitlines(keepends=True)), {tools.shell("ottla --version")})


def test_an_init_container_that_starts_before_the_broker(host: Host) -> None:
    broker = Container(host, "ottla-kafka", SINGLE_NODE)
    init = Container(host, "ottla-kafka", {"B": "--bootstrap-server=PLAINTEXT://broker:19092"}, "init")
    create = "/opt/kafka/bin/kafka-topics.sh $B --create --topic jobs --partitions 2 --replication-factor 1"
    init.command = ["sh", "-c", f"{create} --config retention.ms=7654321"]
    init.start()
    init.shell(OUTWAIT_FIRST_ATTEMPT)
    broker.start()
    equal(init.wait_for_exit(), 0)
    init.remove()
    init.shell(f"""{create} --if-not-exists
        kafka-topics $B --alter --topic jobs --partitions 3
        kafka-configs $B --alter --entity-type topics --entity-name jobs --add-config 'cleanup.policy=[compact,delete],segment.ms=999999'
        kafka-topics $B --describe --topic jobs | grep 7654321
        kafka-configs $B --describe --topic jobs | grep compact,delete
        echo a:b | kafka-console-producer.sh $B --topic jobs --property parse.key=true --property key.separator=:""")
    consume = "kafka-console-consumer.sh $B --topic jobs --group g --from-beginning --max-messages 1 --property print.key=true"
    equal(init.shell(f"{consume}; kafka-consumer-groups $B --list"), "a\tb\ng\n")
    describe = "kafka-consumer-groups $B --describe --group"
    assert "CURRENT-OFFSET" in init.shell(f"{describe} g")
    equal(init.shell("kafka-topics $B --list --exclude-internal"), "jobs\n")
    equal(init.shell("kafka-topics $B --delete --topic jobs >&2; kafka-topics $B --list --topic jobs"), "\n")
    assert "--bootstrap-server" in init.shell("kafka-topics --list --zookeeper localhost:2181", code=1)


def test_no_variables(host: Host) -> None:
    broker = start(Container(host, "ottla-kafka", ports={9092: 9092}))
    round_trip("localhost:9092", "localhost:9092")
    broker.shell("test -f /var/lib/kafka/data/state.db; echo a | kafka-console-producer --topic new")
    equal(broker.shell("kafka-console-consumer --topic other --timeout-ms 100"), "")


def test_health_checks_leave_no_zombies(host: Host) -> None:
    broker = start(Container(host, "ottla-kafka"))
    orphan = broker.shell("sleep 0.2 & echo $!").strip()
    broker.shell(f"while test -e /proc/{orphan}; do sleep 0.1; done")


def test_a_script_as_the_first_process(host: Host) -> None:
    volume = host.directory({"list-topics": '#!/bin/sh\nexec kafka-topics --list "$@"'})
    (volume / "list-topics").chmod(0o755)
    init = Container(host, "ottla-kafka", name="init", command=["list-topics", "--unknown"], volumes={"/usr/local/bin": volume})
    assert "not a recognized option" in init.refusal(code=1)
    init.command = ["list-topics"]
    init.start()
    init.shell("until pidof ottla; do sleep 0.1; done")
    run("docker", "kill", "--signal=INT", init.name)
    equal(init.wait_for_exit(), 143)


def test_the_console_consumer_outlasts_an_outage(host: Host) -> None:
    broker = start(Container(host, "ottla-kafka", SINGLE_NODE))
    broker.shell("echo before | kafka-console-producer --topic t")
    flags = "--bootstrap-server broker:19092 --topic t --from-beginning --consumer-property default.api.timeout.ms=5000"
    consumer = Container(host, "ottla-kafka", name="app", command=["kafka-console-consumer", *flags.split()])
    consumer.start()
    consumer.wait_for_log("before")
    broker.stop()
    consumer.wait_for_log("Still trying")
    start(broker).shell("echo resumed | kafka-console-producer --topic t")
    consumer.wait_for_log("resumed")


def test_variables_override_the_mounted_file_and_declare_topics(host: Host) -> None:
    env = {"KAFKA_NUM_PARTITIONS": "4", "KAFKA_A_B__C___D-E": "x=", "KAFKA_HEAP_OPTS": "-Xmx1G"}
    env |= {"KAFKA_CREATE_TOPICS": "a:3:1, b:1:1:compact,c"}
    mounted = "num.partitions=2\nadvertised.listeners = \\\n  PLAINTEXT://broker:9000"
    broker = Container(host, "ottla-kafka", env, files={"/mnt/shared/config/server.properties": mounted})
    written = start(broker).shell("cat /opt/kafka/config/server.properties").splitlines()
    assert {"a.b_c-d-e=x=", "num.partitions=4", "node.id=1", "listeners=PLAINTEXT://0.0.0.0:9000"} <= set(written), written
    equal(broker.shell("ottla topic list -b broker:9000 -o plain | cut -f 1,2"), "a\t3\nb\t1\nc\t4\n")
    assert "compact" in broker.shell("ottla topic describe b -b broker:9000")


def test_variables_of_older_images(host: Host) -> None:
    env = {"KAFKA_ADVERTISED_HOST_NAME": "broker", "KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"}
    env |= {"KAFKA_CREATE_TOPICS": "a:1:1:compact,delete;b:2:1", "KAFKA_CREATE_TOPICS_SEPARATOR": ";"}
    broker = start(Container(host, "ottla-kafka", env))
    equal(broker.shell("kafka-topics --list --exclude-internal"), "a\nb\n")
    round_trip("localhost:9092", "broker:9092", broker)


def test_a_volume_that_belongs_to_root(host: Host) -> None:
    volume = host.directory()
    broker = Container(host, "ottla-kafka", volumes={"/var/lib/kafka/data": volume})
    volume.chmod(0o700)
    assert "may have Ottla's data" in broker.refusal()
    volume.chmod(0o755)
    (volume / "state.db").touch()
    assert "has Ottla's data" in broker.refusal()
    (volume / "state.db").unlink()
    assert 'give the service `user: "0"`' in broker.refusal()
    # The first start writes where release 0.5.0 did.
    broker.command = ["sh", "-c", "test -e /tmp/kafka-logs/state.db || export OTTLA_SET_DATA=/tmp/kafka-logs; exec /etc/kafka/docker/run"]
    for script in "ottla topic create kept", "ottla topic describe kept":
        start(broker).shell(f"{script}; test -f /tmp/kafka-logs/state.db")
        broker.wait_for_log("is lost when the container is removed")
        broker.stop()


def test_leftover_variables_of_bitnami(host: Host) -> None:
    env = {"KAFKA_CFG_NUM_PARTITIONS": "4", "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "A:PLAINTEXT"}
    broker = Container(host, "ottla-kafka", SINGLE_NODE | env)
    assert "partitions" not in start(broker).shell("cat /opt/kafka/config/server.properties")
    broker.wait_for_log("warning: KAFKA_CFG_NUM_PARTITIONS")


def test_variables_that_apaches_image_ignores(host: Host) -> None:
    env = {
        "CUSTOM_INIT_SCRIPT": "exit 1",
        "KAFKA_CFG_LISTENERS": "SSL://:9093",
        "KAFKA_CREATE_TOPICS": "a:many:1,b:1:1,huge:200000:1",
        "KAFKA_SASL_ENABLED_MECHANISM": "PLAIN",
    }
    broker = start(Container(host, "ottla-kafka", SINGLE_NODE | env | {"OTTLA_SET_MEMORY": "64MiB"}))
    equal(broker.shell("ottla health >&2; kafka-topics --list --exclude-internal"), "b\n")
    for warning in "KAFKA_CFG_LISTENERS", "a:many:1", "cannot create the topic huge", "ignores KAFKA_SASL_ENABLED_MECHANISM,":
        broker.wait_for_log(warning)


def test_refusals(host: Host) -> None:
    volumes = {it: host.directory({"meta.properties": "version=1\n"}, owner=1000) for it in ("/var/lib/kafka/data", "/tmp/kafka-logs")}
    broker = Container(host, "ottla-kafka", SINGLE_NODE, volumes=volumes)
    for variable, expected in [
        ("KAFKA_LOG_DIRS=", "/tmp/kafka-logs has Apache Kafka's files"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093", "several nodes"),
        ("KAFKA_PROCESS_ROLES=controller", "needs other nodes"),
        ("KAFKA_LOG_DIRS=/var/lib/kafka/data", "Apache Kafka's files"),
        ("KAFKA_NUM_PARTITIONS=many", 'KAFKA_NUM_PARTITIONS: invalid value "many"'),
    ]:
        errors = broker.exec("/etc/kafka/docker/run", variable, code=2)
        assert expected in errors, errors
    equal(broker.shell("ls /var/lib/kafka/data"), "meta.properties\n")
