"""Records over HTTP: downloads, searches, pages and writes. Only the broker's CPU time counts."""

import json
from collections.abc import Callable
from itertools import batched
from typing import Any
from urllib.parse import urlencode

from commands import CARDS, EVENTS, LARGE, TINY, consume, read
from inputs import events
from protocol import produce, single_records
from rig import Case, Group, Measure, Reference, Rig, expect


def compressed(partitions: int) -> Callable[[Rig], str]:
    return lambda rig: rig.broker.fill(rig.broker.topic(partitions), events(rig.n), compression_type="zstd")


WIDE, PAGED = compressed(48), compressed(12)


def download(topic: Callable[[Rig], str], format: str = "jsonl") -> Measure:
    def measure(rig: Rig) -> float:
        path = f"/api/v1/topics/{rig.once(topic)}/records?format={format}"
        return rig.broker.cost(lambda: expect(rig.broker.request(path).count(b"\n"), rig.n + (format == "csv"), "lines"))
    return measure


def against_command(name: str, input: str, topic: Callable[[Rig], str], required: float) -> Case:
    return Case(name, "HTTP", input, download(topic), Reference("`consume -o json`", read(topic, consume("-o", "json"))), required)


def page(rig: Rig, topic: str, **parameters: object) -> tuple[list[tuple[int, int]], Any]:
    """The partitions and offsets of the records, and the last line."""
    *found, end = map(json.loads, rig.broker.request(f"/api/v1/topics/{topic}/records?{urlencode(parameters)}").splitlines())
    assert end["reason"] != "error", end
    return [(it["partition"], it["offset"]) for it in found if it["type"] == "record"], end


def paging(limit: int = 0) -> Measure:
    """Reads the newest quarter of the topic, by default in one request."""
    def measure(rig: Rig) -> float:
        topic, wanted = rig.once(PAGED), rig.n // 4

        def turn_pages() -> None:
            seen: set[tuple[int, int]] = set()
            cursor: dict[str, str] = {}
            for _ in range(wanted // (limit or wanted)):
                found, end = page(rig, topic, limit=limit or wanted, **cursor)
                seen.update(found)
                cursor = {"cursor": end["cursor"]}
            expect(len(seen), wanted, "different records")
        return rig.broker.cost(turn_pages)
    return measure


def search(**parameters: str) -> Measure:
    def measure(rig: Rig) -> float:
        topic = rig.once(CARDS)
        return rig.broker.cost(lambda: expect(page(rig, topic, **parameters)[0], [(0, rig.n - 1)], "matches"))
    return measure


def analysis(rig: Rig) -> float:
    path = f"/api/v1/topics/{rig.once(EVENTS)}/analysis"
    return rig.broker.cost(lambda: expect(json.loads(rig.broker.request(path).splitlines()[-1])["records"], rig.n, "records"))


def post(in_request: int, as_proxy: bool = False) -> Measure:
    def measure(rig: Rig) -> float:
        broker, topic = rig.broker, rig.broker.topic()
        path, kind = (f"/topics/{topic}", "application/vnd.kafka.json.v2+json") if as_proxy else (f"/api/v1/topics/{topic}/records", "application/json")
        records = (b'{"value":%s}' % (it if as_proxy else json.dumps(it.decode(), ensure_ascii=False).encode()) for it in events(rig.n))
        bodies = [b'{"records":[%s]}' % b",".join(it) for it in batched(records, in_request)]
        cost = broker.cost(lambda: [broker.request(path, it, content_type=kind) for it in bodies])
        expect(broker.records(topic), rig.n, "records")
        return cost
    return measure


BATCHES = Reference("Kafka's protocol", produce())
SINGLE = Reference("Kafka's protocol", single_records())
ALL_EVENTS = Reference("`consume` of all", read(EVENTS, consume()))

GROUPS = [
    Group(80_000, [against_command("http-download-zstd", "download of {n:,} events, zstd, 48 partitions", WIDE, 6)]),
    Group(500_000, [against_command("http-download-tiny", "download of {n:,} tiny records", TINY, 3)]),
    Group(150, [Case("http-download-csv", "HTTP", "download of {n:,} large records", download(LARGE, "csv"), Reference("`jsonl`", download(LARGE)), 2)]),
    Group(20_000, [
        Case("http-paging", "HTTP", "a quarter of {n:,} events in pages of 100, zstd, 12 partitions", paging(100), Reference("one request", paging()), 3),
        Case("http-search-text", "HTTP", "{n:,} events", search(text="5678 9012"), ALL_EVENTS, 2),
        Case("http-search-boundary", "HTTP", r"`\b\d{{4}} \d{{4}} \d{{4}}\b` in {n:,} events", search(grep=r"\b\d{4} \d{4} \d{4}\b"),
             Reference(r"without `\b`", search(grep=r"\d{4} \d{4} \d{4}")), 3),
        Case("http-analysis", "HTTP", "{n:,} events", analysis, ALL_EVENTS, 2),
        Case("http-produce", "HTTP", "{n:,} events, 1,000 in a request", post(1000), BATCHES, 4),
        Case("http-proxy", "REST Proxy", "{n:,} events, 1,000 in a request", post(1000, True), BATCHES, 4),
    ]),
    Group(500, [
        Case("http-produce-one", "HTTP", "{n:,} events in turn", post(1), SINGLE, 3),
        Case("http-proxy-one", "REST Proxy", "{n:,} events in turn", post(1, True), SINGLE, 3),
    ]),
]
