"""Plays one story against one broker, and waits for quiet after each step."""
import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

from drivers import Driver, DriverError, Listeners
from member import Member
from outcome import Delivery, Outcome, Record
from story import (CLIENTS, AddPartitions, Bound, CheckLag, Counts, Crash, CrashAtStart, CrashBeforeCommit, Create, DeleteGroup, DeleteRecords,
                   Group, ListTopics, Pause, Recreate, Reset, Resume, Seek, Start, Step, Stop, Story, Write)
from world import World

# Only these settings of the clients differ from their defaults. A session must survive the stalls of a busy machine.
TIMING = {"session_ms": 30_000, "heartbeat_ms": 500, "commit_ms": 1000, "refresh_ms": 2000, "fetch_wait_ms": 500}
STEP_SECONDS_MAX = 150
PAUSE_SECONDS = 0.1
DESCRIBE_PAUSE_SECONDS = 1


@dataclass
class Stage:
    """The broker and the drivers, which all stories share."""

    address: str
    drivers: dict[str, Driver] = field(default_factory=dict)
    listeners: Listeners = field(default_factory=dict)
    cleanups: set[asyncio.Task[None]] = field(default_factory=set)

    def in_background(self, cleanup: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(cleanup)
        self.cleanups.add(task)
        task.add_done_callback(self.cleanups.discard)


class Derailed(Exception):
    """Something happened that the story does not tell."""


class Player:
    def __init__(self, stage: Stage, story: Story, topic: str) -> None:
        self.stage, self.story, self.topic = stage, story, topic
        self.world = World(story.groups)
        self.outcome = Outcome({it.name: [] for it in story.groups})
        self.members: dict[tuple[str, int], Member] = {}
        self.committed: dict[str, dict[int, int]] = {it.name: {} for it in story.groups}
        self.committed_before = self.committed  # at the start of the step
        self.step, self.waits_for = 0, ""
        self.began, self.lines = time.monotonic(), list[str]()

    async def play(self) -> Outcome:
        try:
            for self.step, step in self.story.numbered():
                async with asyncio.timeout(STEP_SECONDS_MAX):
                    await self.play_step(step)
        except TimeoutError:
            self.outcome.unfinished = f"step {self.step} never became quiet: {self.waits_for}"
        except (Derailed, DriverError) as error:
            self.outcome.unfinished = f"step {self.step} went wrong: {error}"
        with suppress(DriverError):
            for key in list(self.members):
                await self.crash(*key)
            # Some clients ask for all topics regularly, which gets expensive with hundreds.
            if self.world.ends:
                await self.administer("delete")
        return self.outcome

    async def play_step(self, step: Step) -> None:
        self.trace(f"--- {self.step}. {step}")
        self.waits_for = "its action does not end"
        self.committed_before = {name: dict(offsets) for name, offsets in self.committed.items()}
        for member in self.members.values():
            member.begin_step(self.step)
        was_missing = not self.world.ends
        self.world.apply(step)
        await self.act(step)
        for member in self.members.values():
            member.progress.acted = time.time()
        if was_missing and self.world.ends and isinstance(step, Start):
            await self.administer("await_topic", count=1)
        await self.until(lambda: self.unrest(step, was_missing))

    async def act(self, step: Step) -> None:
        match step:
            case Create(counts) | AddPartitions(counts) | Recreate(counts):
                await self.change_topic(counts, deletes=isinstance(step, Recreate))
            case Write(counts):
                await self.write(counts)
            case DeleteRecords(partition, before):
                await self.administer("delete_records", partition=partition, before=before)
            case Start():
                await self.start(step)
            case Stop(group, number):
                await self.stop(group, number)
            case Crash(group, number):
                await self.crash(group, number)
            case CrashAtStart(group, checker):
                await self.crash_at_start(group)
                await self.check_lag(group, checker)
            case CrashBeforeCommit(group, counts):
                await self.crash_before_commit(group, counts)
            case Pause(group, partitions):
                await self.steer("pause", self.members[group, 1], partitions=partitions)
            case Resume(group):
                await self.steer("resume", self.members[group, 1])
            case Seek(group, to, partitions):
                await self.steer("seek", self.members[group, 1], to=to, partitions=partitions)
            case Reset(group, to):
                await self.reset(group, to)
            case DeleteGroup(group):
                await self.delete_group(group)
            case CheckLag(group, checker):
                await self.check_lag(group, checker)
            case ListTopics(group, client):
                await self.use_admin_client("list", client, group)

    async def change_topic(self, counts: Counts, deletes: bool) -> None:
        async with self.stalled(any(counts)):
            if deletes:
                await self.administer("delete")
                for offsets in (*self.committed.values(), *self.committed_before.values()):
                    offsets.clear()
                for member in self.members.values():
                    member.outlived_topic = True
            await self.administer("create", count=len(counts))
            await self.administer("await_topic", count=len(counts))
            await self.write(counts)

    @asynccontextmanager
    async def stalled(self, is_needed: bool) -> AsyncIterator[None]:
        """Holds back the consumers' requests, so that the records exist before any consumer notices the change."""
        members = list(self.members.values()) if is_needed else []
        await asyncio.gather(*(self.relay("stall", it) for it in members))
        yield
        await asyncio.gather(*(self.relay("release", it) for it in members))

    async def write(self, counts: Counts) -> None:
        expected = [[partition, end - back] for partition, end in enumerate(self.world.ends) for back in range(counts[partition], 0, -1)]
        if expected and (written := await self.administer("write", counts=counts, value=self.step)) != expected:
            raise Derailed(f"the records got the partitions and offsets {written}, instead of {expected}")

    async def start(self, step: Start, cuts: bool = False) -> Member:
        group, label = self.world.groups[step.group], f"{step.group}{step.member}"
        member = Member(f"{self.topic}-{label}-{self.step}", group, self.committed[group.name], lambda it: self.trace(f"{label} {it}"), self.deliver)
        member.begin_step(self.step)
        if group.is_tail:
            member.assignment = self.world.partitions
        address = await self.relay("open", member, address=self.stage.address, cuts=cuts)
        self.members[group.name, step.member], self.stage.listeners[member.name] = member, member.handle
        await self.steer("start", member, address=address, client=group.client, group="" if group.is_tail else self.group_id(group.name),
                         protocol=group.protocol, reset=group.reset, commits=group.commits, partitions=self.world.partitions,
                         seeks=step.seeks, pauses=step.pauses, **TIMING)
        return member

    async def stop(self, group: str, number: int) -> None:
        await self.steer("stop", self.members[group, number])
        member = self.members.pop((group, number))
        await self.relay("close", member)
        del self.stage.listeners[member.name]

    async def crash(self, group: str, number: int) -> None:
        """The consumer loses its connections for good, so it neither commits nor leaves. Its driver then disposes of it."""
        member = self.members.pop((group, number))
        await self.relay("cut", member)
        del self.stage.listeners[member.name]
        self.stage.in_background(self.dispose(member))

    async def dispose(self, member: Member) -> None:
        with suppress(DriverError):
            await self.steer("stop", member)
        with suppress(DriverError):
            await self.relay("close", member)

    async def crash_at_start(self, group: str) -> None:
        member = await self.start(Start(group), cuts=True)
        await self.until_true(lambda: member.is_cut, f"{group}1 does not begin to read")
        await self.crash(group, 1)

    async def crash_before_commit(self, group: str, counts: Counts) -> None:
        member = self.members[group, 1]
        await self.relay("drop_commits", member)
        await self.write(counts)
        await self.until_true(lambda: bool(member.progress.positions), f"{group}1 does not get the record")
        await self.crash(group, 1)

    async def reset(self, group: str, to: Bound) -> None:
        offsets = await self.use_admin_client("reset", "Java", group, to=to)
        self.committed[group].update(enumerate(offsets))
        self.expect(f"the reset finds the {to}", offsets, self.world.ends if to == "end" else self.world.firsts)

    async def delete_group(self, group: str) -> None:
        self.committed[group].clear()
        self.expect("the deleted group has offsets", await self.administer("delete_group", group=self.group_id(group)), [])

    async def check_lag(self, group: str, checker: str) -> None:
        self.expect(f"{checker} finds the ends", await self.use_admin_client("ends", checker, group), self.world.ends)

    def expect(self, what: str, found: list[int], true: list[int]) -> None:
        if found != true:
            self.outcome.false_answers.append(f"step {self.step}: {what} at {found}, instead of {true}")

    def deliver(self, member: Member, record: Record) -> None:
        committed = self.committed_before[member.group.name].get(record.partition, -1)
        self.outcome.deliveries[member.group.name].append(Delivery(self.step, record, committed, member.assigned_in))

    async def until(self, unrest: Callable[[], Awaitable[str]]) -> None:
        while why := await unrest():
            self.waits_for = why
            await asyncio.sleep(PAUSE_SECONDS)

    async def until_true(self, reached: Callable[[], bool], otherwise: str) -> None:
        self.waits_for = otherwise
        while not reached():
            await asyncio.sleep(PAUSE_SECONDS)

    async def unrest(self, step: Step, was_missing: bool) -> str:
        """Why the story is not quiet yet, or nothing. Only a step that changes a group's members asks the broker."""
        if why := self.members_unrest(was_missing):
            return why
        match step:
            case Start(group) | Stop(group) | Crash(group) | CrashAtStart(group) | CrashBeforeCommit(group):
                if why := await self.coordinator_unrest(self.world.groups[group]):
                    await asyncio.sleep(DESCRIBE_PAUSE_SECONDS)
                    return why
        for group, paused in self.world.paused.items():
            if set(paused) & set(await self.relay("pending", self.members[group, 1])):
                return f"{group}1 still fetches a paused partition"
        return self.members_unrest(was_missing)

    def members_unrest(self, was_missing: bool) -> str:
        ends = self.world.ends
        # Ottla removes the members of a recreated topic. Kafka sometimes fences librdkafka when a KIP-848 group gets partitions.
        keeps_members = not isinstance(self.story.steps[self.step - 1], Create | Recreate | AddPartitions)
        for (name, number), member in self.members.items():
            if keeps_members and member.progress.lost_session:
                raise Derailed(f"{name}{number} lost its session with {member.progress.lost_session}; the machine may be too busy")
            if why := member.unrest(ends, self.world.paused.get(name, ())):
                return f"{name}{number} {why}"
        for group in self.world.groups.values():
            assignments = [it.assignment or () for it in self.members.values() if it.group is group]
            may_lack_partitions = group.is_tail or was_missing and not group.library.follows_topic
            if ends and assignments and not may_lack_partitions and tuple(sorted(sum(assignments, ()))) != self.world.partitions:
                return f"{group.name} has the assignments {assignments}"
        return ""

    async def coordinator_unrest(self, group: Group) -> str:
        # Some clients do not join while their topic is missing.
        if group.is_tail or not self.world.ends:
            return ""
        found = await self.administer("describe_group", group=self.group_id(group.name), protocol=group.protocol)
        running = len(self.world.running[group.name])
        if found["members"] == running and found["state"] in (("Stable",) if running else ("Empty", "Dead")):
            return ""
        return f"{group.name} is {found['state']} with {found['members']} members"

    async def steer(self, do: str, member: Member, **words: object) -> None:
        await self.stage.drivers[member.group.library.driver].call(do, member=member.name, topic=self.topic, **words)

    async def relay(self, do: str, member: Member, **words: object) -> Any:
        return await self.stage.drivers["relay"].call(do, member=member.name, **words)

    async def administer(self, do: str, **words: object) -> Any:
        return await self.stage.drivers["admin"].call(do, address=self.stage.address, topic=self.topic, **words)

    async def use_admin_client(self, do: str, client: str, group: str, **words: object) -> Any:
        return await self.stage.drivers[CLIENTS[client].driver].call(
            do, address=self.stage.address, topic=self.topic, client=client, group=self.group_id(group), partitions=self.world.partitions, **words)

    def group_id(self, group: str) -> str:
        return f"{self.topic}-{group}"

    def trace(self, text: str) -> None:
        self.lines.append(f"{time.monotonic() - self.began:7.2f} {text}\n")
