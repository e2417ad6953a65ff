"""The steps of the cases. A trial returns a summary if it passes, and raises `Failure` otherwise."""
from __future__ import annotations

import os
import time
from contextlib import ExitStack
from pathlib import Path

from broker import WAL_MAX_BYTES, Launcher
from client import RECORD_BYTES, Client, Topic, connect
from mounts import Disk, Unavailable, tmpfs, used_percent
from processes import Failure

RECORDS_PER_WAL = WAL_MAX_BYTES // RECORD_BYTES
DISK_PERCENT = 50


def power_cut(kind: str, directory: Path, launcher: Launcher) -> str:
    disk = Disk(kind, directory)
    data, unsynced = disk.root / "data", disk.root / "unsynced"
    # A checkpoint of so many partitions may sync the whole file system instead of each file.
    orders = Topic("orders", 40)
    with disk.mounted(), launcher.broker(data) as broker, connect(broker) as client:
        launcher.step = "before the cut"
        client.create(orders)
        client.write(orders, orders.partitions)
        commit = client.start_commit(orders, orders.ends)
        # Small batches go through the write-ahead log. Records and a commit are always in flight, also at the cut.
        while len(orders.records) < 2 * RECORDS_PER_WAL or orders.commits < 2:
            client.await_outcomes(pending_max=orders.partitions)
            if client.refusals:
                raise Failure(f"records failed with {dict(client.refusals)}")
            if commit.done():
                client.finish_commit(orders, commit)
                commit = client.start_commit(orders, orders.ends)
            client.send(orders, orders.partitions)
        unsynced.write_text("lost")
        disk.cut_power()
        broker.kill()
    launcher.step = "after the cut"
    with disk.mounted():
        if unsynced.exists() and unsynced.read_text() == "lost":
            raise Unavailable("the cut proves nothing, because a file survived it without a sync")
        launcher.check_storage(data)
        if launcher.first_wal_to_replay(data) < 2:
            raise Failure("no checkpoint has freed a file of the write-ahead log")
        with launcher.broker(data) as broker, connect(broker) as client:
            client.verify(orders)
            summary = f"{len(orders.records)} records and {orders.commits} commits survive"
            client.write(orders, orders.partitions)
            broker.stop()
        launcher.check_storage(data)
    return summary


def full_disk(kind: str, directory: Path, launcher: Launcher) -> str:
    disk = Disk(kind, directory)
    data, orders, obsolete = disk.root / "data", Topic("orders", 4), Topic("obsolete", 1)

    def use_full_disk(client: Client) -> None:
        client.commit_next(orders)
        # The broker may accept records for as long as they fit into files that it has already allocated.
        while client.try_to_write(orders, 40):
            if len(orders.records) > 4 * RECORDS_PER_WAL:
                raise Failure("the broker never refuses records, so the disk is not full")
        client.verify(orders)
        client.commit_next(orders)

    with disk.mounted():
        with launcher.broker(data) as broker, connect(broker) as client:
            for topic in (orders, obsolete):
                client.create(topic)
                client.write(topic, 100)
            client.commit_next(orders)
            launcher.step = "on the full disk"
            disk.fill()
            use_full_disk(client)
            disk.fill()
            client.delete(obsolete)
            broker.child.check()
        # Each start finds no room, even if the deletion or the stop has freed some.
        launcher.step = "after a kill on the full disk"
        disk.fill()
        with launcher.broker(data) as broker, connect(broker) as client:
            use_full_disk(client)
            broker.stop()
        launcher.step = "after a stop on the full disk"
        disk.fill()
        with launcher.broker(data) as broker, connect(broker) as client:
            use_full_disk(client)
            if obsolete.name in client.topic_names():
                raise Failure("the deleted topic is back")
            accepted = len(orders.records) - 100
            launcher.step = "after the removal of the ballast"
            disk.ballast.unlink()
            start = time.monotonic()
            broker.wait_for("producing to resume", lambda: client.try_to_write(orders, orders.partitions))
            seconds = time.monotonic() - start
            client.write(orders, 100)
            client.verify(orders)
            broker.stop()
        launcher.check_storage(data)
    return f"{accepted} records accepted while full, producing resumes after {seconds:.1f} s"


def disk_limit(variant: str, directory: Path, launcher: Launcher) -> str:
    data, orders = directory / "data", Topic("orders", 1)
    logs, is_outer_full = data / "logs", variant == "outer-full"
    with ExitStack() as mounts:
        mounts.enter_context(tmpfs(data, 256))
        # A broker refuses a directory that has `logs/` but no state database.
        with launcher.broker(data) as broker:
            broker.stop()
        # The records take 32 MiB, which is an eighth of the large `logs/` and two thirds of the small one.
        mounts.enter_context(tmpfs(logs, 256 if is_outer_full else 48))
        if is_outer_full:
            with (data / "ballast").open("xb") as ballast:
                os.posix_fallocate(ballast.fileno(), 0, 160 << 20)
        with launcher.broker(data, f"log.retention.disk.percent={DISK_PERCENT}") as broker, connect(broker) as client:
            client.create(orders, {"segment.bytes": str(1 << 20)})
            while orders.sent < 2 * RECORDS_PER_WAL:
                client.write(orders, 100)
            launcher.step = f"with the data directory {used_percent(data)} % full and logs/ {used_percent(logs)} %"
            # The broker measures the disk every 5 s, and logs nothing if it is within the limit.
            deadline = time.monotonic() + 12

            def has_made_room() -> bool:
                return client.start_offset(orders) > 0 and (is_outer_full or used_percent(logs) <= DISK_PERCENT)

            broker.wait_for("retention", lambda: has_made_room() or time.monotonic() > deadline)
            deleted = client.start_offset(orders)
            summary = f"{deleted} of {orders.sent} records are deleted, and logs/ is {used_percent(logs)} % full"
            if not (deleted == 0 if is_outer_full else has_made_room() and deleted < orders.sent / 2):
                raise Failure(summary)
            orders.records = {place: number for place, number in orders.records.items() if place[1] >= deleted}
            client.verify(orders)
            broker.stop()
        launcher.check_storage(data)
    return summary


BY_NAME = {"power-cut": power_cut, "full-disk": full_disk, "disk-limit": disk_limit}
