#!/usr/bin/env python3
"""Writes the archives of a release beside this file. ../data_of_COMMIT.rs lists their contents.

    make.py COMMIT OTTLA MINIO POSTGRES_BIN

COMMIT is 3d8350f, 445ca8d, 4f40bbb, 847560c, 3b8623a or 6b8b3d1, OTTLA its binary, and POSTGRES_BIN the directory of initdb.
The script also needs curl and faketime. It starts its own servers on loopback. The archives stand for data that
users have, so do not replace them with those of a later commit.
"""
import contextlib
import gzip
import os
import re
import shutil
import socket
import sqlite3
import struct
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

COMMIT = sys.argv[1]
OTTLA, MINIO, POSTGRES_BIN = (Path(word).resolve() for word in sys.argv[2:])
SINCE_0_3 = COMMIT != "3d8350f"
SINCE_0_4 = SINCE_0_3 and COMMIT != "445ca8d"
SINCE_0_5 = SINCE_0_4 and COMMIT != "4f40bbb"
SINCE_0_6 = SINCE_0_5 and COMMIT != "847560c"
SINCE_0_7 = SINCE_0_6 and COMMIT != "3b8623a"
HOUR = 3_600_000
CENTURY = 100 * 365 * 24 * HOUR
FIRST_TIME = 1_700_000_000_000
KEY, SECRET = "key-for-tests", "secret-for-tests"
SETTINGS = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "log.cleaner.backoff.ms=100",
]
# Kafka's codes for a leader or coordinator that is not ready.
RETRIABLE = {3, 5, 6, 14, 15, 16, 51}
GZIP, TRANSACTIONAL = 1, 16
ACCEPT, RELEASE, REJECT = b"\1", b"\2", b"\3"
# Each process of Ottla gets these.
clock_variables: dict[str, str] = {}


def run(*words, **options):
    return subprocess.run(list(map(str, words)), check=True, stdout=subprocess.PIPE, **options).stdout


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "waited in vain"
        time.sleep(0.1)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def connect(port):
    return socket.create_connection(("127.0.0.1", port), 60)


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def server(port, *words, **options):
    process = subprocess.Popen(list(map(str, words)), stdout=subprocess.DEVNULL, **options)
    try:
        wait_until(lambda: listens(port))
        yield process
    finally:
        process.terminate()
        process.wait()


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def varint(number):
    rest, encoded = (number << 1) ^ (number >> 63), b""
    while rest > 127:
        rest, encoded = rest >> 7, encoded + bytes([rest & 127 | 128])
    return encoded + bytes([rest])


def crc32c(data):
    value = 0xFFFFFFFF
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = (value >> 1) ^ (0x82F63B78 if value & 1 else 0)
    return value ^ 0xFFFFFFFF


def batch(records, attributes, producer):
    """Each record is a timestamp, a key and a value. Like sarama, this gives gzip no greatest timestamp."""
    first, body = records[0][0], b""
    for delta, (timestamp, *texts) in enumerate(records):
        fields = b"".join(varint(-1) if it is None else varint(len(it)) + it.encode() for it in texts)
        record = b"\0" + varint(timestamp - first) + varint(delta) + fields + b"\0"
        body += varint(len(record)) + record
    greatest, body = (-1, gzip.compress(body)) if attributes & GZIP else (records[-1][0], body)
    rest = struct.pack(">hiqqqhii", attributes, len(records) - 1, first, greatest, *producer, len(records)) + body
    return struct.pack(">qiibI", 0, len(rest) + 9, 0, 2, crc32c(rest)) + rest


def one_partition(topic, partition):
    return struct.pack(">i", 1) + string(topic) + struct.pack(">ii", 1, partition)


def compact(text):
    """A short string of a flexible request."""
    return bytes([len(text) + 1]) + text.encode()


def array(*items):
    """A short array of a flexible request."""
    return bytes([len(items) + 1]) + b"".join(items)


