"""A distributed Kafka Connect worker copies a growing file exactly once. It is killed twice after its three topics were cleaned."""
import time
from pathlib import Path

from programs import JAVA, free_port, http, running, until
from topics import ADDRESS, HELD, NAME, clean, create, read

STORES = ("config", "offset", "status")
CONVERTER = "org.apache.kafka.connect.storage.StringConverter"
WORKER = [*JAVA, "org.apache.kafka.connect.cli.ConnectDistributed", "worker"]
port, source = free_port(), Path("source").absolute()
lines: list[bytes] = []


def append() -> None:
    new = [b"line %d" % (len(lines) + n) for n in range(500)]
    with source.open("ab") as file:
        file.write(b"\n".join(new) + b"\n")
    lines.extend(new)


def copy() -> None:
    append()
    until("the last line", lambda: lines[-1] in [it.value for it in read(NAME)])
    assert [it.value for it in read(NAME)] == lines, "lines are missing or repeated"


def open_transaction() -> None:
    for _ in range(100):
        append()
        time.sleep(0.3)
        if read(NAME, "read_uncommitted")[-1].offset > read(NAME)[-1].offset:
            return
    raise AssertionError("no transaction stays open")


settings = {"bootstrap.servers": ADDRESS, "group.id": NAME, "listeners": f"http://127.0.0.1:{port}", "plugin.discovery": "service_load",
            "key.converter": CONVERTER, "value.converter": CONVERTER, "exactly.once.source.support": "enabled",
            "session.timeout.ms": 10_000, "scheduled.rebalance.max.delay.ms": 0, "offset.storage.partitions": 1, "status.storage.partitions": 1}
for store in STORES:
    settings |= {f"{store}.storage.{name}": value for name, value in {**HELD, "topic": f"{NAME}-{store}", "replication.factor": 1}.items()}
Path("worker").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
connector = {"name": "source", "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector", "file": str(source),
             "topic": NAME, "exactly.once.support": "required", "transaction.boundary": "interval", "transaction.boundary.interval.ms": "2000"}
create(NAME, {})

with running(WORKER):
    for size in ("100", "200", "300"):
        connector["batch.size"] = size
        until("the worker", lambda: http(port, "PUT", "/connectors/source/config", connector))
        copy()
    copy()
    cleaned = [f"{store}: {clean(f'{NAME}-{store}')}" for store in STORES]
    open_transaction()
with running(WORKER):
    copy()
    open_transaction()
with running(WORKER):
    copy()
    assert http(port, "GET", "/connectors/source/config") == connector, "the connector has old settings"
    until("the task's status", lambda: [it["state"] for it in http(port, "GET", "/connectors/source/status")["tasks"]] == ["RUNNING"])
aborted = len(read(NAME, "read_uncommitted")) - len(lines)
assert aborted, "no kill interrupted a transaction"
print(f"{len(lines)} lines committed, {aborted} aborted", *cleaned, sep="; ")
