"""Records a history of concurrent producers while the broker is killed three times, and checks it against the view.

A producer prints "call KEY" before it sends a record, and "ack KEY PARTITION OFFSET" after the acknowledgement. All producers append to
one file, so a line's number is a clock that they share.
"""
import json
import re
import signal
import time
from collections import Counter
from contextlib import ExitStack, contextmanager
from typing import Iterator, NamedTuple

from drivers import own_go, succeed
from processes import Process, Side, until
from topics import Logs, Record, consumer, create, read

PARTITIONS = 24
RECORDS_PER_PHASE = 1000


class Ack(NamedTuple):
    time: int
    partition: int
    offset: int


class History:
    def __init__(self, text: str) -> None:
        lines = text.split("\n")[:-1]
        self.end = len(lines)
        self.calls: dict[bytes, int] = {}
        self.acks: dict[bytes, Ack] = {}
        for number, line in enumerate(lines):
            if found := re.fullmatch(r"call (\S+)", line):
                self.calls[found[1].encode()] = number
            elif found := re.fullmatch(r"ack (\S+) (\d+) (\d+)", line):
                self.acks[found[1].encode()] = Ack(number, int(found[2]), int(found[3]))

    def returned(self, key: bytes) -> int:
        """A send without an acknowledgement may take effect until the end of the history."""
        return self.acks[key].time if key in self.acks else self.end


def check(side: Side, topic: str, producers: list[list[str]]) -> str:
    name = f"all-{topic}"
    create(side, topic, PARTITIONS, {"order.view": name})
    history = record(side, topic, name, producers)
    logs = read(consumer(side), [(name, 0), *((topic, it) for it in range(PARTITIONS))])
    view = logs.pop((name, 0))
    keys = [it.content.key for it in view]

    assert [it.offset for it in view] == list(range(len(view))), "the view has a gap"
    assert len(set(keys)) == len(keys) and set(keys) <= set(history.calls), "the view has a record twice, or one that nobody sent"
    stored = {it.content.key: (partition, it.offset) for (_, partition), log in logs.items() for it in log}
    lost = [key for key, ack in history.acks.items() if stored.get(key) != (ack.partition, ack.offset)]
    assert not lost, f"{len(lost)} records are not at their acknowledged offset, such as {lost[0]!r}"
    assert matches_partitions(view, logs), "the view differs from the partitions, in its records or their order"
    assert (found := verdict(history, keys)) == "Ok", f"Porcupine's verdict is {found}"

    # Each of the two checks must notice a swap that breaks its guarantee.
    first = next(it for it in range(len(keys) // 2, len(keys)) if keys[it] in history.acks)
    later = range(first + 1, len(keys))
    neighbour = next(it for it in later if stored[keys[it]][0] == stored[keys[first]][0])
    assert not matches_partitions(swapped(view, first, neighbour), logs), "a swap within a partition is not noticed"
    successor = next(it for it in later if history.calls[keys[it]] > history.returned(keys[first]))
    found = verdict(history, [it.content.key for it in swapped(view, first, successor)])
    assert found == "Illegal", f"Porcupine's verdict on two swapped records is {found}"

    unknown = set(history.calls) - set(history.acks)
    assert unknown, "no send was pending at the kills"
    return (f"{len(history.acks)} acknowledged sends; {len(unknown)} unknown, of which the view has {len(unknown & set(keys))}; "
            f"offsets {first} and {successor} swapped: {found}")


def record(side: Side, topic: str, view: str, commands: list[list[str]]) -> History:
    """The producers retry through the first kill. They die with the broker in the second, and their successors in the third."""
    def start(generation: int) -> list[Process]:
        started = [Process(topic, [*command, side.address, topic, f"{generation}.{number}"]) for number, command in enumerate(commands)]
        for it in started:
            cleanup.callback(it.child.kill)
        return started

    def progress(generation: int) -> None:
        def counts() -> Counter[str]:
            return Counter(re.findall(rf"^ack {generation}\.(\d+)", [it.output() for it in producers][-1], re.MULTILINE))

        before = counts()
        until("acknowledgements", lambda: all(counts()[str(it)] >= before[str(it)] + RECORDS_PER_PHASE for it in range(len(commands))), 90)

    @contextmanager
    def outage() -> Iterator[None]:
        leader = until("a leader", lambda: max(0, side.admin.list_topics(view, 5).topics[view].partitions[0].leader)) if side.is_cluster else 1
        side.brokers[leader - 1].end(signal.SIGKILL)
        try:
            yield
        finally:
            side.brokers[leader - 1].start()
            side.connect()

    def kill_all() -> None:
        with outage():
            time.sleep(0.3)  # The producers fill their windows.
            for it in producers:
                it.end(signal.SIGKILL)

    with ExitStack() as cleanup:
        producers = start(1)
        progress(1)
        with outage():
            if side.is_cluster:
                progress(1)  # Another broker takes over.
        progress(1)
        kill_all()
        producers = start(2)
        progress(2)
        kill_all()
    return History(producers[0].log.read_text(errors="replace"))


def matches_partitions(view: list[Record], logs: Logs) -> bool:
    """Whether the view is a merge of the partitions. Keys are unique."""
    source = {it.content.key: partition for partition, log in logs.items() for it in log}
    return len(view) == sum(map(len, logs.values())) and all(
        [it.content for it in view if source.get(it.content.key) == partition] == [it.content for it in log] for partition, log in logs.items())


def verdict(history: History, keys: list[bytes]) -> str:
    """The keys are in the view's order. An unknown send that the view lacks had no effect, so Porcupine does not get it."""
    appends = [{"Call": history.calls[key], "Return": history.returned(key), "Offset": offset} for offset, key in enumerate(keys)]
    return succeed(own_go("linearizable"), json.dumps(appends), 90).strip()


def swapped(view: list[Record], first: int, second: int) -> list[Record]:
    result = list(view)
    result[first], result[second] = view[second], view[first]
    return result
