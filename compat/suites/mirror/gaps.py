"""gaps.py [OPTION…] COMMAND…: a consumer reads a mirrored topic in Ottla, once with each isolation level.

The topic begins with gaps from compaction. Transactions add more, the last at its end. While the consumer waits there, it gets only a gap,
and then records.
The command gets the address, the topic and the isolation level as its last arguments, and prints "record OFFSET VALUE" until it is killed.
"""
import argparse
import re
import time

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import OffsetSpec
from processes import OTTLA, PATIENCE_SECONDS, Process, Side, until
from topics import COMPACTED, configure, consumer, create, partitions, read, results

TOPIC = "gaps"
MARKER = bytes(6)
parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--position", action="store_true", help='the consumer prints "position OFFSET", which must reach the end of the log')
parser.add_argument("--one-level", action="store_true", help="the consumer has no read_committed")
parser.add_argument("--shows-markers", action="store_true", help="the consumer returns markers as records, also in the source")
parser.add_argument("command", nargs=argparse.REMAINDER)
options = parser.parse_args()


def compact() -> None:
    """Leaves a log that has lost its first batch, batches in its middle, and both ends of a batch."""
    plain = Producer({**source.client, "linger.ms": 1000})
    for keys in ["a", "b", "a", "a", "aca", "a", "d"]:
        time.sleep(1.1 if keys == "d" else 0)  # The last batch starts a new segment.
        for key in keys:
            plain.produce(TOPIC, key, key)
        assert plain.flush(PATIENCE_SECONDS) == 0
    until("the cleaning", lambda: len(read(consumer(source), [(TOPIC, 0)])[TOPIC, 0]) == 4)
    configure(source, TOPIC, "min.compaction.lag.ms", "999999999")


def transact(count: int, commit: bool) -> None:
    producer.begin_transaction()
    for number in range(count):
        producer.produce(TOPIC, f"value-{number}", "key")
    assert producer.flush(PATIENCE_SECONDS) == 0
    (producer.commit_transaction if commit else producer.abort_transaction)(PATIENCE_SECONDS)


def end(side: Side) -> int:
    return results(side.admin.list_offsets({TopicPartition(TOPIC, 0): OffsetSpec.latest()}))[0].offset


def wait_for_mirror() -> None:
    until("the mirror", lambda: end(target) == end(source))


def check(reader: Process) -> None:
    def printed() -> list[tuple[int, bytes]]:
        found = [(int(offset), value.encode()) for offset, value in re.findall(r"^record (\d+) (.*)\n", reader.output(), re.MULTILINE)]
        return [(offset, value) for offset, value in found if not (options.shows_markers and value == MARKER and offset >= first_transaction)]

    expected = [(it.offset, it.content.value) for it in read(consumer(source), [(TOPIC, 0)])[TOPIC, 0]]
    until(f"{len(expected)} records with {reader.name}", lambda: len(printed()) >= len(expected), 45)
    if options.position:
        until(f"the end with {reader.name}", lambda: f"position {end(target)}\n" in reader.output(), 20)
    assert printed() == expected, f"{reader.name} gives {len(printed())} records for {len(expected)}: {set(printed()) ^ set(expected)}"


source, target = Side("source", "Ottla"), Side("target", "Ottla")
create(source, TOPIC, 1, COMPACTED)
compact()
first_transaction = end(source)
producer = Producer({**source.client, "transactional.id": TOPIC})
producer.list_topics(TOPIC, PATIENCE_SECONDS)
producer.init_transactions(PATIENCE_SECONDS)
for count, commit in [(5, False), (3, True), (1, True), (1, False), (2, True), (2000, False), (3, True), (4, False)]:
    transact(count, commit)
Process("mirror", [OTTLA, "mirror", "run", "--from", source.address, "--to", target.address])
until("the topic in the target", lambda: partitions(target))  # librdkafka would remember that it is missing.
wait_for_mirror()
levels = ["read_uncommitted"] if options.one_level else ["read_uncommitted", "read_committed"]
readers = [Process(level, [*options.command, target.addresses[0], TOPIC, level]) for level in levels]
for commit in (False, True):
    for reader in readers:
        check(reader)
    transact(3, commit)
    wait_for_mirror()
    time.sleep(0.5)
for reader in readers:
    check(reader)