class Broker:
    def __init__(self, port, process):
        self.port, self.process = port, process
        self.connection = connect(port)

    def ask(self, command, lines=""):
        words = [OTTLA, *command.split(), "-b", f"127.0.0.1:{self.port}"]
        return run(*words, input=lines, text=True, errors="replace", env=clock_variables)

    def call(self, key, version, body, error_at=-2):
        """Repeats a request until it succeeds, and returns the body of the response."""
        request = struct.pack(">hhi", key, version, 1) + string("fixture") + body
        for _ in range(600):
            with self.connection.makefile("rb") as reader:
                self.connection.sendall(struct.pack(">i", len(request)) + request)
                response = reader.read(int.from_bytes(reader.read(4), "big"))[4:]
            (error,) = struct.unpack_from(">h", response, error_at)
            if error not in RETRIABLE:
                break
            time.sleep(0.1)
        assert error == 0, f"API {key}: error {error}"
        return response

    def call_as_member(self, key, group, epoch, body):
        """Sends version 1 of a flexible request for the member `one`."""
        member = compact(group) + compact("one") + struct.pack(">i", epoch)
        return self.call(key, 1, b"\0" + member + body + b"\0", error_at=5)

    def produce(self, topic, partition, offsets, record, attributes=0, producer=(-1, -1, -1)):
        """Writes one batch. The function `record` gives the record for each offset."""
        records = batch([record(offset) for offset in offsets], attributes, producer)
        body = string("payer") if attributes & TRANSACTIONAL else b"\xff\xff"
        body += struct.pack(">hi", -1, 30_000) + one_partition(topic, partition)
        response = self.call(0, 3, body + struct.pack(">i", len(records)) + records, error_at=-22)
        assert struct.unpack_from(">q", response, -20) == (offsets[0],)

    def transact(self, outcome, offset, position):
        """Writes two records to `payments`, and moves the group `ledger` to this position."""
        name = string("payer")
        instance = self.call(22, 0, name + struct.pack(">i", 60_000), error_at=4)[6:]
        self.call(24, 0, name + instance + one_partition("payments", 0))
        producer = (*struct.unpack(">qh", instance), 0)
        self.produce("payments", 0, [offset, offset + 1], named(outcome), TRANSACTIONAL, producer)
        self.call(25, 0, name + instance + string("ledger"))
        commit = one_partition("orders", 0) + struct.pack(">q", position) + string("")
        self.call(28, 0, name + string("ledger") + instance + commit)
        if outcome != "open":
            self.call(26, 0, name + instance + bytes([outcome == "committed"]))


@contextlib.contextmanager
def serve(flags, variables=None):
    port, given = free_port(), {flag.split("=")[1] for flag in flags if flag.startswith("--set=")}
    settings = [f"--set={it}" for it in [*SETTINGS, "http.listen=off"] if it.split("=")[0] not in given]
    words = [OTTLA, "serve", f"--listen=127.0.0.1:{port}", *settings, *flags]
    with server(port, *words, env=clock_variables | (variables or {})) as process:
        broker = Broker(port, process)
        broker.ask("topic list")
        yield broker


def named(word):
    return lambda offset: (FIRST_TIME + offset, None, f"{word} {offset}")


def price(offset):
    key = f"key-{offset % 5 if offset <= 30 else offset}"
    return FIRST_TIME + offset, key, None if offset == 30 else f"price {offset}"


def create(broker):
    for topic in [
        "orders -p 2",
        "payments",
        "large",
        "deleted",
        f"sarama -p 2 --set segment.ms={HOUR // 2}",
        f"prices --set cleanup.policy=compact --set delete.retention.ms={CENTURY} --set max.compaction.lag.ms=100",
    ]:
        broker.ask(f"topic create {topic} --set retention.ms=-1")
    broker.produce("deleted", 0, [0], named("deleted"))
    if SINCE_0_5:
        broker.ask("group reset-offsets archive -t deleted --to 1 --yes")
    broker.produce("prices", 0, range(31), price)
    wait_until(lambda: len(broker.ask("consume prices --until end -q").splitlines()) == 5)
    broker.ask("config unset -t prices max.compaction.lag.ms")
    broker.ask("user add alice", "password-of-alice\n")
    broker.ask("acl add -u alice -t orders --operation read")
    broker.ask("quota set -u alice consumer_byte_rate=1000000")
    broker.ask("config set --all-brokers message.max.bytes=500000")
    broker.ask("config set -g billing consumer.session.timeout.ms=50000")
    if SINCE_0_7:
        # Schema ids begin with 1 only in the first run of a broker.
        add_schemas(broker)


