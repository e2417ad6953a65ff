"""Queues and schedules."""

import json
import time

from inputs import events, lines
from launcher import until
from rig import PATIENCE_SECONDS, Case, Group, Measure, Reference, Rig, expect, program


def queue(rig: Rig, is_packed: bool = False) -> str:
    """A queue with `rig.n` jobs: in one zstd batch, or in plain batches of 16 KiB."""
    name = rig.name("queue")
    rig.broker.call("queue", "create", name, "-p", 1)
    return rig.broker.fill(name, events(rig.n), **{"compression_type": "zstd"} if is_packed else {"batch_size": 16384})


def share(*flags: str, is_packed: bool = False, part: int = 1) -> Measure:
    def measure(rig: Rig) -> float:
        name, count = queue(rig, is_packed), rig.n // part
        return rig.broker.command("consume", name, "--share", name, *flags, "-n", count, count=count)
    return measure


def http_worker(is_packed: bool) -> Measure:
    def measure(rig: Rig) -> float:
        path = f"/api/v1/queues/{queue(rig, is_packed)}"

        def work() -> None:
            for value in events(rig.n)[:rig.n // 2]:
                [job] = json.loads(rig.broker.request(f"{path}/receive", {}))["jobs"]
                expect(job["value"], value.decode(), "the job")
                rig.broker.request(f"{path}/accept", {"receipt": job["receipt"]})
        return rig.broker.cost(work)
    return measure


def work(is_packed: bool) -> Measure:
    return lambda rig: rig.broker.command("queue", "work", queue(rig, is_packed), "--idle", "500ms", "--", "echo", "job-done", count=rig.n, of=b"job-done")


def xargs(rig: Rig) -> float:
    return rig.cost(lambda: expect(rig.call(program("xargs"), "-n", 1, "echo", stdin=lines([b"done"] * rig.n)).count(b"done"), rig.n, "lines"))


def retry(rig: Rig) -> float:
    broker, name = rig.broker, queue(rig)
    rejected = 0
    while rejected < rig.n:
        jobs = json.loads(broker.request(f"/api/v1/queues/{name}/receive", {"max_jobs": 100}))["jobs"]
        assert jobs, "no job has arrived"
        for job in jobs:
            broker.request(f"/api/v1/queues/{name}/reject", {"receipt": job["receipt"]})
        rejected += len(jobs)
    cost = broker.cost(lambda: broker.call("queue", "retry", name, "--yes"))
    expect(broker.records(name), 2 * rig.n, "jobs and their copies")
    return cost


def await_records(rig: Rig, topic: str, count: int) -> None:
    until("the scheduled records", lambda: rig.broker.records(topic) >= count, PATIENCE_SECONDS)
    expect(rig.broker.records(topic), count, "delivered records")


def due(interval_ms: int) -> Measure:
    def measure(rig: Rig) -> float:
        broker, values = rig.broker, events(rig.n)
        target = broker.topic()
        schedule = broker.topic(schedule_target=target)

        def deliver() -> None:
            start_ms = int(time.time() * 1000) + 2000
            with broker.producer(linger_ms=500) as producer:
                for number, value in enumerate(values):
                    producer.produce(schedule, value, headers={"deliver-at": str(start_ms + number * interval_ms)})
            # Both variants last equally long, so they include the same idle work.
            time.sleep(max(0, (start_ms + rig.n + 300) / 1000 - time.time()))
            await_records(rig, target, rig.n)
        return broker.cost(deliver)
    return measure


def beside_schedules(rig: Rig) -> float:
    broker, names = rig.broker, [f"later-{it}" for it in range(rig.n)]
    broker.create(names, schedule_target=broker.topic())
    with broker.producer() as producer:
        producer.list_topics(timeout=30)
        for name in names:
            producer.produce(name, b"reminder", headers={"deliver-after": "7d"})
    target = broker.topic()
    busy = broker.topic(schedule_target=target)
    with broker.producer(linger_ms=0) as producer:
        producer.list_topics(busy, 30)
        time.sleep(1)

        def deliver() -> None:
            for value in events(100):
                producer.produce(busy, value, headers={"deliver-at": str(int(time.time() * 1000) + 10)})
                time.sleep(0.03)
            await_records(rig, target, 100)
        return broker.cost(deliver)


SMALL_BATCHES = "plain batches of 16 KiB"
AT_ONCE = Reference("`--batch 500`", share("--batch", "500"))

GROUPS = [
    Group(1400, [
        Case("queue-zstd", "`consume --share`", "half of a zstd batch with {n:,} jobs, one at a time", share("--batch", "1", is_packed=True, part=2),
             Reference(SMALL_BATCHES, share("--batch", "1", part=2)), 2),
        Case("queue-http", "HTTP", "half of a zstd batch with {n:,} jobs, one at a time", http_worker(True), Reference(SMALL_BATCHES, http_worker(False)), 2),
    ]),
    Group(500, [
        Case("queue-share-file", "`consume --share`", "{n:,} events into a file", share(), AT_ONCE, 3),
        Case("queue-retry", "`queue retry`", "{n:,} dead letters", retry, AT_ONCE._replace(name="`consume --share --batch 500`"), 5),
        Case("queue-work", "`queue work`", "a program for each of {n:,} jobs of a zstd batch", work(True), Reference("`xargs`", xargs), 3),
    ]),
    Group(4000, [Case("schedule-spread", "Kafka", "{n:,} events, of which one is due each millisecond", due(1), Reference("all due together", due(0)), 4)], waits=True),
    Group(1000, [
        Case("schedule-many", "Kafka", "100 events in turn, beside {n:,} schedules with a waiting record", beside_schedules, Reference("a tenth of the schedules"), 2),
    ], waits=True),
]
