"""Workers that wait for the jobs of a queue."""

import argparse
import json
import selectors
import subprocess
import time
from http.client import HTTPConnection
from typing import Any

from broker import Broker

RECEIVE = "queues/jobs/receive"


def send(connection: HTTPConnection, path: str, **body: object) -> HTTPConnection:
    connection.request("POST", f"/api/v1/{path}", json.dumps(body))
    return connection


def answer(connection: HTTPConnection) -> dict[str, Any]:
    response = connection.getresponse()
    body: dict[str, Any] = json.load(response)
    assert response.status == 200, body
    return body


def workers(broker: Broker, options: argparse.Namespace) -> None:
    def connect() -> HTTPConnection:
        return HTTPConnection("127.0.0.1", broker.http_port, timeout=30)

    def hire(count: int) -> None:
        for _ in range(count):
            worker = send(connect(), RECEIVE, wait_ms=300_000)
            waiting.register(worker.sock, selectors.EVENT_READ, worker)

    def work(jobs: int) -> None:
        """Adds jobs. Their workers accept them, and wait again."""
        answer(send(producer, "topics/jobs/records", records=[{"value": "x" * 100}] * jobs))
        while jobs > 0:
            woken = [key.data for key, _ in waiting.select(30)]
            assert 0 < len(woken) <= jobs, f"{jobs} jobs have woken {len(woken)} workers"
            jobs -= len(woken)
            for worker in woken:
                send(worker, "queues/jobs/accept", receipt=answer(worker)["jobs"][0]["receipt"])
            for worker in woken:
                answer(worker)
                send(worker, RECEIVE, wait_ms=300_000)

    def cpu_ms_per_job() -> float:
        before = broker.cpu_seconds()
        for _ in range(1000):
            work(1)
        return broker.cpu_seconds() - before

    subprocess.run([options.ottla, "queue", "create", "jobs", "-b", f"127.0.0.1:{broker.port}"], check=True, capture_output=True)
    producer, waiting = connect(), selectors.DefaultSelector()
    hire(1)
    alone, base = cpu_ms_per_job(), broker.resident_mib()
    hire(options.workers)
    time.sleep(1)
    print(f"{options.workers} waiting workers add {broker.resident_mib() - base:.1f} MiB")
    among_all = cpu_ms_per_job()
    print(f"CPU time for a job: {alone:.2f} ms with one worker, {among_all:.2f} ms with all; then {broker.resident_mib() - base:.1f} MiB")
    for path in ["/healthz", "/readyz", "/", "/api/v1/topics"]:
        start = time.monotonic()
        broker.get(path)
        print(f"{path}: {1000 * (time.monotonic() - start):.1f} ms")
    start = time.monotonic()
    work(10_000)
    print(f"all workers at once: {10_000 / (time.monotonic() - start):.0f} jobs/s; then {broker.resident_mib() - base:.1f} MiB")
