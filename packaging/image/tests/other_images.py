"""The image `ottla-kafka` in the place of the images of Bitnami, wurstmeister, Strimzi and Redpanda."""

import shlex

from engine import Compose, Container, Host, contains, equal, round_trip, run
from kafka_image import SINGLE_NODE, start

BITNAMI = {
    "KAFKA_CFG_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CFG_LISTENERS": "CLIENT://:9092,CONTROLLER://:9093",
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:PLAINTEXT",
    "KAFKA_CFG_NODE_ID": "0",
    "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
}
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


def logs_in(broker: Container, mechanism: str, user: str, password: str, port: int = 9092) -> bool:
    """Whether the user can create a topic. Any failure but a refused login fails the test."""
    login = f"-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism={mechanism} -X sasl.username={user} -X sasl.password={password}"
    output = broker.shell(f"ottla topic create {user} --if-not-exists -b localhost:{port} {login} 2>&1 && echo created || true")
    assert output.endswith("created\n") or "refused the credentials" in output, output
    return output.endswith("created\n")


def keeps_records_in_a_new_container(broker: Container) -> None:
    start(broker).shell("ottla topic create kept; echo tea | ottla produce kept")
    broker.remove()
    equal(start(broker).shell("ottla consume kept --until end"), "tea\n")


def test_bitnamis_scripts_and_volume(host: Host) -> None:
    scripts = "/opt/bitnami/scripts/kafka"
    command = ["sh", "-c", f"{scripts}/setup.sh && exec {scripts}/entrypoint.sh {scripts}/run.sh"]
    files = {"/docker-entrypoint-initdb.d/count.sh": "echo once >> /bitnami/kafka/count"}
    broker = Container(host, "ottla-kafka", BITNAMI, command=command, user="1001", volumes={"/bitnami": "data"}, files=files)
    keeps_records_in_a_new_container(broker)
    equal(broker.shell("/opt/bitnami/kafka/bin/kafka-topics.sh --list --exclude-internal; cat /bitnami/kafka/count"), "kept\nonce\n")


def test_bitnamis_users_follow_its_variables(host: Host) -> None:
    env = {"KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:SASL_PLAINTEXT", "KAFKA_CLIENT_USERS": "ann,bob", "KAFKA_CLIENT_PASSWORDS": "a,b"}
    broker = start(Container(host, "ottla-kafka", BITNAMI | env, volumes={"/bitnami/kafka": "data"}))
    assert logs_in(broker, "PLAIN", "ann", "a") and logs_in(broker, "SCRAM-SHA-256", "bob", "b")
    assert not logs_in(broker, "PLAIN", "user", "bitnami")
    broker.shell("kafka-topics.sh --list --command-config /opt/bitnami/kafka/config/producer.properties | grep bob")
    broker.remove()
    broker.env |= {"KAFKA_CLIENT_USERS": "ann", "KAFKA_CLIENT_PASSWORDS": "new"}
    assert logs_in(start(broker), "SCRAM-SHA-512", "ann", "new")
    assert not logs_in(broker, "PLAIN", "ann", "a") and not logs_in(broker, "SCRAM-SHA-256", "bob", "b")


def test_users_of_jaas_and_of_the_entry_script(host: Host) -> None:
    env = {
        "KAFKA_LISTENERS": "A://:9092,B://:9093",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "A:SASL_PLAINTEXT,B:SASL_PLAINTEXT",
        "KAFKA_LISTENER_NAME_B_PLAIN_SASL_JAAS_CONFIG": f'{PLAIN} user_ann="other" user_bob="b";',
        "KAFKA_OPTS": "-Djava.security.auth.login.config=/jaas",
        "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN,SCRAM-SHA-256",
    }
    script = """zookeeper-server-start.sh -daemon zookeeper.properties; cub zk-ready localhost:2181 60
        kafka-storage format -t id -c /etc/kafka/kafka.properties --add-scram='SCRAM-SHA-256=[name=cy,password=c]'
        kafka-configs.sh --zookeeper zk:2181 --alter --add-config 'SCRAM-SHA-256=[password=d]' --entity-type users --entity-name di
        exec start-kafka.sh"""
    files = {"/jaas": f'KafkaServer {{ {PLAIN} user_ann="a" user_di="unused"; }};'}
    broker = start(Container(host, "ottla-kafka", env, command=["sh", "-ec", script], files=files))
    assert logs_in(broker, "PLAIN", "ann", "a") and logs_in(broker, "PLAIN", "bob", "b", 9093)
    assert logs_in(broker, "PLAIN", "ann", "other", 9093) and not logs_in(broker, "PLAIN", "ann", "a", 9093)
    assert not logs_in(broker, "PLAIN", "bob", "b") and not logs_in(broker, "SCRAM-SHA-256", "ann", "a")
    assert logs_in(broker, "SCRAM-SHA-256", "cy", "c") and logs_in(broker, "SCRAM-SHA-256", "di", "d")
    assert not logs_in(broker, "PLAIN", "di", "unused")
    broker.wait_for_log('"di" keeps its stored password')
    broker.shell("ottla user remove cy --yes -X sasl.mechanism=PLAIN -X sasl.username=ann -X sasl.password=a")
    broker.stop()
    assert not logs_in(start(broker), "SCRAM-SHA-256", "cy", "c") and logs_in(broker, "SCRAM-SHA-256", "di", "d")


