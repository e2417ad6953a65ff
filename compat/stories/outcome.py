"""What the clients of a story got from one broker."""
import json
from dataclasses import asdict, dataclass, field
from typing import NamedTuple, Self


class Record(NamedTuple):
    written: int  # the number of the step, which tells the records of a recreated topic apart
    partition: int
    offset: int


class Delivery(NamedTuple):
    step: int
    record: Record
    committed: int  # the group's last commit in this partition before the step, or -1
    assigned: int = 0  # the step in which the consumer got its assignment


@dataclass
class Outcome:
    deliveries: dict[str, list[Delivery]]  # by group
    false_answers: list[str] = field(default_factory=list)  # that admin clients got
    unfinished: str = ""  # why the story ended early

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Self:
        stored = json.loads(text)
        deliveries = {group: [Delivery(step, Record(*record), *rest) for step, record, *rest in rows]
                      for group, rows in stored["deliveries"].items()}
        return cls(deliveries, stored["false_answers"], stored["unfinished"])
