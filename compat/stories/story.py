"""The parts of a story: clients, groups and steps. A story has one topic."""
from dataclasses import dataclass
from typing import Literal

type Bound = Literal["beginning", "end"]
type Counts = tuple[int, ...]  # new records, by partition
type Partitions = tuple[int, ...]


@dataclass(frozen=True)
class Client:
    """What a library does by default, and what its driver can do."""

    driver: str
    default_reset: str = "latest"
    creates_topic: bool = True
    has_consumer_protocol: bool = False
    always_commits: bool = False
    commits_positions: bool = False  # also in partitions from which it got no record
    remembers_commits: bool = False  # in a recreated topic, it commits only beyond its last commit in the deleted one
    steers: bool = True  # it can pause and seek
    steers_at_assignment: bool = False
    seeks_by_commit: bool = False
    follows_topic: bool = True  # it notices a new topic and new partitions while it runs
    survives_recreation: bool = True
    tails: bool = False
    checks_lag: bool = True
    lists_topics: bool = False


CLIENTS = {
    "librdkafka": Client("python", creates_topic=False, has_consumer_protocol=True, remembers_commits=True, steers_at_assignment=True,
                         tails=True, lists_topics=True),
    "Java": Client("java", has_consumer_protocol=True, commits_positions=True, steers_at_assignment=True, tails=True, lists_topics=True),
    "Spring": Client("java", always_commits=True, steers_at_assignment=True, checks_lag=False),
    "sarama": Client("go", seeks_by_commit=True, tails=True),
    "franz-go": Client("go", default_reset="earliest", creates_topic=False, survives_recreation=False, tails=True),
    "kafka-go": Client("go", default_reset="earliest", steers=False, follows_topic=False, survives_recreation=False),
    "KafkaJS": Client("node", lists_topics=True),
}


@dataclass(frozen=True)
class Group:
    """A consumer group. A tail is one consumer without a group, which starts once and reads from the end."""

    name: str
    client: str
    protocol: Literal["classic", "consumer"] = "classic"
    reset: Literal["", "earliest", "latest"] = ""  # empty for the client's default
    commits: bool = True
    size: int = 1
    is_tail: bool = False

    @property
    def library(self) -> Client:
        return CLIENTS[self.client]

    @property
    def is_earliest(self) -> bool:
        return not self.is_tail and (self.reset or self.library.default_reset) == "earliest"

    def __str__(self) -> str:
        if self.is_tail:
            return f"{self.name}: {self.client} without a group, from the end"
        reset = self.reset or f"{self.library.default_reset} by default"
        return f"{self.name}: {self.client}, {self.protocol} protocol, {reset}, {'commits' if self.commits else 'never commits'}"


@dataclass(frozen=True)
class Create:
    counts: Counts

    def __str__(self) -> str:
        return f"The topic is created with {len(self.counts)} partitions, and gets {list(self.counts)} records."


@dataclass(frozen=True)
class Recreate:
    counts: Counts

    def __str__(self) -> str:
        return f"The topic is deleted, is created with {len(self.counts)} partitions, and gets {list(self.counts)} records."


@dataclass(frozen=True)
class AddPartitions:
    counts: Counts

    def __str__(self) -> str:
        return f"The topic grows to {len(self.counts)} partitions, and gets {list(self.counts)} records."


@dataclass(frozen=True)
class Write:
    counts: Counts

    def __str__(self) -> str:
        return f"The partitions get {list(self.counts)} records."


@dataclass(frozen=True)
class DeleteRecords:
    partition: int
    before: int

    def __str__(self) -> str:
        return f"Partition {self.partition} loses its records before offset {self.before}."


@dataclass(frozen=True)
class Start:
    group: str
    member: int = 1
    seeks: Partitions = ()
    pauses: Partitions = ()

    def __str__(self) -> str:
        seeks = f" At its assignment, it seeks to the end of {list(self.seeks)}." if self.seeks else ""
        pauses = f" It also pauses {list(self.pauses)}." if self.pauses else ""
        return f"{self.group}{self.member} starts.{seeks}{pauses}"


@dataclass(frozen=True)
class Stop:
    group: str
    member: int = 1

    def __str__(self) -> str:
        return f"{self.group}{self.member} stops."


@dataclass(frozen=True)
class Crash:
    group: str
    member: int = 1

    def __str__(self) -> str:
        return f"{self.group}{self.member} crashes."


@dataclass(frozen=True)
class CrashAtStart:
    group: str
    checker: str

    def __str__(self) -> str:
        return f"{self.group}1 joins, and crashes before it reads. {self.checker} checks the lag before the session ends."


@dataclass(frozen=True)
class CrashBeforeCommit:
    group: str
    counts: Counts  # one record in all, so that the consumer gets the same from each broker

    def __str__(self) -> str:
        return f"The partitions get {list(self.counts)} records. {self.group}1 reads the record, and crashes before it commits."


@dataclass(frozen=True)
class Pause:
    group: str
    partitions: Partitions

    def __str__(self) -> str:
        return f"{self.group}1 pauses {list(self.partitions)}."


@dataclass(frozen=True)
class Resume:
    group: str

    def __str__(self) -> str:
        return f"{self.group}1 resumes."


@dataclass(frozen=True)
class Seek:
    """It also resumes all partitions."""

    group: str
    to: Bound
    partitions: Partitions

    def __str__(self) -> str:
        return f"{self.group}1 seeks to the {self.to} of {list(self.partitions)}, and resumes."


@dataclass(frozen=True)
class Reset:
    group: str
    to: Bound

    def __str__(self) -> str:
        return f"An admin client resets {self.group} to the {self.to}."


@dataclass(frozen=True)
class DeleteGroup:
    group: str

    def __str__(self) -> str:
        return f"An admin client deletes {self.group}."


@dataclass(frozen=True)
class CheckLag:
    group: str
    checker: str

    def __str__(self) -> str:
        return f"{self.checker} checks the lag of {self.group}."


@dataclass(frozen=True)
class ListTopics:
    group: str
    client: str

    def __str__(self) -> str:
        return f"{self.client} lists all topics, with the settings of {self.group}."


type Step = (Create | Recreate | AddPartitions | Write | DeleteRecords | Start | Stop | Crash | CrashAtStart | CrashBeforeCommit
             | Pause | Resume | Seek | Reset | DeleteGroup | CheckLag | ListTopics)


@dataclass(frozen=True)
class Story:
    groups: tuple[Group, ...]
    steps: tuple[Step, ...]

    def numbered(self) -> list[tuple[int, Step]]:
        return list(enumerate(self.steps, 1))

    def __str__(self) -> str:
        return "\n".join([*(f"    {it}" for it in self.groups), *(f"{number:6}. {step}" for number, step in self.numbered())])