def write(broker, stage):
    """Each of the three stages adds the same number of records to each topic."""
    for partition in range(2):
        broker.produce("orders", partition, range(stage * 10, stage * 10 + 10), named("order"))
        for base in range(stage * 12, stage * 12 + 12, 3):
            is_gzip = partition == 1 or base % 6 == 3
            start = FIRST_TIME + (stage + 24 * is_gzip) * HOUR
            record = lambda offset: (start + offset * 1000, None, f"event {offset}")
            broker.produce("sarama", partition, range(base, base + 3), record, GZIP * is_gzip)
    broker.produce("prices", 0, [31 + stage], price)
    # A cluster uploads a batch of this size, and puts the others into rows.
    broker.produce("large", 0, [stage], named("." * 70_000))
    broker.transact("committed", stage * 6, stage + 1)
    broker.transact("aborted", stage * 6 + 3, 20)


def add_schemas(broker):
    broker.ask("topic create typed --set confluent.value.schema.validation=true --set retention.ms=-1")
    order = '{"type":"record","name":"Order","fields":[{"name":"item","type":"string"}%s]}'
    broker.ask("schema add typed-value -", order % "")
    broker.ask("produce typed --schema", '{"item":"tea"}')
    broker.ask("schema add typed-value -", order % ',{"name":"count","type":"int","default":1}')
    broker.ask("produce typed --schema", '{"item":"jam","count":2}')
    broker.ask("schema delete typed-value 1 --yes")
    broker.ask("schema config typed-value --level full --mode readonly")
    broker.ask("schema add money -", 'syntax = "proto3"; message Money { int32 cents = 1; }')
    paid = 'syntax = "proto3"; import "money.proto"; message Paid { Money sum = 1; }'
    broker.ask("schema add paid - -r money.proto=money", paid)
    broker.ask("schema add document -", '{"type":"object","required":["a"]}')
    broker.ask("schema add removed -", '"string"')
    broker.ask("schema delete removed --permanent --yes")


