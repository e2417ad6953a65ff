"""A view with transactions, which clients must read, and must not write to."""
import re
import time
from contextlib import suppress
from typing import Callable, Optional
from urllib.request import ProxyHandler, build_opener

from confluent_kafka import KafkaException, Producer, TopicPartition
from confluent_kafka.admin import OffsetSpec
from processes import PATIENCE_SECONDS, Process, Side, until
from topics import consumer, create, read, results

TOPIC, VIEW, PARTITIONS = "mixed", "all-mixed", 4
UNCOMMITTED, COMMITTED = "read_uncommitted", "read_committed"
PROMPT_SECONDS = 20  # It includes the start of the client's program.


class View:
    def __init__(self, side: Side) -> None:
        self.side = side
        self.sent: list[str] = []
        create(side, TOPIC, PARTITIONS, {"order.view": VIEW})
        aborted = self.fill()
        self.expected: dict[str, list[tuple[int, str]]] = {}
        for level, values in (UNCOMMITTED, self.sent), (COMMITTED, [it for it in self.sent if it not in aborted]):
            self.expected[level] = self.records(level)
            assert [value for _, value in self.expected[level]] == values, f"with {level}, the view is not in the order of the sends"

    def fill(self) -> list[str]:
        """Two transactions at a time interleave with an idempotent producer. Returns the aborted values."""
        plain = Producer({**self.side.client, "enable.idempotence": True, "compression.type": "gzip"})
        first, second = (Producer({**self.side.client, "transactional.id": it}) for it in ("first", "second"))
        for producer in first, second:
            producer.list_topics(TOPIC, PATIENCE_SECONDS)
            producer.init_transactions(PATIENCE_SECONDS)
        aborted = []
        for committer, aborter in (first, second), (second, first):
            committer.begin_transaction()
            aborter.begin_transaction()
            for partition in reversed(range(PARTITIONS)):
                self.send(plain, partition)
                aborted += self.send(aborter, partition)
                self.send(committer, partition)
            committer.commit_transaction(PATIENCE_SECONDS)
            self.send(plain, 0)
            aborter.abort_transaction(PATIENCE_SECONDS)
        until("all markers", lambda: self.end() == len(self.sent) + 4 * PARTITIONS, 30)
        return aborted

    def send(self, producer: Producer, partition: int) -> list[str]:
        """Waits for the acknowledgement, so the order in the view is known."""
        values = [f"value-{len(self.sent) + it}" for it in range(3)]
        for value in values:
            producer.produce(TOPIC, value, "key", partition)
        assert producer.flush(PATIENCE_SECONDS) == 0
        self.sent += values
        return values

    def records(self, level: str) -> list[tuple[int, str]]:
        return [(it.offset, it.content.value.decode()) for it in read(consumer(self.side, isolation=level), [(VIEW, 0)])[VIEW, 0]]

    def end(self) -> int:
        return results(self.side.admin.list_offsets({TopicPartition(VIEW, 0): OffsetSpec.latest()}))[0].offset

    def compare(self, level: str, records: list[tuple[Optional[int], str]], shows_markers: bool = False) -> None:
        """An offset is None if the client's driver does not print it."""
        expected = self.expected[level]
        if shows_markers:
            data = dict(self.expected[UNCOMMITTED])
            records = [it for it in records if it[0] in data or it[1].startswith("value-")]
        same = len(records) == len(expected) and all(it in (wanted, (None, wanted[1])) for it, wanted in zip(records, expected))
        assert same, f"{len(records)} records with {level} differ from the {len(expected)} expected ones: {records[:40]}"

    def check_reader(self, name: str, command: list[str], level: str, shows_markers: bool = False) -> None:
        """The command prints "record OFFSET VALUE", or only the value, until it is killed."""
        def printed() -> list[tuple[Optional[int], str]]:
            found = re.findall(r"^(?:record (\d+) |(?=value-))(.*)\n", reader.output(), re.MULTILINE)
            return [(int(offset) if offset else None, value) for offset, value in found]

        reader = Process(f"{name}-{level}".replace(" ", "-"), command)
        try:
            until(f"the last record with {level}", lambda: self.expected[level][-1][1] in [value for _, value in printed()], 30)
            time.sleep(0.5)
            self.compare(level, printed(), shows_markers)
        finally:
            reader.kill()
            with suppress(KafkaException):  # Some drivers commit offsets in a group with the level's name.
                results(self.side.admin.delete_consumer_groups([level]))

    def check_writer(self, write: Callable[[], Optional[str]], attempts: int = 1) -> str:
        """`write` sends one record, and returns the client's error."""
        end, before, start = self.end(), self.refusals(), time.monotonic()
        error = write()
        seconds = time.monotonic() - start
        assert error, "the client reports no error"
        assert re.search(r"invalid.?topic|error=17,", error, re.IGNORECASE), f"the error is not INVALID_TOPIC_EXCEPTION: {error}"
        assert (count := self.refusals() - before) == attempts, f"the broker refused {count} requests instead of {attempts}: {error}"
        assert seconds < PROMPT_SECONDS, f"the error came after {seconds:.0f} s"
        assert self.end() == end, "the view has grown"
        return f"the client sent the record {attempts} times" if attempts > 1 else ""

    def refusals(self) -> int:
        count = 0
        for address in self.side.addresses:
            host, port = address.split(":")
            with build_opener(ProxyHandler({})).open(f"http://{host}:{int(port) + 1}/metrics", timeout=30) as page:
                count += sum(map(int, re.findall(rb'^ottla_errors_total\{api="Produce",.*\} (\d+)$', page.read(), re.MULTILINE)))
        return count
