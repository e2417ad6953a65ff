"""check.py KAFKA_JARS PLUGINS LOG_SETTINGS: Debezium follows a table, as an exactly-once source in a distributed Connect worker.

The topic must have the snapshot and then each change of each row, once and in order. The variables of libpq name the database.
"""
import json
import os
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from signal import SIGKILL
from typing import Any, Optional
from urllib.request import ProxyHandler, Request, build_opener

from applications import JAVA, PARTITIONS, contents, kill_each_broker, repeating, wait_for_open_transaction
from launcher import free_port
from processes import Process, Side, until
from topics import partitions

JARS, PLUGINS, LOG_SETTINGS = sys.argv[1:]
TOPIC = "shop.public.stock"
SNAPSHOT_ROWS = 500
PORT = free_port()
CONNECTOR = {
    "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput", "topic.prefix": "shop",
    "database.hostname": os.environ["PGHOST"], "database.port": os.environ["PGPORT"], "database.dbname": os.environ["PGDATABASE"],
    "database.user": os.environ["PGUSER"], "database.password": os.environ["PGPASSWORD"],
    "topic.creation.default.partitions": PARTITIONS, "topic.creation.default.replication.factor": -1,
    "exactly.once.support": "required", "transaction.boundary": "interval", "transaction.boundary.interval.ms": 2000,
}
# Debezium's letter for the operation, and the row's amount before and after it. A tombstone is None.
Change = Optional[tuple[str, Optional[int], Optional[int]]]
Changes = list[tuple[int, Change]]  # with the ids of the rows


class Table:
    """Changes the table, and lists the records that Debezium must write."""

    def __init__(self) -> None:
        until("Postgres", lambda: subprocess.run(["pg_isready", "-q"]).returncode == 0)
        self.execute(f"""CREATE TABLE stock (id int PRIMARY KEY, amount int); ALTER TABLE stock REPLICA IDENTITY FULL;
                         INSERT INTO stock SELECT n, 0 FROM generate_series(0, {SNAPSHOT_ROWS - 1}) n""")
        self.amounts = dict.fromkeys(range(SNAPSHOT_ROWS), 0)
        self.expected: Changes = [(row, ("r", None, 0)) for row in self.amounts]

    def execute(self, statements: str) -> None:
        subprocess.run(["psql", "-Xqc", statements], check=True)

    def change(self) -> None:
        """One transaction inserts a row, updates the ten newest ones and deletes the oldest."""
        oldest, newest, amount = min(self.amounts), max(self.amounts) + 1, len(self.expected)
        self.execute(f"""INSERT INTO stock VALUES ({newest}, 0); UPDATE stock SET amount = {amount} WHERE id > {newest - 10};
                         DELETE FROM stock WHERE id = {oldest}""")
        self.expected.append((newest, ("c", None, 0)))
        for row in range(newest - 9, newest + 1):
            self.expected.append((row, ("u", self.amounts.get(row, 0), amount)))
            self.amounts[row] = amount
        self.expected += [(oldest, ("d", self.amounts.pop(oldest), None)), (oldest, None)]


def start_worker(side: Side) -> Process:
    settings = {"bootstrap.servers": side.address, "group.id": "connect", "listeners": f"http://127.0.0.1:{PORT}", "plugin.path": PLUGINS,
                "plugin.discovery": "service_load", "exactly.once.source.support": "enabled", "scheduled.rebalance.max.delay.ms": 0}
    for part in ("key", "value"):
        settings |= {f"{part}.converter": "org.apache.kafka.connect.json.JsonConverter", f"{part}.converter.schemas.enable": "false"}
    settings |= {f"{store}.storage.topic": f"connect-{store}" for store in ("config", "offset", "status")}
    Path("worker").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return Process("worker", [*JAVA, "-Xmx512m", "-cp", f"{JARS}/*", f"-Dlog4j2.configurationFile={LOG_SETTINGS}",
                              "org.apache.kafka.connect.cli.ConnectDistributed", "worker"])


def ask(worker: Process, path: str, body: Optional[bytes] = None) -> dict[str, Any]:
    """Gets or puts a resource of the connector. The result is empty while the worker starts or rebalances."""
    worker.output()
    request = Request(f"http://127.0.0.1:{PORT}/connectors/shop/{path}", body, {"Content-Type": "application/json"}, method="PUT" if body else "GET")
    try:
        with build_opener(ProxyHandler({})).open(request, timeout=60) as response:
            return json.load(response)
    except OSError:
        return {}


def decode(value: Optional[bytes]) -> Change:
    if value is None:
        return None
    event = json.loads(value)
    before, after = (event[it] and event[it]["amount"] for it in ("before", "after"))
    return event["op"], before, after


def by_row(changes: Changes) -> dict[int, list[Change]]:
    rows = defaultdict(list)
    for row, change in changes:
        rows[row].append(change)
    return rows


def main() -> None:
    side, table = Side("broker", "Ottla"), Table()
    worker = start_worker(side)

    def has_written(count: int) -> bool:
        for task in ask(worker, "status").get("tasks", []):
            assert task["state"] != "FAILED", f"the task has failed: {task['trace'][:300]}"
        return len(contents(side, TOPIC)) >= count

    def wait_for_records(more: int = 50) -> None:
        count = len(table.expected) + more
        until(f"{count} records of Debezium", lambda: has_written(count))

    until("the worker to accept the connector", lambda: ask(worker, "config", json.dumps(CONNECTOR).encode()))
    until(f"the topic {TOPIC}", lambda: (TOPIC, 0) in partitions(side))
    wait_for_records(more=0)
    with repeating(table.change, 0.3):
        wait_for_records()
        kill_each_broker(side, TOPIC, wait_for_records)
        # The new worker reads its connector and its position in Postgres's log from the brokers that were killed.
        wait_for_open_transaction(side, TOPIC)
        worker.end(SIGKILL)
        worker.start()
        wait_for_records()
    wait_for_records(more=0)
    worker.end(SIGKILL)

    found, wanted = by_row([(json.loads(it.key)["id"], decode(it.value)) for it in contents(side, TOPIC)]), by_row(table.expected)
    for row in sorted({*found, *wanted}):
        assert found[row] == wanted[row], f"row {row} has {found[row]} instead of {wanted[row]}"
    aborted = len(contents(side, TOPIC, "read_uncommitted")) - len(table.expected)
    side.stop_and_check()
    print(f"{len(table.expected)} records exactly once, {aborted} aborted")


main()