def add_members(broker):
    """Leaves members in a streams group, a share group, and a KIP-848 group that also has a classic member."""
    for kind in ["streams", "share", "consumer"]:
        broker.ask(f"config set --all-brokers group.{kind}.max.session.timeout.ms={HOUR}")
        broker.ask(f"config set --all-brokers group.{kind}.session.timeout.ms={HOUR}")
    broker.ask("config set -g app streams.initial.rebalance.delay.ms=0")
    null, no_tags, timeout, orders = b"\0", b"\0", struct.pack(">i", HOUR), array(compact("orders"))
    topology = b"\1" + bytes(4) + array(compact("0") + orders + array() * 5 + no_tags) + no_tags
    process = compact("process") + b"\xff" + null * 3 + b"\0"
    broker.call_as_member(88, "app", 0, bytes(4) + null * 2 + timeout + topology + array() * 3 + process)
    broker.call_as_member(76, "workers", 0, null + array(compact("jobs")))
    broker.call_as_member(68, "mixed", 0, null * 2 + timeout + orders + null * 2 + array())
    subscription = struct.pack(">hi", 0, 1) + string("prices") + bytes(4)
    protocols = struct.pack(">i", 1) + string("range") + struct.pack(">i", len(subscription)) + subscription
    timeouts = struct.pack(">ii", HOUR // 2, HOUR)
    broker.call(11, 1, string("mixed") + timeouts + string("") + string("consumer") + protocols, error_at=0)


def share_partition(broker: Broker, topic: str) -> Callable[..., bytes]:
    """Returns a function that encodes partition 0 of the topic with its acknowledgements."""
    metadata = broker.call(3, 13, b"\0" + array(bytes(16) + compact(topic) + b"\0") + bytes(3), error_at=-3)
    topic_id = metadata.split(compact(topic))[1][:16]
    return lambda *acknowledgements: array(topic_id + array(bytes(4) + array(*acknowledgements) + b"\0") + b"\0")


def add_queues(broker):
    """The topics `dlq.jobs` and `reminders` do not exist, so their records wait in the database."""
    for setting in [
        "share.auto.offset.reset=earliest",
        f"share.retry.backoff.ms={HOUR} share.retry.backoff.max.ms={HOUR}",
        "errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true",
    ]:
        broker.ask(f"config set -g workers {setting}")
    broker.produce("jobs", 0, range(6), named("job"))
    jobs = share_partition(broker, "jobs")
    fetch = struct.pack(">5i", 30_000, 1, 1 << 20, 10, 10) + jobs() + array()
    assert b"job 5" in broker.call_as_member(78, "workers", 0, fetch)
    first = struct.pack(">qq", 0, 3) + array(ACCEPT, RELEASE, ACCEPT, REJECT) + b"\0"
    broker.call_as_member(79, "workers", 1, jobs(first, struct.pack(">qq", 5, 5) + array(ACCEPT) + b"\0"))
    broker.ask(f"produce later --header deliver-at={FIRST_TIME + CENTURY}", "not due")
    broker.ask(f"produce later --header deliver-at={FIRST_TIME}", "due")
    # The broker moves both kinds of records into its database in the background.
    time.sleep(3)


def use_features_of_0_3(broker):
    for topic in [
        "jobs",
        "later --set schedule.target=reminders",
        "transfers -p 2 --set order.view=all-transfers",
    ]:
        broker.ask(f"topic create {topic} --set retention.ms=-1")
    for place, partition in enumerate([1, 0, 0, 1]):
        broker.ask(f"produce transfers -p {partition}", f"transfer {place}")
    if not SINCE_0_7:
        add_schemas(broker)
    add_members(broker)
    add_queues(broker)


def add_pages(broker: Broker) -> None:
    """Releases every second task, until the queue's window has too many runs for its row."""
    broker.ask("topic create tasks --set retention.ms=-1")
    back_off = f"share.retry.backoff.ms={HOUR} share.retry.backoff.max.ms={HOUR}"
    broker.ask(f"config set -g paged share.auto.offset.reset=earliest {back_off}")
    broker.call_as_member(76, "paged", 0, b"\0" + array(compact("tasks")))
    tasks = share_partition(broker, "tasks")
    fetch = struct.pack(">5i", 30_000, 1, 1 << 20, 100, 100) + tasks() + array()
    for turn, base in enumerate(range(0, 3000, 100)):
        broker.produce("tasks", 0, range(base, base + 100), lambda _: (FIRST_TIME, None, "task"))
        assert broker.call_as_member(78, "paged", 2 * turn, fetch).count(b"task") == 100
        outcomes = struct.pack(">qq", base, base + 99) + array(*[ACCEPT, RELEASE] * 50) + b"\0"
        broker.call_as_member(79, "paged", 2 * turn + 1, tasks(outcomes))


def use_features_of_0_4(broker: Broker) -> None:
    add_pages(broker)
    broker.ask("config set -t orders deletion.protection.enable=true")
    broker.ask("acl add -u bob -t orders --operation read --host 127.0.0.0/8")


def add_paused_queue(broker: Broker) -> None:
    """Fails four jobs, and discards the first and the third dead letter. A fifth job arrives during the pause."""
    broker.ask("queue create emails -p 1 --set share.delivery.count.limit=1 --set retention.ms=-1")
    broker.produce("emails", 0, range(4), named("email"))
    worker = [OTTLA, "queue", "work", "emails", "--idle=0s", "-b", f"127.0.0.1:{broker.port}"]
    run(*worker, "--", shutil.which("false"), env=clock_variables)
    wait_until(lambda: len(broker.ask("queue dead-letters emails -o plain").splitlines()) == 4)
    broker.ask("queue discard emails 0:0 0:2")
    broker.ask("queue pause emails")
    broker.produce("emails", 0, [4], named("email"))


def commit(broker: Broker, group: str, topic: str, offset: int, epoch: int = -1) -> None:
    """Commits an offset of partition 0. With an epoch, the member `one` commits it."""
    member = compact(group) + struct.pack(">i", epoch) + compact("one" if epoch >= 0 else "") + b"\0"
    partition = struct.pack(">iqi", 0, offset, -1) + compact("") + b"\0"
    broker.call(8, 9, b"\0" + member + array(compact(topic) + array(partition) + b"\0") + b"\0", error_at=-5)


def begin_to_read(broker: Broker, topic: str, group: str) -> None:
    """Creates a topic of four records. The group gets a member, which commits the first one."""
    broker.ask(f"topic create {topic}")
    broker.produce(topic, 0, range(4), named(topic))
    subscription = struct.pack(">i", HOUR) + array(compact(topic))
    joined = broker.call_as_member(68, group, 0, b"\0\0" + subscription + b"\0\0" + array())
    # The epoch follows the member id, which may be null.
    (epoch,) = struct.unpack_from(">i", joined, 8 + max(joined[8], 1))
    commit(broker, group, topic, 1, epoch)


def use_features_of_0_6(broker: Broker) -> None:
    begin_to_read(broker, "visits", "tracker")
    broker.ask("topic delete visits --yes")
    # A cluster notes only the time of the second commit.
    for _ in range(2):
        commit(broker, "idle", "orders", 9)
    broker.ask("topic create kept --set retention.ms=-1 --set retention.wait.for.groups=idle")
    broker.ask("user add carol", "password-of-carol\n")
    broker.ask("acl add -u carol -t mqtt --operation write --host 127.0.0.1")


def backdate_letter(forwards, lanes):
    """A dead letter is due when it is written. This statement lets the tests pass on a machine with an earlier clock."""
    # The pages of queues are in the same table, with their numbers in `due`.
    letters = f"due > {FIRST_TIME} AND lane IN (SELECT number FROM {lanes} WHERE has_dead_letters)"
    return f"UPDATE {forwards} SET due = {FIRST_TIME} WHERE {letters}"


@contextlib.contextmanager
def shifted_clock(shift: str) -> Iterator[None]:
    """Moves the clock of each Ottla. A script cannot change the times in state.db, because only a broker can write its checksums."""
    library = run("faketime", "-m", "now", "printenv", "LD_PRELOAD", text=True).strip()
    clock_variables.update(LD_PRELOAD=library, FAKETIME=shift, FAKETIME_DONT_FAKE_MONOTONIC="1")
    yield
    clock_variables.clear()


def finish(broker):
    """Makes the last changes."""
    if SINCE_0_3:
        use_features_of_0_3(broker)
    broker.ask("consume orders -g billing --until end -q")
    broker.ask("group reset-offsets audit -t orders:1 --to 7 --yes")
    broker.ask("topic delete-records orders -p 1 --before 5 --yes")
    broker.ask("topic delete deleted --yes")
    broker.ask("config unset -t sarama segment.ms")
    if SINCE_0_4:
        use_features_of_0_4(broker)
    if SINCE_0_5:
        add_paused_queue(broker)
    if SINCE_0_6:
        use_features_of_0_6(broker)
    broker.transact("open", 18, 30)
    broker.produce("payments", 0, [20], named("plain"))


def mqtt(port, client, packets, login=()):
    """Sends packets of MQTT 3.1.1 in a session that stays, and waits for the answer to each."""
    hello = string("MQTT") + bytes([4, 0xC0 if login else 0, 0, 0]) + b"".join(map(string, [client, *login]))
    wait_until(lambda: listens(port))
    with connect(port) as connection, connection.makefile("rb") as reader:
        for first, body in [(0x10, hello), *packets]:
            connection.sendall(bytes([first, len(body)]) + body)
            reader.read(reader.read(2)[1])
        connection.sendall(b"\xe0\0")
        reader.read()


def publish(topic, payload, retain=False):
    return 0x32 | retain, string(topic) + b"\0\1" + payload.encode()


def mqtt_flags(port):
    return [f"--mqtt=127.0.0.1:{port}", f"--set=mqtt.max.session.expiry.ms={CENTURY}"]


def begin_mqtt(broker, port):
    def has_saved(key):
        return key in broker.ask("consume __mqtt_state --until end -q -f %k")

    wait_until(lambda: listens(port))
    broker.ask("topic create mqtt --if-not-exists")
    broker.ask("config set -t mqtt retention.ms=-1")
    mqtt(port, "display", [(0x82, b"\0\1" + string("alarms/#") + b"\1")])
    if SINCE_0_3:
        mqtt(port, "guard", [(0x82, b"\0\1" + string("$share/guards/alarms/#") + b"\1")])
        # The journal parks the sessions within ten seconds. Only then does it store matches for their filters.
        time.sleep(11)
    mqtt(port, "sensor", [publish("alarms/door", "first"), publish("state/door", "open", retain=True)])
    if SINCE_0_3:
        wait_until(lambda: has_saved("matches:") and has_saved("retained:"))


def leave_will(broker: Broker, port: int) -> socket.socket:
    """Connects carol with a retained will, which only her ACL for this host permits. Keep the result until the broker ends."""
    fields = ["camera", "state/camera", "gone", "carol", "password-of-carol"]
    body = string("MQTT") + b"\4\xec\0\0" + b"".join(map(string, fields))
    connection = connect(port)
    connection.sendall(bytes([0x10, len(body)]) + body)
    assert connection.recv(4) == b"\x20\2\0\0"
    wait_until(lambda: "$owner" in broker.ask("consume __mqtt_state --until end -q"))
    return connection


def finish_mqtt(broker, port):
    if SINCE_0_6:
        broker.client_with_will = leave_will(broker, port)
    mqtt(port, "sensor", [publish("alarms/door", "second"), publish("state/lamp", "on", retain=True)])


def without_owner(entry):
    entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
    return entry


def pack(name, folder):
    with tarfile.open(Path(__file__).with_name(name), "w:gz") as archive:
        for path in sorted(folder.iterdir()):
            archive.add(path, path.name, filter=without_owner)


def flush(broker, data):
    """Fills the write-ahead log until all earlier records are in segments, and a checkpoint lists them."""
    broker.ask("topic create filler")
    for _ in range(16):
        broker.ask("produce filler -q", ("." * 400_000 + "\n") * 3)
    broker.ask("topic delete filler --yes")
    wait_until(lambda: not any(path.stat().st_size > 400_000 for path in data.glob("logs/*/*.log")))


def add_segments(broker: Broker, topic: str, flags: str = "") -> None:
    """Creates a topic whose next flush writes three segments of ten records."""
    broker.ask(f"topic create {topic} --set retention.ms=-1 --set segment.ms=1 {flags}")
    for base in range(0, 30, 10):
        broker.produce(topic, 0, range(base, base + 10), named(topic))


def add_tiered(broker: Broker, data: Path) -> None:
    """Writes three segments, flushes all topics, and waits until the first two are only in the bucket."""
    add_segments(broker, "tiered", "--set remote.storage.enable=true")
    flush(broker, data)
    (last,) = (path for path in data.glob(f"logs/*/{20:020}.log") if b"tiered" in path.read_bytes())
    broker.ask("config unset -t tiered segment.ms")
    broker.ask("config set -t tiered local.retention.bytes=0")
    wait_until(lambda: list(last.parent.glob("*.log")) == [last])


def restart_without_sorting(running: contextlib.ExitStack, flags: list[str]) -> Broker:
    """The new broker seals its records within a second, and leaves them unsorted as it would under heavy load."""
    running.close()
    return running.enter_context(serve(flags, {"OTTLA_TEST_SORTING": "never"}))


def restart_without_base(running: contextlib.ExitStack, broker: Broker, flags: list[str], bucket: Path) -> Broker:
    """Kills the broker after its base. The next one stores no base, so each of its moments needs its link."""
    wait_until(lambda: any(bucket.glob(f"bases/{~3 % 2**64:016x}/*")))
    broker.process.kill()
    running.close()
    # The announcement takes the claim 4. A file in the place of this folder fails the first upload of each base.
    obstacle = bucket / f"state/{5:016x}"
    obstacle.touch()
    running.callback(obstacle.unlink)
    return running.enter_context(serve(flags, {"OTTLA_TEST_SORTING": "never"}))


def mirror(source: Broker, target: Broker) -> None:
    """Copies ten records. Since 0.7.0, a mirror continues in a restored target only if it was running, so this one is killed."""
    words = [str(OTTLA), "mirror", "run", f"--from=127.0.0.1:{source.port}", f"--to=127.0.0.1:{target.port}"]
    if not SINCE_0_7:
        run(*words, "--until-equal", env=clock_variables)
        return
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, env=clock_variables) as command:
        try:
            wait_until(lambda: "ottla-mirror" in target.ask("group list -o plain"))
            wait_until(lambda: "mirrored\t0\t10\t" in target.ask("group describe ottla-mirror -o plain"))
        finally:
            command.kill()


