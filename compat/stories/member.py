"""Follows one running consumer through the events of its driver and its relay, and tells whether it is quiet."""
import math
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from drivers import Event
from outcome import Record
from story import Group, Partitions

# A client may have prepared one request before a step changed its state. So only the second one counts.
PROOFS = 2
# Some reactions may stay away for good. So many empty fetches, which take three commit intervals, show that they do.
FETCHES_WITHOUT_REACTION = 6
# A client asks for metadata several times while it starts. A later request is its regular refresh.
START_SECONDS = 1
SESSION_ERRORS = {25: "UNKNOWN_MEMBER_ID", 110: "FENCED_MEMBER_EPOCH"}


@dataclass
class Progress:
    """What a consumer has done during one step."""

    acted: float = math.inf  # when the step's action was complete; earlier requests prove nothing
    heartbeats: int = 0
    lost_session: str = ""  # the error
    metadata_answers: int = 0
    empty_fetches: Counter[tuple[int, int]] = field(default_factory=Counter)  # by partition and offset
    was_sent_records: set[int] = field(default_factory=set)
    positions: dict[int, int] = field(default_factory=dict)  # after the last record that the application got
    commits: dict[int, int] = field(default_factory=dict)


class Member:
    def __init__(self, name: str, group: Group, committed: dict[int, int], trace: Callable[[str], None],
                 deliver: Callable[[Member, Record], None]) -> None:
        self.name, self.group, self.trace, self.deliver = name, group, trace, deliver
        self.committed = committed  # the whole group's offsets, which its members share
        self.assignment: Partitions | None = None
        self.step = self.assigned_in = 0
        self.progress = Progress()
        self.is_cut = self.outlived_topic = False
        self.last_traced: dict[tuple[str, int], str] = {}

    def begin_step(self, number: int) -> None:
        self.step, self.progress = number, Progress()

    def handle(self, event: Event) -> None:
        progress = self.progress
        is_proof = event.get("sent", 0) > progress.acted
        match event["event"]:
            case "record":
                progress.positions[event["partition"]] = event["offset"] + 1
                self.deliver(self, Record(int(event["value"]), event["partition"], event["offset"]))
                self.trace(f"gets {event['partition']}@{event['offset']}")
            case "joining":
                self.assignment = None
                self.trace("JoinGroup")
            # Kafka repeats the assignment in each heartbeat of a KIP-848 member that has no partition.
            case "assigned" if self.assignment != tuple(sorted(event["partitions"])):
                self.assignment, self.assigned_in = tuple(sorted(event["partitions"])), self.step
                progress.heartbeats = 0
                progress.empty_fetches.clear()
                self.trace(f"is assigned {list(self.assignment)}")
            case "heartbeat":
                progress.heartbeats = progress.heartbeats + is_proof if event["error"] == 0 else 0
                progress.lost_session = SESSION_ERRORS.get(event["error"], progress.lost_session)
            case "metadata":
                progress.metadata_answers += event["sent"] > progress.acted + START_SECONDS
            case "fetch":
                for outcome in event["partitions"]:
                    self.handle_fetch(outcome, is_proof)
                    self.trace_change("Fetch", event, outcome)
            case "commit":
                for outcome in event["partitions"]:
                    self.handle_commit(outcome, is_proof)
                    self.trace_change("OffsetCommit", event, outcome)
            case "cut":
                self.is_cut = True
            case "note":
                self.trace(f"#{event['connection']} {event['text']}" if "connection" in event else event["text"])

    def handle_fetch(self, outcome: Event, is_proof: bool) -> None:
        partition, empty_fetches = outcome["partition"], self.progress.empty_fetches
        if outcome["has_records"]:
            self.progress.was_sent_records.add(partition)
        if outcome["has_records"] or outcome["error"]:
            for key in [it for it in empty_fetches if it[0] == partition]:
                del empty_fetches[key]
        elif is_proof:
            empty_fetches[partition, outcome["offset"]] += 1

    def handle_commit(self, outcome: Event, is_proof: bool) -> None:
        # KafkaJS commits -1 to start a reset, which confirms no record.
        if outcome["error"] == 0 and outcome["offset"] >= 0:
            self.committed[outcome["partition"]] = outcome["offset"]
            if is_proof:
                self.progress.commits[outcome["partition"]] = outcome["offset"]

    def trace_change(self, kind: str, event: Event, outcome: Event) -> None:
        error = f": error {outcome['error']}" if outcome["error"] else ""
        text = f"#{event['connection']} {kind} {outcome['partition']}@{outcome['offset']}{error}"
        if self.last_traced.get((kind, outcome["partition"])) != text:
            self.last_traced[kind, outcome["partition"]] = text
            self.trace(text)

    def unrest(self, ends: Sequence[int], paused: Partitions) -> str:
        """Why the consumer is not quiet yet, or nothing."""
        if not ends:
            return "" if self.progress.metadata_answers >= PROOFS else "has not asked for the missing topic"
        if self.assignment is None:
            return "has no assignment"
        if not self.group.is_tail and self.progress.heartbeats < PROOFS:
            return "lacks heartbeats"
        for partition in self.assignment:
            if partition >= len(ends):
                return f"has the deleted partition {partition}"
            if why := self.partition_unrest(partition, ends[partition], partition in paused):
                return f"{why} in partition {partition}"
        return ""

    def partition_unrest(self, partition: int, end: int, is_paused: bool) -> str:
        progress = self.progress
        commits_positions = self.group.commits and self.group.library.commits_positions
        if is_paused:
            return "has not committed its position" if commits_positions and partition not in progress.commits else ""
        position, empty_fetches = progress.positions.get(partition), progress.empty_fetches[partition, end]
        if empty_fetches < PROOFS:
            return f"does not wait at the end, {end},"
        had_time = empty_fetches >= FETCHES_WITHOUT_REACTION
        # A client drops the records that it has fetched if a rebalance or a seek follows.
        if partition in progress.was_sent_records and position != end and not had_time:
            return "has not processed its records"
        if commits_positions and progress.commits.get(partition) != end:
            return "has not committed its position"
        may_omit_commit = had_time and self.outlived_topic and self.group.library.remembers_commits
        if self.group.commits and position is not None and self.committed.get(partition) != position and not may_omit_commit:
            return "has not committed its records"
        return ""
