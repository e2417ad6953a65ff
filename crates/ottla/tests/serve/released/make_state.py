#!/usr/bin/env python3
"""Writes the archives with the positions, notes and routes of 0.7.0 beside this file. ../state_of_6b8b3d1.rs lists their contents.

    make_state.py 6b8b3d1 OTTLA MINIO POSTGRES_BIN

The arguments are those of make.py. Some of this state expires within days, so the single brokers run with a clock that is 50 years ahead.
"""
import contextlib
import http.server
import re
import shutil
import sqlite3
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from make import (
    CENTURY, COMMIT, FIRST_TIME, HOUR, OTTLA, REJECT, Broker, ClusterServers, array, clock_variables, commit, compact,
    free_port, minio, mqtt, mqtt_flags, named, one_partition, pack, postgres, run, serve, share_partition, shifted_clock, string,
    wait_until,
)

SETTINGS = [
    "--set=super.users=User:ANONYMOUS;User:root",
    "--set=admin.password=password-of-admin",
    "--set=queue.max.dead.letter.topics=0",
    "--set=alert.name=fixture",
    "--set=alert.group.stuck.ms=1000",
]
SMALL = "--set=wal.max=16MiB"
# A function that returns the stored notes, documents of groups, and names of routes, as one text.
Stored = Callable[[], str]


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def ottla(*words: object, **variables: str) -> None:
    run(OTTLA, *words, env=clock_variables | variables)


def create(broker: Broker, topic: str) -> None:
    broker.ask(f"topic create {topic} --set retention.ms=-1")


def make_restored(work: Path, data: Path) -> None:
    """Fills `data` from a backup, which leaves a gap in `events`. Only the original broker serves MQTT."""
    port, original = free_port(), f"--data={work}/original"
    with serve([*SETTINGS, SMALL, original, *mqtt_flags(port)]) as broker:
        for user in ["root", "dave", "erin", "frank"]:
            broker.ask(f"user add {user} --yes", f"password-of-{user}\n")
        broker.ask("acl add -u dave -t events --operation read")
        for user in ["erin", "frank"]:
            broker.ask(f"acl add -u {user} -t mqtt --operation read")
            mqtt(port, user, [(0x82, b"\0\1" + string("alarms/#") + b"\1")], login=[user, f"password-of-{user}"])
        create(broker, "events")
        broker.produce("events", 0, range(5), named("event"))
        commit(broker, "auditor", "events", 2)
        wait_until(lambda: all(it in broker.ask("consume __mqtt_state --until end -q -f %k") for it in ["erin", "frank"]))
        ottla("storage", "backup", work / "backup", original)
    ottla("storage", "restore", work / "backup", f"--data={data}")
    # The first start appends the gaps.
    with serve([*SETTINGS, SMALL, f"--data={data}"]):
        pass


def join(broker: Broker, group: str, topic: str, partitions: int) -> int:
    """Adds the member `one`, which asks for its offsets. Returns its epoch."""
    subscription = struct.pack(">i", HOUR) + array(compact(topic))
    joined = broker.call_as_member(68, group, 0, b"\0\0" + subscription + b"\0\0" + array())
    ask_for_offsets(broker, group, topic, partitions)
    # The epoch follows the member id, which may be null.
    return struct.unpack_from(">i", joined, 8 + max(joined[8], 1))[0]


def ask_for_offsets(broker: Broker, group: str, topic: str, partitions: int) -> None:
    indexes = struct.pack(f">{partitions + 1}i", partitions, *range(partitions))
    broker.call(9, 2, string(group) + struct.pack(">i", 1) + string(topic) + indexes)


def begin_at_end(broker: Broker, topic: str, partition: int) -> None:
    """Sends the requests of a consumer with `auto.offset.reset=latest`."""
    asked = one_partition(topic, partition)
    end = broker.call(2, 1, struct.pack(">i", -1) + asked + struct.pack(">q", -1), error_at=-18)[-8:]
    limits = struct.pack(">4ib", -1, 0, 0, 1 << 20, 0)
    broker.call(1, 4, limits + asked + end + struct.pack(">i", 1 << 20), error_at=18 + len(topic))