def make_directory(folder, has_bucket=False):
    port, small, data = free_port(), "--set=wal.max=16MiB", folder / "ottla-data"
    flags = [f"--data={data}", small, *mqtt_flags(port), "--set=wal.bypass.bytes=1GiB"]
    if has_bucket:
        (folder / "bucket").mkdir()
        flags += [f"--bucket=file://{folder}/bucket", "--set=log.retention.check.interval.ms=100"]
    with contextlib.ExitStack() as running:
        broker = running.enter_context(serve(flags))
        source = running.enter_context(serve([f"--data={folder}/source", small]))
        create(broker)
        write(broker, 0)
        source.ask("topic create mirrored --set retention.ms=-1")
        source.produce("mirrored", 0, range(10), named("copy"))
        mirror(source, broker)
        source.produce("mirrored", 0, range(10, 15), named("copy"))
        begin_mqtt(broker, port)
        if SINCE_0_5 and not has_bucket:
            add_segments(broker, "timed")
        if SINCE_0_4:
            (add_tiered if has_bucket else flush)(broker, data)
            write(restart_without_sorting(running, flags), 1)
            wait_until(lambda: any(data.glob("wal/*.directory")))
            # With a bucket, this start uploads a base with the sealed files.
            broker = restart_without_sorting(running, flags)
        else:
            write(broker, 1)
            flush(broker, data)
        if SINCE_0_5 and has_bucket:
            broker = restart_without_base(running, broker, flags, folder / "bucket")
            # The announcement delays the link, so the cut after the link has these batches.
            write(broker, 2)
            wait_until(lambda: any(folder.glob(f"bucket/cuts/{5:016x}/{1:016x}-*")))
        else:
            write(broker, 2)
        finish(broker)
        finish_mqtt(broker, port)
        if SINCE_0_3 and not SINCE_0_4:
            with contextlib.closing(sqlite3.connect(data / "state.db")) as state, state:
                state.execute(backdate_letter("forwards", "lanes"))
            run(OTTLA, "storage", "backup", "backup", cwd=folder, env=clock_variables)
        # A stop uploads the last changes.
        if not has_bucket:
            broker.process.kill()
    if SINCE_0_7 and not has_bucket:
        # The backup estimates its restore point from these times, which must agree with the broker's clock.
        for path in [*data.iterdir(), *data.glob("wal/*"), *data.glob("checkpoint/*")]:
            os.utime(path, (path.stat().st_atime, path.stat().st_mtime - 2 * 365 * 24 * 3600))
    if SINCE_0_4 and not has_bucket:
        # During a backup, a running broker would seal the last records too.
        run(OTTLA, "storage", "backup", "backup", cwd=folder, env=clock_variables)
    # The reserve has no content, and a start creates it again.
    for reserve in folder.glob("*/state.db-reserve"):
        reserve.unlink()
    pack(f"{COMMIT}-tiered.tar.gz" if has_bucket else f"{COMMIT}.tar.gz", folder)


