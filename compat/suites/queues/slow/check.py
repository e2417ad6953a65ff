"""check.py ADDRESS QUEUE WORKER…: four workers get 200 jobs of one second, which share one compressed batch. Each job must run once.

A worker gets the address and the queue as its last arguments, and prints the value of each job that it has run.
"""
import json
import os
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from confluent_kafka import Producer

ADDRESS, QUEUE, *WORKER = sys.argv[1:]
JOBS, WORKERS = 200, 4


def ottla(*arguments: str) -> str:
    return subprocess.check_output([os.environ["OTTLA"], *arguments, "--bootstrap", ADDRESS], text=True, timeout=60)


def fill_queue() -> None:
    ottla("queue", "create", QUEUE)
    producer = Producer({"bootstrap.servers": ADDRESS, "compression.type": "gzip", "linger.ms": 1000})
    for job in range(JOBS):
        producer.produce(QUEUE, f"{job}-{os.urandom(100).hex()}", partition=0)
    assert producer.flush(30) == 0, "the jobs were not written"


def is_finished() -> bool:
    return bool(json.loads(ottla("group", "describe", QUEUE, "-o", "json"))[0]["lag"] == 0)


def main() -> None:
    fill_queue()
    outputs = [Path(f"{QUEUE}-{number}") for number in range(WORKERS)]
    workers = [subprocess.Popen([*WORKER, ADDRESS, QUEUE], stdout=path.open("w")) for path in outputs]
    deadline = time.monotonic() + 150
    try:
        while not is_finished():
            assert time.monotonic() < deadline, "the queue still has jobs"
            assert all(worker.poll() is None for worker in workers), "a worker has ended"
            time.sleep(2)
    finally:
        for worker in workers:
            worker.kill()
            worker.wait()
    done = [path.read_text().split() for path in outputs]
    runs, counts = Counter(job for jobs in done for job in jobs), [len(jobs) for jobs in done]
    assert len(runs) == sum(counts) == JOBS, f"{len(runs)} jobs ran {sum(counts)} times"
    assert min(counts) >= JOBS / WORKERS / 2, f"the workers ran {counts} jobs"


main()
