"""Compares the records that a client has written with those that the cluster has in the end."""
from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

from ledger import PARTITIONS, Client

# The backup copies every 5 s, and an upload on a busy machine takes a few more.
LOST_SECONDS = 15
# These producers are not idempotent.
MAY_REPEAT = {"sarama", "librdkafka", "mqtt"}
# By default, sarama gives a record up after a third of a second.
MAY_FAIL = {"sarama"}


@dataclass
class Account:
    client: Client
    # The times at which the first broker died, and at which its replacement took a record.
    died_at: float
    replaced_at: float
    failed_before_move: set[str]

    def judge(self, written: set[str], stored: list[str]) -> bool:
        """Prints the counts. `written` has the acknowledged records of a moment that the consumer has passed."""
        client, counts = self.client, Counter(stored)
        missing = [client.written_at[it] for it in written - set(counts)]
        # A driver may report an acknowledgement a moment after the death.
        ages = [self.died_at - it for it in missing if self.died_at - LOST_SECONDS < it < min(self.died_at + 2, self.replaced_at)]
        faults = {
            "lost otherwise": len(missing) - len(ages),
            "not read": len((written & set(counts)) - client.values["read"]),
            "stored twice": 0 if client.name in MAY_REPEAT else len(stored) - len(counts),
            "half transactions": count_halves(written, set(counts)) if client.is_transactional else 0,
            "failed in the move": 0 if client.name in MAY_FAIL else len(client.values["failed"] - self.failed_before_move),
        }
        found = [f"{count} {name}" for name, count in faults.items() if count]
        deaths = f"{len(ages)} lost in the last {max([0, *ages]):.1f} s before the death"
        print(f"{'FAIL' if found else 'PASS'} {client.name}: {len(written)} records acknowledged", deaths, *found, sep=", ")
        return not found


def count_halves(written: set[str], stored: set[str]) -> int:
    """Ignores the transactions after a producer's last acknowledged one, because they may have ended while the topic was read."""
    last = dict(sorted(map(transaction_of, written)))
    sizes = Counter(map(transaction_of, stored))
    return sum(size != PARTITIONS for (producer, number), size in sizes.items() if number <= last[producer])


def transaction_of(value: str) -> tuple[str, int]:
    producer, number = value.split("-")
    return producer, int(number) // PARTITIONS