def make_spool(folder: Path) -> None:
    """One command sends a line, and is killed with two more in its spool. The next one ends without a broker."""
    with tempfile.TemporaryDirectory() as data, serve([f"--data={data}"]) as broker:
        broker.ask("topic create logs")
        words = [str(OTTLA), "produce", "logs", f"--spool={folder}/spool", "-b", f"127.0.0.1:{broker.port}"]
        with subprocess.Popen(words, stdin=subprocess.PIPE, bufsize=0, env=clock_variables) as command:
            assert command.stdin
            command.stdin.write(b"sent\n")
            progress = struct.pack(">qq", 1, 1)
            wait_until(lambda: any(it.read_bytes().startswith(progress) for it in folder.rglob("progress")))
            broker.process.kill()
            broker.process.wait()
            command.stdin.write(b"first\nsecond\n")
            wait_until(lambda: any(b"second" in it.read_bytes() for it in folder.rglob("lines-*")))
            command.kill()
        run(*words, "--timeout=1ms", input=b"third\n", env=clock_variables)
    pack(f"{COMMIT}-spool.tar.gz", folder)


class ClusterServers:
    """The database of a cluster, and its bucket if there is a port for it."""

    def __init__(self, database_port: int, bucket_port: int | None):
        self.database = f"postgres://ottla@127.0.0.1:{database_port}/postgres"
        self.endpoint = f"http://127.0.0.1:{bucket_port}" if bucket_port else None
        self.flags = [f"--cluster={self.database}"]
        self.variables: dict[str, str] = {}
        if self.endpoint:
            self.flags.append("--bucket=s3://ottla/fixture")
            self.variables.update(AWS_ENDPOINT_URL=self.endpoint, AWS_REGION="us-east-1")
            self.variables.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET)

    def sql(self, statement: str) -> str:
        return run(POSTGRES_BIN / "psql", "-XAtq", self.database, "-c", statement, text=True).strip()

    def get(self, path: str) -> bytes:
        login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"{KEY}:{SECRET}"]
        unsigned = ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        return run("curl", "-fsS", "--noproxy", "*", "--retry", "5", *login, *unsigned, f"{self.endpoint}/ottla{path}")

    def save(self, folder: Path) -> None:
        """Writes a dump of the database, and a file for each object."""
        options = ["--schema=ottla", "--no-owner", "--rows-per-insert=1024", "--exclude-table-data=ottla.reserve"]
        dump = run(POSTGRES_BIN / "pg_dump", *options, self.database, text=True)
        # Older versions of psql do not know these commands.
        (folder / "database.sql").write_text(re.sub(r"(?m)^\\(un)?restrict .*\n", "", dump))
        for key in re.findall("<Key>fixture/(.*?)</Key>", self.get("").decode() if self.endpoint else ""):
            path = folder / "bucket" / key
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(self.get(f"/fixture/{key}"))


