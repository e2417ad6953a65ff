"""Checks a broker through old client libraries, alone and together with a new one: python check.py ADDR. Prints
'PASS|FAIL|MISS SECONDS NAME' per check; the names begin with the library and its settings."""
from __future__ import annotations

import sys
import time
import uuid
from pathlib import Path
from typing import Any, Callable, Optional

sys.path.insert(1, str(Path(__file__).parent.parent / "python"))
from checks import wanted
from clients import CLIENTS, MODERN, Client, ClientError, Program, Unavailable

LONG_AGO = (int(time.time()) - 86_400) * 1000              # no clock gives it by chance, and retention keeps its records
QUIET_LINES = 100                                          # a library may log this many lines in all checks together
run, count = uuid.uuid4().hex[:8], 0


def numbered(prefix: str, n: int) -> list[str]:
    return [f"{prefix}{i}" for i in range(n)]


def until(what: str, reached: Callable[[], bool], seconds: float = 40) -> None:
    end = time.time() + seconds
    while not reached():
        assert time.time() < end, "waited until " + what
        time.sleep(0.1)


class Checks:
    """The checks of one library. `old` is its program, `new` that of a library of today."""

    def __init__(self, client: Client, address: str, new: Program) -> None:
        self.client, self.address, self.new = client, address, new
        self.old: Optional[Program] = None                 # started for the first check that is wanted

    def topic(self, partitions: int = 1) -> str:
        global count
        count += 1
        name = f"old-{run}-{count}"
        self.new.create(name, partitions)
        return name

    def check(self, name: str, body: Callable[[], None]) -> None:
        name, start = f"{self.client.name}: {name}", time.time()
        if not wanted(name):
            return
        if self.old is None or self.old.process.poll() is not None:
            self.old = Program(self.client, self.address)
        try:
            body()
            print(f"PASS {time.time() - start:.2f} {name}", flush=True)
        except (AssertionError, ClientError) as e:
            print(f"FAIL {time.time() - start:.2f} {name}: {type(e).__name__} {' '.join(str(e).split())[:400]}", flush=True)

    def all(self) -> None:
        self.check("partitions, keys, timestamps", self.fields)
        for codec in self.client.codecs:
            self.check(f"{codec} to and from a new client", lambda: self.codec(codec))
        self.check("headers of a new client", self.headers)
        self.check("many batches of a new client", self.many)
        self.check("without acknowledgement", self.unacknowledged)
        if self.client.keys:
            self.check("a null value", self.tombstone)
        self.check("first and last offsets", self.ends)
        self.check("committed offsets survive", self.committed)
        if self.client.groups:
            self.check("two members", self.two_members)
            self.check("a group changes between old and new", self.changing_group)
        else:
            self.check("a new client goes on from committed offsets", self.committed_for_new)
        self.check("the first use of a topic", self.first_use)
        self.check("a partition that does not exist", self.no_partition)
        self.check("a quiet log", self.quiet)
        self.check("zstd of a new client", self.zstd)      # last: Apache Kafka's answer makes some libraries log a flood
        if self.old:
            self.old.end()

    def fields(self) -> None:
        t, when = self.topic(3), LONG_AGO if self.client.message > 0 else None
        for p in range(3):
            offsets = self.old.produce(t, p, numbered(f"p{p}-", 50), None, when)
            assert len(offsets) == 50 and offsets[-1] == 49, offsets
        for reader in (self.old, self.new):
            records = sorted(reader.read(t, 150), key=lambda r: (r["partition"], r["offset"]))
            assert [(r["partition"], r["offset"], r["value"]) for r in records] == [
                (p, i, f"p{p}-{i}") for p in range(3) for i in range(50)], records[:5]
            assert all(r["key"] == ("k" + r["value"] if self.client.keys else None) for r in records), records[0]
            assert all(r["timestamp"] == when for r in records), records[0]

    def codec(self, codec: str) -> None:
        t, values = self.topic(), numbered("word " * 40, 300)
        self.old.produce(t, 0, values, codec)
        self.new.produce(t, 0, values, codec)
        for reader in (self.old, self.new):
            records = reader.read(t, 600)
            assert [r["value"] for r in records] == values * 2, (len(records), records[:1])
            assert [r["offset"] for r in records] == list(range(600)), "offsets"

    def headers(self) -> None:
        t = self.topic()
        self.new.produce(t, 0, numbered("v", 10), None, LONG_AGO, 1, [["h", "1"], ["h", "2"]])
        records = self.old.read(t, 10)
        assert [(r["offset"], r["value"], r["key"]) for r in records] == [(i, f"v{i}", f"kv{i}") for i in range(10)], records
        assert all(r["timestamp"] == (LONG_AGO if self.client.message > 0 else None) for r in records), records[0]
        assert all(r["headers"] in ([], [["h", "1"], ["h", "2"]]) for r in records), records[0]

    def many(self) -> None:
        t = self.topic()
        for codec in (None, "gzip"):
            self.new.produce(t, 0, numbered("some words, ", 10_000), codec)
        records = self.old.read(t, 20_000)
        assert [r["offset"] for r in records] == list(range(20_000)), (len(records), records[-1:])
        assert all(r["value"] == f"some words, {r['offset'] % 10_000}" for r in records), "values"

    def unacknowledged(self) -> None:
        t = self.topic()
        self.old.produce(t, 0, numbered("v", 10), None, None, 0)
        assert [r["value"] for r in self.new.read(t, 10)] == numbered("v", 10)

    def tombstone(self) -> None:
        t = self.topic()
        self.old.produce(t, 0, [None])
        for reader in (self.old, self.new):
            records = reader.read(t, 1)
            assert [(r["key"], r["value"]) for r in records] == [("k", None)], records

    def zstd(self) -> None:
        t = self.topic()
        self.new.produce(t, 0, numbered("v", 10), "zstd")
        records = self.old.read(t, 10, 5)
        assert [r["value"] for r in records] == numbered("v", 10), records

    def ends(self) -> None:
        t = self.topic(2)
        self.old.produce(t, 1, numbered("v", 7))
        assert self.old.ends(t) == [[0, 0], [0, 7]], self.old.ends(t)

    def member(self, program: Program, group: str, topic: str, n: int, meanwhile: Optional[Callable[[], Any]] = None) -> list[str]:
        """What a member reads that joins, reads `n` records and leaves."""
        program.join(group, topic)
        until(f"{n} records are read", lambda: len(program.status(group)["values"]) >= n)
        return sorted(program.leave(group)["values"])

    def committed(self) -> None:
        t, g = self.topic(2), f"group-{run}-{count}"
        for prefix in "ab":
            for p in range(2):
                self.old.produce(t, p, numbered(f"{prefix}{p}-", 20))
            assert self.member(self.old, g, t, 40) == sorted(f"{prefix}{p}-{i}" for p in range(2) for i in range(20))

    def committed_for_new(self) -> None:
        t, g = self.topic(), f"group-{run}-{count}"
        self.old.produce(t, 0, numbered("a", 20))
        assert self.member(self.old, g, t, 20) == sorted(numbered("a", 20))
        self.old.produce(t, 0, numbered("b", 20))
        assert self.new.committed(g, t) == [20], self.new.committed(g, t)
        assert self.member(self.new, g, t, 20) == sorted(numbered("b", 20))
        self.old.produce(t, 0, numbered("c", 20))
        assert self.member(self.old, g, t, 20) == sorted(numbered("c", 20))

    def share(self, first: Program, second: Program) -> None:
        """`first` has a topic, `second` joins, then `first` leaves: nothing is lost or read twice."""
        t, g = self.topic(4), f"group-{run}-{count}"
        def send(prefix: str) -> list[str]:
            for p in range(4):
                self.old.produce(t, p, numbered(f"{prefix}{p}-", 10))
            return [f"{prefix}{p}-{i}" for p in range(4) for i in range(10)]
        def has(member: Program, partitions: int) -> bool:
            return len(member.status(g)["assigned"]) == partitions
        sent = send("a")
        first.join(g, t)
        until("the first has read all", lambda: len(first.status(g)["values"]) == 40 and has(first, 4))
        time.sleep(0.5)                                    # its offsets are committed
        second.join(g, t)
        until("two partitions each", lambda: has(first, 2) and has(second, 2))
        sent += send("b")
        until("both have read", lambda: len(first.status(g)["values"] + second.status(g)["values"]) >= 80)
        values = first.leave(g)["values"]
        until("the second has all partitions", lambda: has(second, 4))
        sent += send("c")
        until("the second has read the rest", lambda: len(values + second.status(g)["values"]) >= 120)
        values += second.leave(g)["values"]
        assert sorted(values) == sorted(sent), (len(values), len(sent))
        assert self.new.committed(g, t) == [30] * 4, self.new.committed(g, t)

    def two_members(self) -> None:
        other = Program(self.client, self.address)
        try:
            self.share(self.old, other)
        finally:
            other.end()

    def changing_group(self) -> None:
        self.share(self.old, self.new)
        self.share(self.new, self.old)

    def first_use(self) -> None:
        """The broker creates the topic, or says that there is none. Apache Kafka's metadata may need a second try."""
        t = f"first-{run}-{self.client.name.replace(' ', '-')}"
        is_acknowledged = False
        for last in (False, True):
            try:
                if not is_acknowledged:  # In a cluster, the leader of another partition may learn of the topic later.
                    self.old.produce(t, 0, ["v"])
                    is_acknowledged = True
                values = [r["value"] for r in self.old.read(t, 1)]
                assert values == ["v"], values
                return
            except ClientError:
                if last and self.new.exists(t):
                    raise
                time.sleep(1)

    def no_partition(self) -> None:
        t = self.topic()
        try:
            self.old.produce(t, 7, ["v"])
        except ClientError:
            return
        raise AssertionError("a record went to a partition that does not exist")

    def quiet(self) -> None:
        lines = self.old.logged().splitlines()
        assert len(lines) <= QUIET_LINES, f"{len(lines)} lines, such as {lines[len(lines) // 2]}"


def main(address: str) -> None:
    try:
        new = Program(MODERN, address)
    except Unavailable as e:
        return print(f"MISS 0 old-python: {MODERN.name}: {e}")
    for client in CLIENTS:
        try:
            Checks(client, address, new).all()
        except Unavailable as e:
            print(f"MISS 0 {client.name}: {e}", flush=True)
    new.end()


main(sys.argv[1])
