"""Copies of a broker's data: the mirror and the storage tools."""

import time
from collections.abc import Callable
from pathlib import Path

from commands import EVENTS, consume, read
from inputs import events
from launcher import until
from rig import PATIENCE_SECONDS, Broker, Case, Group, Measure, Reference, Rig, Server, expect

IDLE_SECONDS = 30

type Directory = Callable[[Rig], Path]


def mirror_target(rig: Rig) -> Broker:
    return Broker(rig)


def mirror(rig: Rig, *words: str) -> list[str]:
    return [rig.ottla, "mirror", *words, "--from", rig.broker.address, "--to", rig.once(mirror_target).address]


def mirror_copy(rig: Rig) -> float:
    topic, target = rig.once(EVENTS), rig.once(mirror_target)
    cost = rig.broker.cost(lambda: rig.call(*mirror(rig, "run", "--until-equal")), target)
    expect(target.records(topic), rig.n, "copied records")
    return cost


def mirror_idle(rig: Rig) -> float:
    source, target = rig.broker, rig.once(mirror_target)
    source.create((f"shop.events-{it}" for it in range(rig.n)), 2)
    running = Server(rig, mirror(rig, "run"), "")
    until("the mirror to catch up", lambda: "equal" in running.process.output(), PATIENCE_SECONDS)
    time.sleep(3)
    cost = running.cost(lambda: time.sleep(IDLE_SECONDS), source, target)
    # The mirror must still notice a record.
    source.fill("shop.events-0", events(1))
    target.command("consume", "shop.events-0", "-n", 1, count=1)
    running.process.end()
    without_mirror = source.cost(lambda: time.sleep(IDLE_SECONDS / 6), target) * 6
    return cost - without_mirror


def mirror_status(rig: Rig) -> float:
    return rig.broker.cost(lambda: rig.call(*mirror(rig, "status")), rig.once(mirror_target))


def stopped(partitions: Callable[[int], int], records: Callable[[int], int]) -> Directory:
    """The data directory of a broker with the topic `orders`."""
    def make(rig: Rig) -> Path:
        broker = Broker(rig)
        broker.create(["orders"], partitions(rig.n))
        broker.fill("orders", events(records(rig.n)))
        broker.process.stop_in_order()
        return broker.data
    return make


def tool(rig: Rig, *words: object) -> float:
    return rig.cost(lambda: rig.call(rig.ottla, "storage", *words))


def storage_cases(name: str, input: str, partitions: Callable[[int], int], records: Callable[[int], int]) -> list[Case]:
    data = stopped(partitions, records)

    def check_records(rig: Rig, directory: Path) -> None:
        broker = Broker(rig, data=directory)
        expect(broker.records("orders"), records(rig.n), "records in the copy")
        broker.process.kill()

    def copy_with(command: str) -> Callable[[Rig], tuple[Path, float]]:
        def make(rig: Rig) -> tuple[Path, float]:
            source, copy = rig.once(data), rig.path(command)
            return copy, tool(rig, command, "--data", source, copy)
        return make

    def back_with(command: str, copied: Callable[[Rig], tuple[Path, float]]) -> Measure:
        def measure(rig: Rig) -> float:
            source, directory = rig.once(copied)[0], rig.path("data")
            cost = tool(rig, command, source, "--data", directory)
            check_records(rig, directory)
            return cost
        return measure

    def checked(copied: Callable[[Rig], tuple[Path, float]], back: Measure) -> Measure:
        """A copy counts only if its records come back."""
        def measure(rig: Rig) -> float:
            rig.once(back)
            return rig.once(copied)[1]
        return measure

    def with_cp(copied: Callable[[Rig], tuple[Path, float]]) -> Reference:
        def measure(rig: Rig) -> float:
            source, copy = rig.once(copied)[0], rig.path("copy")
            return rig.cost(lambda: (rig.call("cp", "-r", source, copy), rig.call("sync", "-f", copy)))
        return Reference("`cp -r` and `sync -f`", measure)

    def checksums(rig: Rig) -> float:
        files = [it for it in rig.once(backup)[0].rglob("*") if it.is_file()]
        return rig.cost(lambda: rig.call("cksum", *files))

    backup, export = copy_with("backup"), copy_with("export")
    restore, import_ = back_with("restore", backup), back_with("import", export)
    cp_backup, cp_export = with_cp(backup), with_cp(export)
    return [
        Case(f"storage-check-{name}", "`storage check`", input, lambda rig: tool(rig, "check", rig.once(data)), Reference("`cksum`", checksums), 5),
        Case(f"storage-backup-{name}", "`storage backup`", input, checked(backup, restore), cp_backup, 3),
        Case(f"storage-restore-{name}", "`storage restore`", input, restore, cp_backup, 3),
        Case(f"storage-export-{name}", "`storage export`", input, checked(export, import_), cp_export, 2),
        Case(f"storage-import-{name}", "`storage import`", input, import_, cp_export, 3),
    ]


GROUPS = [
    Group(600, storage_cases("wide", "{n:,} partitions of ten events", lambda n: n, lambda n: 10 * n)),
    Group(80_000, [
        *storage_cases("deep", "{n:,} events in 16 partitions", lambda _: 16, lambda n: n),
        Case("mirror-copy", "`mirror run`", "{n:,} events", mirror_copy, Reference("`consume` of all", read(EVENTS, consume())), 4),
    ]),
    Group(1000, [Case("mirror-idle", "`mirror run`", f"{IDLE_SECONDS} s with {{n:,}} empty topics", mirror_idle, Reference("one `mirror status`", mirror_status), 5)], waits=True),
]