def make_cluster(folder, database_port, bucket_port=None):
    servers = ClusterServers(database_port, bucket_port)
    flags, variables, sql = [*servers.flags, "--node-id=7"], servers.variables, servers.sql
    port = free_port()
    if SINCE_0_3:
        flags += [*mqtt_flags(port), "--set=cluster.balance.interval.ms=1000"]

    def count_aged(condition):
        """Ignores new objects, because MQTT writes its state after a start."""
        before = int(time.time() * 1000) - HOUR
        return sql(f"SELECT count(*) FROM ottla.object WHERE written_at < {before} AND {condition}")

    def begin(flags):
        with serve(flags, variables) as broker:
            create(broker)
            write(broker, 0)
            if SINCE_0_3:
                begin_mqtt(broker, port)

    sql("DROP SCHEMA IF EXISTS ottla CASCADE")
    if bucket_port:
        servers.get("")
        begin(flags)
    else:
        single = folder.with_name("single")
        begin([f"--data={single}", *mqtt_flags(port)])
        run(OTTLA, "cluster", "import", single, *servers.flags, env=clock_variables)
    # A broker makes segments of runs after six hours, and merges fresh runs after ten minutes. These two
    # updates save the wait. Only they and `backdate_letter` change what the broker has written.
    sql(f"UPDATE ottla.object SET written_at = written_at - {7 * HOUR}")
    with serve(flags, variables) as broker:
        wait_until(lambda: count_aged("true") == "0")
        write(broker, 1)
    sql(f"UPDATE ottla.object SET written_at = written_at - {HOUR}")
    with serve(flags, variables) as broker:
        wait_until(lambda: count_aged("level = 0") == "0")
        write(broker, 2)
        finish(broker)
        if SINCE_0_3:
            finish_mqtt(broker, port)
            sql(backdate_letter("ottla.forward", "ottla.lane"))
        broker.process.kill()
    servers.save(folder)
    pack(f"{COMMIT}-{folder.name}.tar.gz", folder)


