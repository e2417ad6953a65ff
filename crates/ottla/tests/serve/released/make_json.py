#!/usr/bin/env python3
"""Writes the JSON that 0.6.0 stores and exchanges about consumers and alerts, each file beside the code that reads it.

    make_json.py 3b8623a OTTLA MINIO POSTGRES_BIN

The arguments are those of make.py. Each broker gets these faults:

| group | topic | what happens |
|---|---|---|
| `billing` | `orders` | It stands at 2 of 10 records, and a request deletes the first 5. It stays stuck |
| `nightly` | `reports` | It returns after a pause, and reads all 3 records |
| `tracker` | `visits` | The topic is deleted while a member is at 1 of 4 records |
| `editor` | `drafts` | The same, but an undelete brings the topic back. Only a single broker has it |
"""
import base64
import contextlib
import http.server
import json
import re
import sqlite3
import struct
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from make import Broker, begin_to_read, free_port, named, postgres, serve, wait_until

INTERNAL = Path(__file__).resolve().parents[5] / "internal"
HTTP = INTERNAL / "frontends/http/src/released"
alerts: list[bytes] = []


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        alerts.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def save(path: Path, text: str | bytes) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_bytes((text.encode() if isinstance(text, str) else text).strip() + b"\n")


def findings(port: int) -> bytes:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{port}/api/v1/findings") as answer:
        return answer.read()


def cause_faults(broker: Broker, http_port: int) -> None:
    for topic, count in [("orders", 10), ("reports", 3)]:
        broker.ask(f"topic create {topic} --set retention.ms=-1")
        broker.produce(topic, 0, range(count), named(topic))
    broker.ask("group reset-offsets billing -t orders --to 2 --yes")
    broker.ask("group reset-offsets nightly -t reports --to 0 --yes")
    wait_until(lambda: all(f": {it}".encode() in findings(http_port) for it in ["billing", "nightly"]))
    broker.ask("group reset-offsets nightly -t reports --to 3 --yes")
    broker.ask("topic delete-records orders --before 5 --yes")
    begin_to_read(broker, "visits", "tracker")
    broker.ask("topic delete visits --yes")


def wait_for_alerts() -> None:
    wait_until(lambda: any(b"records-lost" in it for it in alerts))
    # The next round saves and sends the ledger with that message.
    time.sleep(21)


def single(work: Path, flags: list[str]) -> None:
    port, bucket = free_port(), f"file://{work}/bucket"
    (work / "bucket").mkdir()
    with serve([*flags, f"--data={work}/data", f"--bucket={bucket}", f"--set=http.listen=127.0.0.1:{port}"]) as broker:
        begin_to_read(broker, "drafts", "editor")
        cause_faults(broker, port)
        # The backup must have the topic before its deletion.
        time.sleep(10)
        broker.ask("topic delete drafts --yes")
        wait_until(lambda: "drafts" in broker.ask(f"storage undelete {bucket}"))
        broker.ask(f"storage undelete {bucket} drafts")
        wait_for_alerts()
        save(HTTP / "findings-0.6.0.json", findings(port))
        broker.process.kill()
    with contextlib.closing(sqlite3.connect(work / "data/state.db")) as state:
        rows = [[it.decode() if isinstance(it, bytes) else it for it in row] for row in state.execute("SELECT * FROM settings")]
    for name, path in [("consumers", INTERNAL / "broker/engine/src/consumers/history"), ("alerts", HTTP)]:
        (row,) = (it for it in rows if f"__route_owner false # {name}" in it)
        save(path / f"{name}-0.6.0.json", row[-1])


def messages(log: str) -> Iterator[tuple[int, bytes]]:
    """The kind and the body of each message between brokers. Postgres has logged their parcels as parameters."""
    for encoded, hexadecimal in re.findall(r"\b[0-9a-f]+ \d+ \d+ ([\w+/=]{20,})|\\x([0-9a-f]{10000,})", log):
        parcel = base64.b64decode(encoded + "==") if encoded else bytes.fromhex(hexadecimal)
        while len(parcel) >= 14:
            kind, _, _, length = struct.unpack_from(">BBQI", parcel)
            yield kind, parcel[14:14 + length]
            parcel = parcel[14 + length:]


def cluster(work: Path, flags: list[str]) -> None:
    """Broker 2 runs alone at first, and has the faults. Broker 1 sends the alerts."""
    ports = {1: free_port(), 2: free_port()}
    with (work / "log").open("w") as log, postgres(work, "-clog_statement=all", stderr=log) as database:
        def start(node: int, *more: str):
            url = f"postgres://ottla@127.0.0.1:{database}/postgres"
            return serve([*flags, f"--cluster={url}", f"--node-id={node}", f"--set=http.listen=127.0.0.1:{ports[node]}", *more])

        with start(2) as broker:
            cause_faults(broker, ports[2])
            with start(1):
                # A broker becomes the sender after a minute.
                time.sleep(60)
                wait_for_alerts()
                save(HTTP / "cluster-findings-0.6.0.json", findings(ports[1]))
    sent = list(messages((work / "log").read_text(errors="replace")))
    for name, kind, start_of_body in [
        ("question-alerts", 0, b'{"Alerts":'),
        ("answer-alerts", 1, b'\0\xc8[{"findings":'),
        ("answer-findings", 1, b'\0\xc8{"backup":'),
    ]:
        body = [body for it, body in sent if it == kind and body.startswith(start_of_body)][-1].removeprefix(b"\0\xc8")
        json.loads(body)
        save(HTTP / f"{name}-0.6.0.json", body)


def main() -> None:
    receiver = http.server.HTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    settings = [f"alert.url=http://127.0.0.1:{receiver.server_port}/", "alert.name=fixture", "alert.group.stuck.ms=2000"]
    settings += [f"group.consumer.{it}session.timeout.ms=3600000" for it in ["", "max."]]
    for make in [single, cluster]:
        alerts.clear()
        with tempfile.TemporaryDirectory() as work:
            make(Path(work), [f"--set={it}" for it in settings])


main()
