"""Runs the groups of cases, for each binary and size, and keeps every outcome."""

import statistics
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

import administration
import commands
import mqtt
import protocol
import queues
import schemas
import transfers
import web
from rig import Case, Group, Measure, NotInstalled, Rig

GROUPS = [group for topic in (protocol, commands, web, queues, mqtt, schemas, administration, transfers) for group in topic.GROUPS]
RUNS_WITH_BASELINE = 3


class NoFigure(NamedTuple):
    kind: Literal["failed", "skipped"]
    reason: str


type Outcome = float | NoFigure
type Column = Literal["cost", "small", "reference", "baseline"]


@dataclass
class Row:
    case: Case
    size: int
    runs: defaultdict[Column, list[Outcome]] = field(default_factory=lambda: defaultdict(list))

    def median(self, column: Column) -> Outcome | None:
        """One run without a figure decides the outcome."""
        if column == "reference" and self.case.reference.measure is None:
            column = "small"
        runs = self.runs.get(column, [])
        figures = [it for it in runs if not isinstance(it, NoFigure)]
        return next((it for it in runs if isinstance(it, NoFigure)), statistics.median(figures) if figures else None)

    def problems(self) -> dict[Column, NoFigure]:
        return {column: it for column, runs in self.runs.items() for it in runs if isinstance(it, NoFigure)}

    def has_failed(self) -> bool:
        return any(it.kind == "failed" for it in self.problems().values())


def chosen(names: list[str]) -> list[Group]:
    groups = (it._replace(cases=[case for case in it.cases if case.name.startswith(tuple(names or [""]))]) for it in GROUPS)
    return [it for it in groups if it.cases]


def measure(groups: list[Group], binaries: list[str], directory: str, is_small: bool, progress: Callable[[list[Row], float], None]) -> list[Row]:
    """The first binary is the one to judge, and a second one is the baseline. `progress` gets the rows and the duration of each group."""
    rows = {case.name: Row(case, group.size // 10 if is_small else group.size) for group in groups for case in group.cases}

    def run_rig(group: Group, binary: str, size: int, column: Column) -> None:
        with ExitStack() as stack:
            rig = Rig(stack, binary, size, directory)
            for case in group.cases:
                runs = rows[case.name].runs
                runs[column].append(attempt(rig, case.measure))
                if column == "cost" and case.reference.measure:
                    runs["reference"].append(attempt(rig, case.reference.measure))

    def run_groups(waits: bool) -> None:
        for group in (it for it in groups if it.waits == waits):
            began, size = time.monotonic(), rows[group.cases[0].name].size
            turns: list[tuple[str, Column]] = [(binaries[0], "cost")]
            turns += [(it, "baseline") for it in binaries[1:]]
            for _ in range(RUNS_WITH_BASELINE if binaries[1:] else 1):
                if not is_small:
                    run_rig(group, binaries[0], size // 10, "small")
                for binary, column in turns:
                    run_rig(group, binary, size, column)
                turns.reverse()
            progress([rows[it.name] for it in group.cases], time.monotonic() - began)

    waiting = threading.Thread(target=run_groups, args=[True], daemon=True)
    waiting.start()
    run_groups(False)
    waiting.join()
    for row in rows.values():
        if not row.runs["cost"]:
            row.runs["cost"].append(NoFigure("failed", "the case did not run"))
    return list(rows.values())


def attempt(rig: Rig, measure: Measure) -> Outcome:
    try:
        seconds = rig.once(measure)
    except NotInstalled as missing:
        return NoFigure("skipped", f"{missing} is not installed")
    except Exception as error:
        return NoFigure("failed", f"{type(error).__name__}: {error}")
    return seconds if seconds > 0 else NoFigure("failed", f"the measured time is {seconds} s")
