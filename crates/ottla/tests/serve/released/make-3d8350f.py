#!/usr/bin/env python3
"""Writes 3d8350f.tar.gz and 3d8350f-cluster.tar.gz beside this file. ../data_of_3d8350f.rs lists their contents.

    make-3d8350f.py OTTLA MINIO POSTGRES_BIN

OTTLA is the binary of commit 3d8350f, and POSTGRES_BIN the directory of initdb. The script also needs curl.
It starts its own servers on loopback. The archives stand for data that users have, so do not replace them
with those of a later commit.
"""
import contextlib
import gzip
import os
import re
import shutil
import socket
import struct
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

OTTLA, MINIO, POSTGRES_BIN = (Path(word).resolve() for word in sys.argv[1:])
HOUR = 3_600_000
CENTURY = 100 * 365 * 24 * HOUR
FIRST_TIME = 1_700_000_000_000
KEY, SECRET = "key-for-tests", "secret-for-tests"
SETTINGS = [
    "http.listen=off",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "log.cleaner.backoff.ms=100",
]
# Kafka's codes for a leader or coordinator that is not ready.
RETRIABLE = {3, 5, 6, 14, 15, 16, 51}
GZIP, TRANSACTIONAL = 1, 16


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


class Broker:
    def __init__(self, port, process):
        self.port, self.process = port, process

    def ask(self, command, lines=""):
        return run(OTTLA, *command.split(), "-b", f"127.0.0.1:{self.port}", input=lines, text=True, env={})

    def call(self, key, version, body, error_at=-2):
        """Repeats a request until it succeeds, and returns the body of the response."""
        request = struct.pack(">hhi", key, version, 1) + string("fixture") + body
        for _ in range(600):
            with connect(self.port) as connection, connection.makefile("rb") as reader:
                connection.sendall(struct.pack(">i", len(request)) + request)
                response = reader.read(int.from_bytes(reader.read(4), "big"))[4:]
            (error,) = struct.unpack_from(">h", response, error_at)
            if error not in RETRIABLE:
                break
            time.sleep(0.1)
        assert error == 0, f"API {key}: error {error}"
        return response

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
    port, settings = free_port(), [f"--set={setting}" for setting in SETTINGS]
    words = [OTTLA, "serve", f"--listen=127.0.0.1:{port}", *settings, *flags]
    with server(port, *words, env=variables or {}) as process:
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
    broker.produce("prices", 0, range(31), price)
    wait_until(lambda: len(broker.ask("consume prices --until end -q").splitlines()) == 5)
    broker.ask("config unset -t prices max.compaction.lag.ms")
    broker.ask("user add alice", "password-of-alice\n")
    broker.ask("acl add -u alice -t orders --operation read")
    broker.ask("quota set -u alice consumer_byte_rate=1000000")
    broker.ask("config set --all-brokers message.max.bytes=500000")
    broker.ask("config set -g billing consumer.session.timeout.ms=50000")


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


def finish(broker):
    """Makes the last changes, and kills the broker."""
    broker.ask("consume orders -g billing --until end -q")
    broker.ask("group reset-offsets audit -t orders:1 --to 7 --yes")
    broker.ask("topic delete-records orders -p 1 --before 5 --yes")
    broker.ask("topic delete deleted --yes")
    broker.ask("config unset -t sarama segment.ms")
    broker.transact("open", 18, 30)
    broker.produce("payments", 0, [20], named("plain"))
    broker.process.kill()


def mqtt(port, client, packets):
    """Sends packets of MQTT 3.1.1 in a session that stays, and waits for the answer to each."""
    with connect(port) as connection, connection.makefile("rb") as reader:
        for first, body in [(0x10, string("MQTT") + b"\4\0\0\0" + string(client)), *packets]:
            connection.sendall(bytes([first, len(body)]) + body)
            reader.read(reader.read(2)[1])
        connection.sendall(b"\xe0\0")
        reader.read()


def publish(topic, payload, retain=False):
    return 0x32 | retain, string(topic) + b"\0\1" + payload.encode()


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


