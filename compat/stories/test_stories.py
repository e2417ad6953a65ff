"""Tests the generator, the checker and the test for quiet, without a broker."""
import unittest
from typing import get_args

from checker import Excuse, Fault, Verdict, check
from generator import generate
from member import Member
from outcome import Delivery, Outcome, Record
from story import (CLIENTS, AddPartitions, Crash, CrashAtStart, Create, DeleteGroup, Group, Pause, Recreate, Reset, Resume, Seek, Start, Step,
                   Stop, Story, Write)
from world import World

STORIES = [generate(seed) for seed in range(1, 301)]


class Generator(unittest.TestCase):
    def test_a_seed_has_one_story(self) -> None:
        self.assertEqual(generate(17), STORIES[16])
        self.assertEqual(len(set(STORIES)), len(STORIES))

    def test_the_stories_have_each_step_and_each_client(self) -> None:
        self.assertEqual({type(step) for it in STORIES for step in it.steps}, set(get_args(Step.__value__)))
        groups = [group for it in STORIES for group in it.groups]
        self.assertEqual({it.client for it in groups}, set(CLIENTS))
        self.assertEqual({it.client for it in groups if it.protocol == "consumer"}, {"librdkafka", "Java"})
        self.assertEqual({it.client for it in groups if not it.commits}, set(CLIENTS) - {"Spring"})

    def test_each_client_starts_before_its_topic(self) -> None:
        firsts = [(it, it.steps[0]) for it in STORIES]
        clients = {World(story.groups).groups[step.group].client for story, step in firsts if isinstance(step, Start)}
        self.assertEqual(clients, set(CLIENTS))

    def test_each_step_is_possible(self) -> None:
        for story in STORIES:
            world = World(story.groups)
            for step in story.steps:
                self.assertTrue(is_possible(world, step), f"{step}\n{story}")
                world.apply(step)
            self.assertTrue(all(world.running[it.name] for it in story.groups if not it.is_tail) and not world.paused, story)


def is_possible(world: World, step: Step) -> bool:
    match step:
        case Create():
            return not world.ends
        case AddPartitions() | Recreate():
            return bool(world.ends) and not world.paused
        case Start(group, member):
            return member not in world.running[group] and len(world.running[group]) < world.groups[group].size
        case Stop(group, member) | Crash(group, member):
            return member in world.running[group]
        case Pause(group) | Resume(group) | Seek(group):
            return world.running[group] == {1} and world.groups[group].size == 1 and world.groups[group].library.steers
        case Reset(group) | DeleteGroup(group) | CrashAtStart(group):
            return not world.running[group]
    return bool(world.ends) or not hasattr(step, "counts")


A, B = Group("A", "sarama"), Group("B", "sarama")
RESTART: tuple[Step, ...] = (Create((1,)), Start("A"), Stop("A"), Write((1,)))
OLD, NEW = Record(1, 0, 0), Record(4, 0, 1)


def judge(steps: tuple[Step, ...], kafka: list[Delivery], ottla: list[Delivery], group: Group = A) -> Verdict:
    return check(Story((group, B), steps), Outcome({"A": kafka, "B": []}), Outcome({"A": ottla, "B": []}))