def add_positions(broker: Broker, stored: Stored) -> None:
    for setting in ["max.session.timeout.ms", "session.timeout.ms"]:
        broker.ask(f"config set --all-brokers group.consumer.{setting}={HOUR}")

    create(broker, "readings -p 3")
    broker.produce("readings", 0, range(3), named("reading"))
    broker.produce("readings", 1, range(4), named("reading"))
    epoch = join(broker, "steady", "readings", 3)
    for partition in range(3):
        begin_at_end(broker, "readings", partition)
    wait_until(lambda: '"positions":{"0":3,"1":4,"2":0}' in stored())
    broker.produce("readings", 0, [3, 4], named("reading"))
    commit(broker, "steady", "readings", 5, epoch)
    broker.produce("readings", 1, [4, 5], named("reading"))
    broker.produce("readings", 2, [0, 1], named("reading"))

    create(broker, "grown -p 1")
    broker.produce("grown", 0, range(3), named("grown"))
    broker.ask("consume grown -g stopped --until end -q")
    broker.ask("topic alter grown -p 2 --yes")
    broker.produce("grown", 1, range(2), named("grown"))

    join(broker, "tailing", "young", 1)
    create(broker, f"young --set message.timestamp.after.max.ms={CENTURY}")
    # A group without commits loses its position when the records there are old.
    broker.produce("young", 0, range(2), lambda offset: (FIRST_TIME + CENTURY, None, f"young {offset}"))
    ask_for_offsets(broker, "tailing", "young", 1)

    consumer = Broker(broker.port, broker.process)
    consumer.call(10, 0, string("waiting"), error_at=0)
    # The topic is missing, so this asks for the error of the whole response.
    consumer.call(3, 13, b"\0" + array(bytes(16) + compact("awaited") + b"\0") + bytes(3), error_at=-3)
    wait_until(lambda: '"awaited"' in stored())


def add_loss(broker: Broker, stored: Stored) -> None:
    create(broker, "trimmed")
    broker.produce("trimmed", 0, range(10), named("trimmed"))
    commit(broker, "late", "trimmed", 2)
    broker.ask("topic delete-records trimmed --before 5 --yes")
    wait_until(lambda: re.search(r'"losses":\[\{', stored()))


def remove_users(broker: Broker) -> None:
    broker.ask("user disconnect frank")
    for user in ["admin", "root", "erin"]:
        broker.ask(f"user remove {user} --yes")


def add_routes(broker: Broker, stored: Stored) -> None:
    broker.ask("queue create emails -p 1 --set share.delivery.count.limit=1 --set retention.ms=-1")
    broker.produce("emails", 0, range(4), named("email"))
    ottla("queue", "work", "emails", "--idle=0s", "-b", f"127.0.0.1:{broker.port}", "--", shutil.which("false"))
    wait_until(lambda: len(broker.ask("queue dead-letters emails -o plain").splitlines()) == 4)
    broker.ask("queue discard emails 0:3")

    create(broker, "chores")
    broker.produce("chores", 0, [0], named("chore"))
    broker.ask("config set -g cleaners share.auto.offset.reset=earliest")
    broker.call_as_member(76, "cleaners", 0, b"\0" + array(compact("chores")))
    chores = share_partition(broker, "chores")
    fetch = struct.pack(">5i", 30_000, 1, 1 << 20, 10, 10) + chores() + array()
    assert b"chore 0" in broker.call_as_member(78, "cleaners", 0, fetch)
    broker.call_as_member(79, "cleaners", 1, chores(struct.pack(">qq", 0, 0) + array(REJECT) + b"\0"))
    wait_until(lambda: "(letters of chores)" in stored())

    create(broker, "later --set schedule.target=reminders")
    broker.ask(f"produce later --header deliver-at={FIRST_TIME}", "first\nsecond\n")
    wait_until(lambda: "route reminders later" in stored())


def add_state(broker: Broker, stored: Stored) -> None:
    add_positions(broker, stored)
    remove_users(broker)
    add_routes(broker, stored)
    add_loss(broker, stored)


def leave_outgoing_batches(broker: Broker, stored: Stored) -> None:
    """Adds two outgoing batches, and a retry that waits behind one of them. The caller must keep deliveries from finishing."""
    create(broker, "reminders")
    wait_until(lambda: re.search(r"route reminders >.* later", stored()))
    for letter, route in [("0:0", r"route emails >.*\(retry"), ("0:1", r"route emails \(retry")]:
        # The command may fail, because it waits in vain for its job.
        with contextlib.suppress(subprocess.CalledProcessError):
            broker.ask(f"queue retry emails {letter} --timeout 10s")
        wait_until(lambda: re.search(route, stored()))


def stored_in(data: Path) -> Stored:
    query = """SELECT owner || ' ' || value FROM settings UNION ALL SELECT CAST(state AS TEXT) FROM groups WHERE state NOT NULL
        UNION ALL SELECT 'route ' || topic || ' ' || source FROM lanes WHERE records > 0"""

    def stored() -> str:
        with contextlib.closing(sqlite3.connect(f"file:{data}/state.db?mode=ro", uri=True)) as state:
            return "\n".join(text for (text,) in state.execute(query))

    return stored


