"""The state that the steps of a story produce with any broker: the topic's bounds, and the consumers that run."""
from collections.abc import Iterable

from story import (AddPartitions, Counts, Crash, CrashBeforeCommit, Create, DeleteRecords, Group, Partitions, Pause, Recreate, Resume, Seek,
                   Start, Step, Stop, Write)


class World:
    def __init__(self, groups: Iterable[Group]) -> None:
        self.groups = {it.name: it for it in groups}
        self.firsts: list[int] = []
        self.ends: list[int] = []  # empty while the topic is missing
        self.running: dict[str, set[int]] = {name: set() for name in self.groups}
        self.paused: dict[str, Partitions] = {}

    @property
    def partitions(self) -> Partitions:
        return tuple(range(len(self.ends)))

    def apply(self, step: Step) -> None:
        match step:
            case Create(counts) | AddPartitions(counts) | Write(counts):
                self.append(counts)
            case Recreate(counts):
                self.firsts, self.ends = [], []
                self.append(counts)
            case DeleteRecords(partition, before):
                self.firsts[partition] = before
            case Start(group, member, _, pauses):
                self.running[group].add(member)
                if pauses:
                    self.paused[group] = pauses
                if not self.ends and self.groups[group].library.creates_topic:
                    self.append((0,))  # Both brokers create a topic with one partition by default.
            case Stop(group, member) | Crash(group, member):
                self.running[group].remove(member)
                self.paused.pop(group, None)
            case CrashBeforeCommit(group, counts):
                self.append(counts)
                self.running[group].clear()
            case Pause(group, partitions):
                self.paused[group] = partitions
            case Resume(group) | Seek(group):
                self.paused.pop(group, None)

    def append(self, counts: Counts) -> None:
        added = [0] * (len(counts) - len(self.ends))
        self.firsts += added
        self.ends = [end + count for end, count in zip(self.ends + added, counts, strict=True)]
