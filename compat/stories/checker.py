"""Compares the outcomes of a story on Ottla and on Apache Kafka. README.md states the properties and their exceptions."""
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum

from outcome import Delivery, Outcome, Record
from story import Bound, CrashAtStart, DeleteGroup, Group, Reset, Seek, Start, Story
from world import World


class Fault(Enum):
    MISSING = "property 1: it lacks records that it gets from Kafka"
    TOO_OLD = "property 2: it gets further records from before its first subscription or commit"
    PASSED = "property 2: it gets further records that a seek or a reset has passed"
    REPEATED = "property 3: it repeats records before its last commit"


class Excuse(Enum):
    PAUSED_BESIDE_READER = "an `earliest` member seeks to the end of one partition, and pauses another that somebody else reads"
    RESET_TO_BEGINNING = "a reset to the beginning asks for records that are older than the group"
    UNCOMMITTED_SEEK = "a seek that no commit follows ends with the assignment"


@dataclass
class Verdict:
    problems: list[str] = field(default_factory=list)
    excuses: set[Excuse] = field(default_factory=set)
    further: int = 0  # records that only Ottla delivers


def check(story: Story, kafka: Outcome, ottla: Outcome) -> Verdict:
    verdict = Verdict()
    for broker, outcome in (("Kafka", kafka), ("Ottla", ottla)):
        verdict.problems += [f"{broker}, {it}" for it in (*outcome.false_answers, outcome.unfinished) if it]
    if kafka.unfinished or ottla.unfinished:
        return verdict
    for group in story.groups:
        comparison = Comparison(story, group, kafka.deliveries[group.name], ottla.deliveries[group.name])
        faults: dict[tuple[Fault, int], list[Record]] = defaultdict(list)
        for finding, delivery in comparison.findings():
            if isinstance(finding, Excuse):
                verdict.excuses.add(finding)
            else:
                faults[finding, delivery.step].append(delivery.record)
        verdict.problems += [f"{group.name} in step {step}, {fault.value}: {describe(records)}" for (fault, step), records in faults.items()]
        verdict.further += len({it.record for it in comparison.further()})
    return verdict


@dataclass
class Comparison:
    """The deliveries to one group."""

    story: Story
    group: Group
    kafka: list[Delivery]
    ottla: list[Delivery]

    def findings(self) -> Iterator[tuple[Fault | Excuse, Delivery]]:
        for delivery in without(self.kafka, self.ottla):
            yield Excuse.PAUSED_BESIDE_READER if self.was_paused_beside_reader(delivery) else Fault.MISSING, delivery
        for delivery in self.further():
            if finding := self.judge_further(delivery):
                yield finding, delivery
        if self.group.commits:
            yield from ((Fault.REPEATED, it) for it in self.repeats() if not self.was_asked_for(it))

    def further(self) -> list[Delivery]:
        return without(self.ottla, self.kafka)

    def judge_further(self, delivery: Delivery) -> Fault | Excuse | None:
        record, interest = delivery.record, self.first_interest(delivery.step)
        moves = [(number, step) for number, step in self.story.numbered()[record.written:delivery.step]
                 if number >= interest and self.move(step, record.partition)]
        if record.written <= interest:
            return Excuse.RESET_TO_BEGINNING if moves and moves[-1][1] == Reset(self.group.name, "beginning") else Fault.TOO_OLD
        if not moves or self.move(moves[-1][1], record.partition) == "beginning":
            return None
        number, step = moves[-1]
        if not isinstance(step, Reset) and number < delivery.step and self.forgets(number, delivery):
            return Excuse.UNCOMMITTED_SEEK
        return Fault.PASSED

    def first_interest(self, before: int) -> int:
        """The step of the group's first subscription or commit. A deleted group begins anew."""
        first = None
        for number, step in self.story.numbered()[:before]:
            match step:
                case Start(self.group.name) | CrashAtStart(self.group.name) | Reset(self.group.name):
                    first = first or number
                case DeleteGroup(self.group.name):
                    first = None
        return first or before

    def move(self, step: object, partition: int) -> Bound | None:
        """Where the step puts the group in this partition."""
        match step:
            case Reset(self.group.name, to):
                return to
            case Seek(self.group.name, to, partitions) if partition in partitions:
                return to
            case Start(self.group.name, _, seeks) if partition in seeks:
                return "end"
        return None

    def forgets(self, seek: int, delivery: Delivery) -> bool:
        """Whether a new assignment continues at the group's offset, which the seek has left behind the record."""
        return delivery.committed <= delivery.record.offset and delivery.assigned > seek

    def repeats(self) -> Iterator[Delivery]:
        seen = set()
        for delivery in self.ottla:
            if delivery.record in seen and delivery.record.offset < delivery.committed:
                yield delivery
            seen.add(delivery.record)

    def was_asked_for(self, delivery: Delivery) -> bool:
        return self.move(self.story.steps[delivery.step - 1], delivery.record.partition) == "beginning"

    def was_paused_beside_reader(self, delivery: Delivery) -> bool:
        """Whether the record is older than a start that paused its partition, and another consumer ran during that pause."""
        world, record, is_suspect = World(self.story.groups), delivery.record, False
        for number, step in self.story.numbered()[:delivery.step - 1]:
            world.apply(step)
            if isinstance(step, Start) and step.group == self.group.name:
                is_suspect = self.group.is_earliest and record.partition in step.pauses and record.written < number
            is_suspect &= self.group.name in world.paused
            if is_suspect and any(members for name, members in world.running.items() if name != self.group.name):
                return True
        return False


def without(deliveries: list[Delivery], others: list[Delivery]) -> list[Delivery]:
    known = {it.record for it in others}
    return [it for it in deliveries if it.record not in known]


def describe(records: list[Record]) -> str:
    offsets = defaultdict(list)
    for record in sorted(set(records)):
        offsets[record.written, record.partition].append(record.offset)
    return "; ".join(f"offsets {them} of partition {partition}, from step {written}" for (written, partition), them in offsets.items())