def make_directory(folder):
    port, small = free_port(), "--set=wal.max=16MiB"
    flags = [f"--data={folder}/ottla-data", small, f"--mqtt=127.0.0.1:{port}"]
    flags += [f"--set=mqtt.max.session.expiry.ms={CENTURY}", "--set=wal.bypass.bytes=1GiB"]
    with serve(flags) as broker, serve([f"--data={folder}/source", small]) as source:
        create(broker)
        write(broker, 0)
        source.ask("topic create mirrored --set retention.ms=-1")
        source.produce("mirrored", 0, range(10), named("copy"))
        ends = [f"--from=127.0.0.1:{source.port}", f"--to=127.0.0.1:{broker.port}"]
        run(OTTLA, "mirror", "run", "--until-equal", *ends, env={})
        source.produce("mirrored", 0, range(10, 15), named("copy"))
        broker.ask("topic create mqtt --if-not-exists")
        broker.ask("config set -t mqtt retention.ms=-1")
        mqtt(port, "display", [(0x82, b"\0\1" + string("alarms/#") + b"\1")])
        mqtt(port, "sensor", [publish("alarms/door", "first"), publish("state/door", "open", retain=True)])
        write(broker, 1)
        flush(broker, folder / "ottla-data")
        write(broker, 2)
        mqtt(port, "sensor", [publish("alarms/door", "second"), publish("state/lamp", "on", retain=True)])
        finish(broker)
    pack("3d8350f.tar.gz", folder)


def make_cluster(folder, database_port, bucket_port):
    database = f"postgres://ottla@127.0.0.1:{database_port}/postgres"
    endpoint = f"http://127.0.0.1:{bucket_port}"
    flags = [f"--cluster={database}", "--bucket=s3://ottla/fixture", "--node-id=7"]
    keys = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
    variables = {"AWS_ENDPOINT_URL": endpoint, "AWS_REGION": "us-east-1", **keys}

    def sql(statement):
        return run(POSTGRES_BIN / "psql", "-XAtq", database, "-c", statement, text=True).strip()

    def get(path):
        login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"{KEY}:{SECRET}"]
        unsigned = ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        return run("curl", "-fsS", "--noproxy", "*", "--retry", "5", *login, *unsigned, f"{endpoint}/ottla{path}")

    get("")
    with serve(flags, variables) as broker:
        create(broker)
        write(broker, 0)
    # A broker makes segments of runs after six hours, and merges fresh runs after ten minutes. These two
    # updates save the wait. Nothing else writes to the database behind the broker's back.
    sql(f"UPDATE ottla.object SET written_at = written_at - {7 * HOUR}")
    with serve(flags, variables) as broker:
        wait_until(lambda: sql("SELECT count(*) FROM ottla.object") == "0")
        write(broker, 1)
    sql(f"UPDATE ottla.object SET written_at = written_at - {HOUR}")
    with serve(flags, variables) as broker:
        wait_until(lambda: sql("SELECT count(*) FROM ottla.object WHERE level = 0") == "0")
        write(broker, 2)
        finish(broker)

    options = ["--schema=ottla", "--no-owner", "--rows-per-insert=1024"]
    dump = run(POSTGRES_BIN / "pg_dump", *options, database, text=True)
    # The test sends the dump as one query, which cannot contain commands of psql.
    (folder / "database.sql").write_text(re.sub(r"(?m)^\\(un)?restrict .*\n", "", dump))
    for key in re.findall("<Key>fixture/(.*?)</Key>", get("").decode()):
        path = folder / "bucket" / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(get(f"/fixture/{key}"))
    pack("3d8350f-cluster.tar.gz", folder)


def main(work):
    for name in ["directory", "cluster", "postgres", "minio/ottla"]:
        (work / name).mkdir(parents=True)
    make_directory(work / "directory")

    # Postgres refuses to run as root.
    user = "postgres" if os.geteuid() == 0 else None
    if user:
        work.chmod(0o755)
        shutil.chown(work / "postgres", user)
    owner = {"user": user, "cwd": work / "postgres"}
    run(POSTGRES_BIN / "initdb", "-D.", "-Uottla", "-Atrust", "-EUTF8", "--no-locale", "--no-sync", **owner)
    database, bucket = free_port(), free_port()
    postgres = [POSTGRES_BIN / "postgres", "-D.", "-F", "-h127.0.0.1", f"-p{database}", "-k", ""]
    minio = [MINIO, "server", "--quiet", f"--address=127.0.0.1:{bucket}", work / "minio"]
    variables = {"HOME": str(work), "MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET}
    variables.update(MINIO_UPDATE="off", MINIO_BROWSER="off", MINIO_CALLHOME_ENABLE="off", MINIO_CI_CD="on")
    with server(database, *postgres, **owner), server(bucket, *minio, env=variables):
        make_cluster(work / "cluster", database, bucket)


with tempfile.TemporaryDirectory() as temporary:
    main(Path(temporary))