def pack_directories(name: str, folder: Path) -> None:
    # The reserve has no content, and a start creates it again.
    for reserve in folder.glob("*/state.db-reserve"):
        reserve.unlink()
    pack(f"{COMMIT}-{name}.tar.gz", folder)


def new_key(folder: Path) -> str:
    ottla("storage", "new-key", folder / "bucket.key")
    return f"--bucket-key={folder}/bucket.key"


def make_directories(work: Path, alert_url: str) -> None:
    folder = work / "archive"
    data, bucket = folder / "ottla-data", folder / "bucket"
    (bucket / "claims").mkdir(parents=True)
    make_restored(work, data)
    flags = [*SETTINGS, SMALL, f"--data={data}", f"--set=alert.url={alert_url}"]
    stored = stored_in(data)
    with serve(flags) as broker:
        add_state(broker, stored)
        wait_until(lambda: re.search("# alerts .*records-lost", stored()))

    # Encrypted objects cannot be compressed, so the bucket begins late, and has few restore points.
    flags += [f"--bucket=file://{bucket}", new_key(folder), "--failover"]
    with serve(flags) as broker:
        broker.produce("trimmed", 0, [10], named("trimmed"))
    pack_directories("failover", folder)

    # The stop stores the time, from which the tests' brokers continue. So the retry is due for them at once.
    with serve(flags) as broker:
        # Without its bucket, the broker loses its lease after 20 s. It then appends nothing.
        bucket.rename(work / "lost-bucket")
        bucket.touch()
        time.sleep(25)
        leave_outgoing_batches(broker, stored)
    bucket.unlink()
    (folder / "bucket.key").unlink()
    ottla("storage", "leave-bucket", f"--data={data}")
    ottla("user", "remove", "dave", "--yes", f"--data={data}")
    ottla("storage", "backup", folder / "backup", f"--data={data}")
    pack_directories("state", folder)


@contextlib.contextmanager
def kept_outgoing_batches(servers: ClusterServers) -> Iterator[None]:
    """Lets the broker append its outgoing batches, but skips the deletion of their rows."""
    servers.sql("""
        CREATE FUNCTION public.keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF EXISTS (SELECT FROM ottla.lane WHERE number = OLD.lane AND convert_from(source, 'UTF8') LIKE '>%') THEN
                RETURN NULL;
            END IF;
            RETURN OLD;
        END $$;
        CREATE TRIGGER keep BEFORE DELETE ON ottla.forward FOR EACH ROW EXECUTE FUNCTION public.keep()""")
    yield
    servers.sql("DROP FUNCTION public.keep CASCADE")


def make_cluster(work: Path, servers: ClusterServers) -> None:
    folder = work / "archive"
    folder.mkdir(parents=True)
    make_restored(work, work / "restored")
    flags = [*servers.flags, new_key(folder)]
    servers.get("")
    ottla("cluster", "import", work / "restored", *flags, **servers.variables)

    def stored() -> str:
        return servers.sql("""
            SELECT convert_from(owner || ' ' || texts[1], 'UTF8') FROM ottla.setting
            UNION ALL SELECT convert_from(state, 'UTF8') FROM ottla.consumer_group
            UNION ALL SELECT 'route ' || topic || ' ' || convert_from(source, 'UTF8') FROM ottla.lane WHERE records > 0""")

    with contextlib.ExitStack() as afterwards, serve([*SETTINGS, *flags, "--node-id=7"], servers.variables) as broker:
        add_state(broker, stored)
        afterwards.enter_context(kept_outgoing_batches(servers))
        leave_outgoing_batches(broker, stored)
        broker.process.kill()
    # MinIO refuses a broker whose clock is ahead, so this update keeps the interest in `awaited` from expiring.
    later = f""" '"idle_since":[0-9]+', '"idle_since":{FIRST_TIME + CENTURY}' """
    state = f"convert_to(regexp_replace(convert_from(state, 'UTF8'), {later}), 'UTF8')"
    servers.sql(f"UPDATE ottla.consumer_group SET state = {state} WHERE id = 'waiting'")
    servers.save(folder)
    pack(f"{COMMIT}-state-cluster.tar.gz", folder)


def main(work: Path) -> None:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as receiver, shifted_clock("+50y"):
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        make_directories(work / "single", f"http://127.0.0.1:{receiver.server_port}/")
    with postgres(work) as database, minio(work) as bucket:
        make_cluster(work / "cluster", ClusterServers(database, bucket))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
