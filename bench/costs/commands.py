"""The commands and Kafka's scripts that write, read and search records. A cost includes the broker's."""

import json
from collections.abc import Callable
from typing import Any

from inputs import Values, events, large, lines, tiny
from rig import Case, Group, Measure, Reference, Rig, expect, program

type Words = Callable[[Rig, str], list[object]]
"""The command line for a topic of the shared broker."""


def ottla(command: str, *flags: str) -> Words:
    return lambda rig, topic: [rig.ottla, command, topic, "-b", rig.broker.address, *flags]


def kcat(*flags: str) -> Words:
    return lambda rig, topic: [program("kcat"), "-q", "-b", rig.broker.address, "-t", topic, *flags]


def script(name: str, *flags: str) -> Words:
    return lambda rig, topic: [rig.ottla, "kafka-script", name, "--bootstrap-server", rig.broker.address, "--topic", topic, *flags]


def consume(*flags: str) -> Words:
    return ottla("consume", "--until", "end", *flags)


def console_consumer(rig: Rig, topic: str) -> list[object]:
    return script("kafka-console-consumer", "--from-beginning", "--max-messages", str(rig.n))(rig, topic)


def write(values: Values, words: Words) -> Measure:
    def measure(rig: Rig) -> float:
        topic, given = rig.broker.topic(), lines(values(rig.n))
        cost = rig.broker.cost(lambda: rig.call(*words(rig, topic), stdin=given))
        expect(rig.broker.records(topic), rig.n, "records")
        return cost
    return measure


def stored(values: Values, *flags: str) -> Callable[[Rig], str]:
    """A topic of one partition with these values, which have no keys."""
    def make(rig: Rig) -> str:
        topic = rig.broker.topic()
        rig.broker.call("produce", topic, *flags, stdin=lines(values(rig.n)))
        return topic
    return make


EVENTS, TINY, LARGE = stored(events), stored(tiny), stored(large)


def read(topic: Callable[[Rig], str], words: Words, count: Callable[[int], int] = lambda n: n) -> Measure:
    def measure(rig: Rig) -> float:
        command, wanted = words(rig, rig.once(topic)), count(rig.n)
        return rig.broker.cost(lambda: expect(rig.call(*command).count(b"\n"), wanted, "lines"))
    return measure


def matching(condition: Callable[[Any], bool]) -> Callable[[int], int]:
    return lambda n: sum(condition(json.loads(it)) for it in events(n))


CARD = b'{"note":"caf\xc3\xa9 1234 5678 9012 paid"}'


def with_card(count: int) -> list[bytes]:
    """Events, of which only the last has a card number."""
    return [*events(count)[:-1], CARD]


CARDS = stored(with_card)


def grep(pattern: str) -> Measure:
    return read(CARDS, consume("--grep", pattern), lambda _: 1)


def get_first_key(rig: Rig) -> float:
    topic = rig.broker.fill(rig.broker.topic(), events(rig.n))
    return rig.broker.command("get", topic, "user-0", count=1, of=events(rig.n)[0])


def against_kcat(name: str, input: str, values: Values, topic: Callable[[Rig], str]) -> list[Case]:
    return [
        Case(f"produce-{name}", "`produce`", input, write(values, ottla("produce")), Reference("kcat", write(values, kcat("-P"))), 1.5),
        Case(f"consume-{name}", "`consume`", input, read(topic, consume()), Reference("kcat", read(topic, kcat("-C", "-e"))), 1.5),
    ]


ALL_EVENTS = Reference("`consume` of all", read(EVENTS, consume()))
ZSTD = stored(events, "-z", "zstd")
PRODUCE_TINY = Reference("`produce`", write(tiny, ottla("produce")))

GROUPS = [
    Group(60_000, [
        *against_kcat("events", "{n:,} events", events, EVENTS),
        Case("produce-zstd", "`produce`", "{n:,} events", write(events, ottla("produce", "-z", "zstd")), Reference("kcat", write(events, kcat("-P", "-z", "zstd"))), 1.5),
        Case("consume-zstd", "`consume`", "{n:,} events", read(ZSTD, consume()), Reference("kcat", read(ZSTD, kcat("-C", "-e"))), 1.5),
        Case("consume-json", "`consume -o json`", "{n:,} events", read(EVENTS, consume("-o", "json")), Reference("kcat", read(EVENTS, kcat("-C", "-e", "-J"))), 1.5),
        Case("consume-group", "`consume --group`", "{n:,} events", read(EVENTS, consume("--group", "billing")), ALL_EVENTS, 2),
        Case("search-text", "`consume --text`", "{n:,} events", read(CARDS, consume("--text", "5678 9012"), lambda _: 1), ALL_EVENTS, 2),
        Case("search-boundary", "`consume --grep`", r"`\b\d{{4}} \d{{4}} \d{{4}}\b` in {n:,} events", grep(r"\b\d{4} \d{4} \d{4}\b"),
             Reference(r"without `\b`", grep(r"\d{4} \d{4} \d{4}")), 3),
        Case("search-filter", "`consume --filter`", "a field of {n:,} events",
             read(EVENTS, consume("--filter", "value.amount > `499`"), matching(lambda it: it["amount"] > 499)), ALL_EVENTS, 4),
        Case("search-filter-list", "`consume --filter`", "a list in {n:,} events",
             read(EVENTS, consume("--filter", "value.items[?price > `119`]"), matching(lambda it: any(item["price"] > 119 for item in it["items"]))), ALL_EVENTS, 8),
        Case("get", "`get`", "the oldest key of {n:,} events", get_first_key, ALL_EVENTS, 2),
    ]),
    Group(300_000, [
        *against_kcat("tiny", "{n:,} tiny records", tiny, TINY),
        Case("produce-spool", "`produce --spool`", "{n:,} tiny records", write(tiny, ottla("produce", "--spool", "spool")), PRODUCE_TINY, 3),
        Case("script-producer", "`kafka-console-producer`", "{n:,} tiny records", write(tiny, script("kafka-console-producer")), PRODUCE_TINY, 2),
        Case("script-consumer", "`kafka-console-consumer`", "{n:,} tiny records", read(TINY, console_consumer), Reference("`consume`", read(TINY, consume())), 2),
    ]),
    Group(150, against_kcat("large", "{n:,} large records", large, LARGE)),
]