@contextlib.contextmanager
def postgres(work: Path, *flags: str, **options) -> Iterator[int]:
    """Runs Postgres in a new folder of `work`, and yields its port."""
    (work / "postgres").mkdir()
    # Postgres refuses to run as root.
    user = "postgres" if os.geteuid() == 0 else None
    if user:
        work.chmod(0o755)
        shutil.chown(work / "postgres", user)
    owner = {"user": user, "cwd": work / "postgres"}
    run(POSTGRES_BIN / "initdb", "-D.", "-Uottla", "-Atrust", "-EUTF8", "--no-locale", "--no-sync", **owner)
    port = free_port()
    with server(port, POSTGRES_BIN / "postgres", "-D.", "-F", "-h127.0.0.1", f"-p{port}", "-k", "", *flags, **owner, **options):
        yield port


@contextlib.contextmanager
def minio(work: Path) -> Iterator[int]:
    """Runs MinIO with the bucket `ottla` in a new folder of `work`, and yields its port."""
    (work / "minio/ottla").mkdir(parents=True)
    port = free_port()
    variables = {"HOME": str(work), "MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET}
    variables.update(MINIO_UPDATE="off", MINIO_BROWSER="off", MINIO_CALLHOME_ENABLE="off", MINIO_CI_CD="on")
    with server(port, MINIO, "server", "--quiet", f"--address=127.0.0.1:{port}", work / "minio", env=variables):
        yield port


def main(work):
    for name in ["directory", "tiered", "spool", "cluster", "without-bucket"]:
        (work / name).mkdir()
    if SINCE_0_4:
        # This takes the place of `backdate_letter`.
        with shifted_clock("-2y"):
            make_directory(work / "directory")
            make_directory(work / "tiered", has_bucket=True)
            make_spool(work / "spool")
    else:
        make_directory(work / "directory")

    with postgres(work) as database, minio(work) as bucket:
        make_cluster(work / "cluster", database, bucket)
        if SINCE_0_3:
            make_cluster(work / "without-bucket", database)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