class Checker(unittest.TestCase):
    def assert_fault(self, verdict: Verdict, fault: Fault) -> None:
        self.assertEqual([fault.value in it for it in verdict.problems], [True], verdict)

    def test_a_missing_record_is_a_fault(self) -> None:
        self.assert_fault(judge((*RESTART, Start("A")), [Delivery(5, NEW, -1)], []), Fault.MISSING)

    def test_a_further_record_must_be_younger_than_the_subscription(self) -> None:
        self.assertEqual(judge((*RESTART, Start("A")), [], [Delivery(5, NEW, -1)]), Verdict(further=1))
        self.assert_fault(judge((*RESTART, Start("A")), [], [Delivery(5, OLD, -1)]), Fault.TOO_OLD)

    def test_a_deleted_group_begins_anew(self) -> None:
        self.assert_fault(judge((*RESTART, DeleteGroup("A"), Start("A")), [], [Delivery(6, NEW, -1)]), Fault.TOO_OLD)

    def test_a_reset_to_the_beginning_asks_for_older_records(self) -> None:
        steps, old = (Create((1,)), Reset("A", "beginning")), [Delivery(4, OLD, -1)]
        self.assertEqual(judge((*steps, Write((1,)), Start("A")), [], old), Verdict([], {Excuse.RESET_TO_BEGINNING}, 1))
        self.assert_fault(judge((*steps, DeleteGroup("A"), Start("A")), [], old), Fault.TOO_OLD)

    def test_only_the_last_reset_counts(self) -> None:
        end, beginning, late = Reset("A", "end"), Reset("A", "beginning"), [Delivery(7, NEW, -1, 7)]
        self.assert_fault(judge((*RESTART, beginning, end, Start("A")), [], late), Fault.PASSED)
        self.assertEqual(judge((*RESTART, end, beginning, Start("A")), [], late), Verdict(further=1))

    def test_a_seek_passes_records_until_its_assignment_ends_without_a_commit(self) -> None:
        steps = (Create((1,)), Start("A"), Pause("A", (0,)), Write((1,)), Seek("A", "end", (0,)), Stop("A"), Start("A"))
        self.assert_fault(judge(steps, [], [Delivery(5, NEW, -1, 2)]), Fault.PASSED)
        self.assert_fault(judge(steps, [], [Delivery(7, NEW, 2, 7)]), Fault.PASSED)
        self.assertEqual(judge(steps, [], [Delivery(7, NEW, -1, 7)]), Verdict([], {Excuse.UNCOMMITTED_SEEK}, 1))

    def test_a_repeat_must_follow_the_last_commit(self) -> None:
        steps, first = (*RESTART, Start("A"), Crash("A"), Start("A"), Seek("A", "beginning", (0,))), Delivery(5, NEW, 1)
        self.assertEqual(judge(steps, [first], [first, Delivery(7, NEW, 1)]), Verdict())
        self.assertEqual(judge(steps, [first], [first, Delivery(8, NEW, 2)]), Verdict())
        self.assert_fault(judge(steps, [first], [first, Delivery(7, NEW, 2)]), Fault.REPEATED)

    def test_a_paused_partition_is_excused_only_beside_another_reader(self) -> None:
        earliest, start, lost = Group("A", "Java", reset="earliest"), Start("A", seeks=(1,), pauses=(0,)), [Delivery(4, OLD, -1)]
        self.assertEqual(judge((Create((1, 1)), start, Start("B"), Resume("A")), lost, [], earliest), Verdict([], {Excuse.PAUSED_BESIDE_READER}))
        self.assert_fault(judge((Create((1, 1)), start, Write((0, 1)), Resume("A")), lost, [], earliest), Fault.MISSING)

    def test_a_false_answer_and_an_unfinished_story_are_faults(self) -> None:
        verdict = check(Story((), ()), Outcome({}, unfinished="never quiet"), Outcome({}, ["a false end"]))
        self.assertEqual(verdict.problems, ["Kafka, never quiet", "Ottla, a false end"])

    def test_an_outcome_can_be_stored(self) -> None:
        outcome = Outcome({"A": [Delivery(5, NEW, 1, 2)]}, ["a false end"])
        self.assertEqual(Outcome.from_json(outcome.to_json()).deliveries["A"][0].record.offset, 1)
        self.assertEqual(Outcome.from_json(outcome.to_json()), outcome)


class Quiet(unittest.TestCase):
    def test_a_consumer_must_fetch_at_the_end_and_commit_after_the_action(self) -> None:
        member = Member("A1", A, {}, lambda _: None, lambda *_: None)
        member.progress.acted = 10

        def answer(event: str, sent: int, offset: int = 0, has_records: bool = False) -> str:
            outcome = {"partition": 0, "offset": offset, "error": 0, "has_records": has_records}
            for _ in range(2):
                member.handle({"event": event, "sent": sent, "connection": 1, "error": 0, "partitions": [outcome]})
            return member.unrest([1], ())

        member.handle({"event": "assigned", "partitions": [0]})
        self.assertIn("lacks heartbeats", answer("heartbeat", 9))
        self.assertIn("does not wait at the end", answer("heartbeat", 11))
        self.assertIn("does not wait at the end", answer("fetch", 9, offset=1))
        self.assertIn("does not wait at the end", answer("fetch", 11, has_records=True))
        self.assertIn("has not processed", answer("fetch", 12, offset=1))
        member.handle({"event": "record", "partition": 0, "offset": 0, "value": "1"})
        self.assertIn("has not committed", member.unrest([1], ()))
        self.assertEqual(answer("commit", 13, offset=1), "")


if __name__ == "__main__":
    unittest.main()