def test_wurstmeisters_init_script(host: Host) -> None:
    env = {
        "CUSTOM_INIT_SCRIPT": f"""echo 'KafkaServer {{ {PLAIN} user_ann="a"; }};' > /tmp/jaas
            echo sasl.enabled.mechanisms=PLAIN >> $KAFKA_HOME/config/server.properties
            export KAFKA_OPTS=-Djava.security.auth.login.config=/tmp/jaas; apk add curl""",
        "KAFKA_LISTENERS": "SASL_PLAINTEXT://:9092",
        "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-256",
        "KAFKA_ZOOKEEPER_CONNECT": "localhost:2181",
    }
    broker = start(Container(host, "ottla-kafka", env))
    assert logs_in(broker, "PLAIN", "ann", "a")
    broker.wait_for_log("CUSTOM_INIT_SCRIPT has failed with the exit code 127")


def test_the_printed_command_imports_kafkas_files(host: Host) -> None:
    source = start(Container(host, "ottla-kafka", user="root", volumes={"/export": (export := host.directory())}))
    source.shell("""ottla topic create old; echo tea | ottla produce old; ottla storage backup /tmp/copy --data /var/lib/kafka/data
        for it in a b; do ottla storage export /export/$it/data --data /tmp/copy; done; chown -R 1001:0 /export; chmod -R a+rX /export""")
    project = Compose(host, f"""services:
      bitnami: {{image: localhost/ottla-kafka, volumes: ["{export}/a:/bitnami/kafka"]}}
      apache: {{image: localhost/ottla-kafka, volumes: ["{export}/b/data:/var/lib/kafka/data"]}}""")
    for service in "bitnami", "apache":
        project.run("up", "--detach", service)
        refused = project[service]
        equal(refused.wait_for_exit(), 2)
        (command,) = (line for line in refused.log().splitlines() if "--volumes-from" in line)
        run(*shlex.split(command.replace("CONTAINER", refused.name)))
        project.up(service)
        project[service].wait_for_log("Kafka Server started")
        equal(project[service].shell("ottla consume old --until end"), "tea\n")


def test_a_volume_of_another_user_names_the_cure(host: Host) -> None:
    volumes = {"/bitnami/kafka": host.directory(owner=1001)}
    assert 'give the service `user: "1001"`' in Container(host, "ottla-kafka", BITNAMI, volumes=volumes).refusal()
    start(Container(host, "ottla-kafka", BITNAMI, volumes=volumes, user="1001")).shell("test -f /bitnami/kafka/ottla/state.db")


def test_a_read_only_mount_names_the_cure(host: Host) -> None:
    # The owner differs too, but chown would not help.
    mount = f"--volume={host.directory(owner=1001)}:/bitnami/kafka:ro"
    log = Container(host, "ottla-kafka", BITNAMI, options=[mount]).refusal()
    contains(log, "/bitnami/kafka is mounted, but user 1000 cannot write there: mount a writable volume there$")


def test_a_closed_folder_in_the_volume_is_reported(host: Host) -> None:
    volume = host.directory({"data/meta.properties": ""}, owner=1001)
    volume.chmod(0o777)
    (volume / "data").chmod(0o700)
    assert "cannot open /bitnami/kafka/data" in Container(host, "ottla-kafka", BITNAMI, volumes={"/bitnami/kafka": volume}).refusal()


def test_any_user_with_a_read_only_root(host: Host) -> None:
    env = SINGLE_NODE | {"KAFKA_LISTENERS": "PLAINTEXT://:9000", "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://broker:9000"}
    broker = Container(host, "ottla-kafka", env, user="4321:4321", read_only=True, volumes={"/kafka": "data"})
    keeps_records_in_a_new_container(broker)
    broker.shell("ottla health")


def test_strimzis_command(host: Host) -> None:
    script = """./bin/kafka-storage.sh format --standalone -t $(bin/kafka-storage.sh random-uuid) -c config/server.properties
        exec bin/kafka-server-start.sh config/server.properties --override advertised.listeners=PLAINTEXT://localhost:29092"""
    leftover = {"KAFKA_LISTENERS": "PLAINTEXT://:1234"}
    start(Container(host, "ottla-kafka", leftover, command=["sh", "-ec", script], ports={29092: 9092}))
    round_trip("localhost:29092", "localhost:29092")


def test_redpandas_command_registry_and_volume(host: Host) -> None:
    command = [
        "redpanda start", "--smp 1", "--kafka-addr in://0.0.0.0:9092,out://0.0.0.0:19092",
        "--advertise-kafka-addr", "in://broker:9092,out://localhost:19092", "--schema-registry-addr=in://0.0.0.0:8081,out://0.0.0.0:18081",
    ]
    broker = Container(host, "ottla-kafka", command=command, ports={19092: 19092, 18081: 18081}, volumes={"/var/lib/redpanda/data": "data"})
    keeps_records_in_a_new_container(broker)
    broker.wait_for_log("Successfully started Redpanda!")
    round_trip("localhost:19092", "localhost:19092")
    equal(run("curl", "-fsS", "http://localhost:18081/subjects").strip(), "[]")
    app = Container(host, "ottla-kafka", name="app")
    equal(app.shell("curl -fs http://broker:9644/v1/status/ready; curl -f broker:8081/subjects").strip(), '{"status":"ready"}[]')
    app.shell("nc -z broker 8082")
    app.shell("for it in 8082/topics 9644/v1/security/users 8081/api/v1/topics 9080/api/v1/topics; do ! curl -f broker:$it || exit 1; done")
    app.command = ["topic create orders --brokers broker:9092"]
    app.start()
    equal(app.wait_for_exit(), 0)
    broker.shell("ottla topic describe orders")
