"""Makes a story from a seed.

A story must have one outcome on Apache Kafka, whatever the timing and the assignment. So only a group with one member pauses or seeks,
and the topic's partitions do not change while a consumer pauses: the rebalance would resume some clients and not others.
"""
import random
from collections.abc import Callable
from dataclasses import replace

from story import (CLIENTS, AddPartitions, Bound, CheckLag, Client, Counts, Crash, CrashAtStart, CrashBeforeCommit, Create, DeleteGroup,
                   DeleteRecords, Group, ListTopics, Partitions, Pause, Recreate, Reset, Resume, Seek, Start, Step, Stop, Story, Write)
from world import World

PARTITIONS_MAX = 5
STEPS = range(12, 20)  # before the ending


def generate(seed: int) -> Story:
    return Author(random.Random(seed)).write_story()


class Author:
    """Each method that is named in `write_story` adds a few steps, or none if they do not fit the world."""

    def __init__(self, chance: random.Random) -> None:
        self.chance = chance
        self.world = World(self.choose_groups())
        self.steps: list[Step] = []

    def write_story(self) -> Story:
        weights: dict[Callable[[], None], float] = {
            self.start: 7, self.write: 6, self.stop: 2.5, self.restart: 2, self.pause: 2, self.resume: 1, self.seek: 2,
            self.crash_at_start: 0.7, self.crash_before_commit: 0.7, self.check_lag: 1.5, self.list_topics: 0.4, self.reset: 1.5,
            self.delete_group: 0.8, self.delete_records: 1.5, self.add_partitions: 1, self.recreate: 0.8,
        }
        self.begin()
        length = self.chance.choice(STEPS)
        while len(self.steps) < length:
            self.chance.choices(list(weights), list(weights.values()))[0]()
        self.end()
        return Story(tuple(self.world.groups.values()), tuple(self.steps))

    def choose_groups(self) -> list[Group]:
        # Groups of one library have the same client id, so a broker cannot tell their requests apart.
        favourite = self.chance.choice(list(CLIENTS))
        groups = []
        for name in "ABC"[:self.chance.choice((2, 2, 3))]:
            client = favourite if self.sometimes(0.6) else self.chance.choice(list(CLIENTS))
            library = CLIENTS[client]
            group = Group(name, client, commits=library.always_commits or self.sometimes(0.8), size=2 if self.sometimes(0.25) else 1)
            if library.has_consumer_protocol and self.sometimes(0.4):
                group = replace(group, protocol="consumer")
            if self.sometimes(0.25):
                group = replace(group, reset="earliest")
            elif self.sometimes(0.1 if library.default_reset == "latest" else 0.7):
                group = replace(group, reset="latest")
            groups.append(group)
        if self.sometimes(0.5):
            client = favourite if CLIENTS[favourite].tails else self.client_that(lambda it: it.tails)
            groups.append(Group("T", client, commits=False, is_tail=True))
        return groups

    def begin(self) -> None:
        if self.sometimes(0.2):
            self.list_topics()
        if self.sometimes(0.35):
            for _ in range(self.chance.randint(1, 2)):
                self.start()
        if not self.world.ends:
            self.add(Create(self.counts(self.chance.randint(2, 4))))
        elif self.sometimes(0.7):
            self.add_partitions()

    def end(self) -> None:
        """Lets each group read once more, which shows where it continues."""
        for name in list(self.world.paused):
            self.add(Resume(name))
        if self.stopped():
            self.write()
        for group in self.stopped():
            self.add(Start(group.name))
        self.add(Write((1,) * len(self.world.ends)))

    def start(self) -> None:
        world = self.world
        has_tailed = any(isinstance(it, Start) and world.groups[it.group].is_tail for it in self.steps)
        groups = [it for it in world.groups.values() if len(world.running[it.name]) < it.size
                  and not (it.is_tail and (has_tailed or not world.ends))]
        if not (group := self.pick(groups)):
            return
        member, was_missing = 2 if 1 in world.running[group.name] else 1, not world.ends
        seeks: Partitions = ()
        pauses: Partitions = ()
        if world.ends and self.can_steer(group) and group.library.steers_at_assignment and self.sometimes(0.25):
            seeks = self.some_partitions()
            # With `latest`, the position of a paused partition would depend on when the client looks it up.
            if group.is_earliest and self.sometimes(0.6):
                pauses = tuple(it for it in self.some_partitions() if it not in seeks)
        self.add(Start(group.name, member, seeks, pauses))
        if was_missing and not group.library.follows_topic:
            self.add(Stop(group.name, member))

    def stop(self) -> None:
        if group := self.pick(self.running()):
            self.end_member(group, self.chance.choice(sorted(self.world.running[group.name])))

    def restart(self) -> None:
        """Records arrive while a whole group is away."""
        if group := self.pick([it for it in self.running() if not it.is_tail]):
            for member in sorted(self.world.running[group.name]):
                self.end_member(group, member)
            self.write()
            if self.sometimes(0.5):
                self.chance.choice((self.delete_records, self.add_partitions, self.recreate, self.reset, self.check_lag))()
            self.add(Start(group.name))

    def crash_at_start(self) -> None:
        if group := self.pick(self.stopped()):
            self.add(CrashAtStart(group.name, self.checker_of(group)))

    def crash_before_commit(self) -> None:
        if group := self.pick([it for it in self.running() if it.commits and it.size == 1 and it.name not in self.world.paused]):
            chosen = self.chance.choice(self.world.partitions)
            self.add(CrashBeforeCommit(group.name, tuple(int(it == chosen) for it in self.world.partitions)))

    def pause(self) -> None:
        if group := self.pick([it for it in self.running() if self.can_steer(it) and it.name not in self.world.paused]):
            self.add(Pause(group.name, self.some_partitions()))
            self.write()
            if self.sometimes(0.4):
                self.delete_records()

    def resume(self) -> None:
        if name := self.pick(list(self.world.paused)):
            self.add(Resume(name))

    def seek(self) -> None:
        groups = [it for it in self.running() if self.can_steer(it) and (it.commits or not it.library.seeks_by_commit)]
        if group := self.pick([it for it in groups if it.name in self.world.paused] or groups):
            self.add(Seek(group.name, self.bound(), self.some_partitions()))

    def write(self) -> None:
        while not any(counts := self.counts(len(self.world.ends))):
            pass
        self.add(Write(counts))

    def check_lag(self) -> None:
        group = self.chance.choice(self.real_groups())
        self.add(CheckLag(group.name, self.checker_of(group)))

    def list_topics(self) -> None:
        group = self.chance.choice(self.real_groups())
        self.add(ListTopics(group.name, group.client if group.library.lists_topics else self.client_that(lambda it: it.lists_topics)))

    def reset(self) -> None:
        if group := self.pick(self.stopped()):
            self.add(Reset(group.name, self.bound()))

    def delete_group(self) -> None:
        started = {it.group for it in self.steps if isinstance(it, Start | CrashAtStart | Reset)}
        if group := self.pick([it for it in self.stopped() if it.name in started]):
            self.add(DeleteGroup(group.name))

    def delete_records(self) -> None:
        firsts, ends = self.world.firsts, self.world.ends
        if (partition := self.pick([it for it in self.world.partitions if firsts[it] < ends[it]])) is not None:
            self.add(DeleteRecords(partition, self.chance.randint(max(firsts[partition] + 1, ends[partition] - 3), ends[partition])))

    def add_partitions(self) -> None:
        count = len(self.world.ends)
        if count < PARTITIONS_MAX and not self.world.paused:
            self.stop_groups(lambda it: not it.is_tail and not it.library.follows_topic)
            self.add(AddPartitions((0,) * count + self.counts(self.chance.randint(1, min(2, PARTITIONS_MAX - count)))))

    def recreate(self) -> None:
        if not self.world.paused:
            self.stop_groups(lambda it: it.is_tail or not it.library.survives_recreation)
            count = len(self.world.ends)
            self.add(Recreate(self.counts(count) if self.sometimes(0.7) else (0,) * count))

    def end_member(self, group: Group, member: int) -> None:
        self.add((Crash if self.sometimes(0.3) and not group.is_tail else Stop)(group.name, member))

    def stop_groups(self, must_stop: Callable[[Group], bool]) -> None:
        for group in filter(must_stop, self.running()):
            for member in sorted(self.world.running[group.name]):
                self.add(Stop(group.name, member))

    def add(self, step: Step) -> None:
        self.steps.append(step)
        self.world.apply(step)

    def real_groups(self) -> list[Group]:
        return [it for it in self.world.groups.values() if not it.is_tail]

    def running(self) -> list[Group]:
        return [it for it in self.world.groups.values() if self.world.running[it.name]]

    def stopped(self) -> list[Group]:
        return [it for it in self.real_groups() if not self.world.running[it.name]]

    def can_steer(self, group: Group) -> bool:
        return group.library.steers and group.size == 1 and not group.is_tail

    def checker_of(self, group: Group) -> str:
        return group.client if group.library.checks_lag and self.sometimes(0.7) else self.client_that(lambda it: it.checks_lag)

    def client_that(self, fits: Callable[[Client], bool]) -> str:
        return self.chance.choice([name for name, library in CLIENTS.items() if fits(library)])

    def counts(self, partitions: int) -> Counts:
        return tuple(self.chance.randint(1, 6) if self.sometimes(0.6) else 0 for _ in range(partitions))

    def some_partitions(self) -> Partitions:
        every = self.world.partitions
        return every if self.sometimes(0.4) else tuple(sorted(self.chance.sample(every, self.chance.randint(1, len(every)))))

    def bound(self) -> Bound:
        return "end" if self.sometimes(0.7) else "beginning"

    def pick[T](self, choices: list[T]) -> T | None:
        return self.chance.choice(choices) if choices else None

    def sometimes(self, probability: float) -> bool:
        return self.chance.random() < probability
