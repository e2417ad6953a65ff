"""The cases: a selection in which every pair of values occurs, and three cases that once failed."""
from __future__ import annotations

import random
from dataclasses import dataclass
from itertools import combinations, product
from typing import Any

# The default of `max.message.bytes`, and a record that just fits.
TOPIC_LIMIT, LARGE = 1_048_588, 1_040_000
SIZES = {100: "100B", 10_000: "10KB", LARGE: "1MB"}
DIMENSIONS: dict[str, list[Any]] = {
    "client": ["java", "librdkafka", "franz-go", "sarama", "kafkajs", "aiokafka", "ottla-client"],
    "codec": ["none", "gzip", "snappy", "lz4", "zstd"],
    "budget_mib": [32, 128, 256],
    "partitions": [1, 100, 1000],
    "size": list(SIZES),
    "clients": [1, 20, 200],
    "peers": ["none", "slow", "suspended"],
    "behind": [False, True],
    "tls": [False, True],
    "cluster": [False, True],
}
SEED = 1
CANDIDATES = 30

# A dimension with one of its values, and two of these.
Choice = tuple[str, Any]
Pair = frozenset[Choice]
CHOICES: list[list[Choice]] = [[(name, it) for it in values] for name, values in DIMENSIONS.items()]
# The add-on @kafkajs/zstd does not compile with Node 20.
EXCLUDED: set[Pair] = {frozenset({("client", "kafkajs"), ("codec", "zstd")})}


@dataclass(frozen=True)
class Case:
    client: str
    codec: str
    budget_mib: int
    partitions: int
    size: int
    clients: int
    peers: str = "none"
    behind: bool = True
    tls: bool = False
    cluster: bool = False
    # Only pinned cases have a label. All their readers read all partitions.
    label: str = ""

    @property
    def name(self) -> str:
        words = [self.label, self.client, f"{self.budget_mib}MiB", f"partitions={self.partitions}", SIZES[self.size], f"codec={self.codec}",
                 f"clients={self.clients}", "behind" if self.behind else "at-end", f"peers={self.peers}",
                 "tls" if self.tls else "plain", "cluster" if self.cluster else "single"]
        return " ".join(filter(None, words))

    def assignments(self) -> list[range]:
        """The partitions of each reader. If readers share a partition, each of them reads all of it."""
        if self.label:
            return [range(self.partitions)] * self.clients
        return [range(it % self.partitions, self.partitions, self.clients) for it in range(self.clients)]


PINNED = [
    Case("librdkafka", "none", budget_mib=256, partitions=100, size=10_000, clients=20, label="pinned-catch-up"),
    Case("librdkafka", "none", budget_mib=128, partitions=100, size=10_000, clients=1, label="pinned-catch-up"),
    Case("franz-go", "none", budget_mib=32, partitions=100, size=10_000, clients=1, label="pinned-wide-request"),
]


def all_cases() -> list[Case]:
    rows = covering_rows()
    covered = {frozenset(pair) for row in rows for pair in combinations(row.items(), 2)}
    assert covered == set(wanted_pairs()), covered.symmetric_difference(wanted_pairs())
    return PINNED + sorted((Case(**row) for row in rows), key=lambda it: it.name)


def wanted_pairs() -> list[Pair]:
    pairs = (frozenset(pair) for two in combinations(CHOICES, 2) for pair in product(*two))
    return [it for it in pairs if it not in EXCLUDED]


def covering_rows() -> list[dict[str, Any]]:
    """Adds the best of some candidate rows, until no pair is left."""
    generator = random.Random(SEED)
    pending = wanted_pairs()
    rows = []
    while pending:
        uncovered = set(pending)
        candidates = [candidate(pending[0], uncovered, generator) for _ in range(CANDIDATES)]
        row = max(candidates, key=lambda it: sum(frozenset(pair) in uncovered for pair in combinations(it, 2)))
        pending = [pair for pair in pending if not pair <= row]
        rows.append(dict(row))
    return rows


def candidate(start: Pair, uncovered: set[Pair], generator: random.Random) -> set[Choice]:
    """Completes a pair to a row. Each further dimension gets the value that covers the most new pairs."""
    row = set(start)
    for options in generator.sample(CHOICES, len(CHOICES)):
        if row.isdisjoint(options):
            allowed = [option for option in options if not any(it <= row | {option} for it in EXCLUDED)]
            shuffled = generator.sample(allowed, len(allowed))
            row.add(max(shuffled, key=lambda option: sum(frozenset((option, it)) in uncovered for it in row)))
    return row
