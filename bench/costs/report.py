"""The table of results, in Markdown."""

import datetime
import math
import os
import subprocess
import sys
from pathlib import Path

from runner import NoFigure, Outcome, Row

RESULTS = "\n## Results\n"
# Linear work grows tenfold. The rest allows for noise.
GROWTH_MAX = 20


def table(rows: list[Row]) -> str:
    has_baseline = any("baseline" in it.runs for it in rows)
    columns = {"case": "---", "interface": "---", "input": "---", "Ottla": "--:", "reference": "---", "its cost": "--:", "ratio": "--:", "required": "--:", "growth": "--:"}
    columns |= {"baseline": "--:", "Ottla / baseline": "--:"} if has_baseline else {}
    lines = [list(columns), list(columns.values())]
    for row in sorted(rows, key=gap, reverse=True):
        case, cost, reference, baseline = row.case, row.median("cost"), row.median("reference"), row.median("baseline")
        lines.append([
            f"`{case.name}`", case.interface, case.input.format(n=row.size), duration(cost), case.reference.name, duration(reference),
            factor(ratio(cost, reference), case.required), f"{case.required:g}", factor(ratio(cost, row.median("small")), GROWTH_MAX),
            *([duration(baseline), factor(ratio(cost, baseline), math.inf)] if has_baseline else []),
        ])
    notes = [f"- `{row.case.name}` ({column}) {it.kind}: {' '.join(it.reason.split())}" for row in rows for column, it in row.problems().items()]
    return "\n".join([*(f"| {' | '.join(it)} |" for it in lines), *([""] + notes if notes else [])])


def progress(rows: list[Row], seconds: float) -> None:
    """Prints the main figures at once, so that an interrupted run is not lost."""
    lines = [f"{it.case.name:28}{duration(it.median('cost')):>12} against {duration(it.median('reference')):>12}" for it in rows]
    print("\n".join(lines) + f"   after {seconds:.0f} s", file=sys.stderr)


def write(page: Path, binaries: list[str], results: str) -> None:
    """Replaces the last section of the page."""
    versions = [subprocess.run([it, "--version"], capture_output=True, text=True, check=True).stdout.strip() for it in binaries]
    processor = next((it.partition(":")[2].strip() for it in Path("/proc/cpuinfo").read_text().splitlines() if it.startswith("model name")), os.uname().machine)
    runs = f"Each figure is the median of three runs. The baseline is `{versions[1]}`." if versions[1:] else "Each figure comes from one run."
    origin = f"`{versions[0]}` ran on {datetime.date.today()}, on {os.process_cpu_count()} cores ({processor}). {runs}"
    page.write_text(f"{page.read_text().partition(RESULTS)[0]}{RESULTS}\n{origin}\n\n{results}\n")


def gap(row: Row) -> float:
    """How far the ratio is above the required one. Failures come before all gaps, and rows without a ratio last."""
    return math.inf if row.has_failed() else (ratio(row.median("cost"), row.median("reference")) or 0) / row.case.required


def ratio(cost: Outcome | None, other: Outcome | None) -> float | None:
    return cost / other if isinstance(cost, float) and isinstance(other, float) else None


def duration(outcome: Outcome | None) -> str:
    if isinstance(outcome, NoFigure):
        return "**failed**" if outcome.kind == "failed" else "skipped"
    return "" if outcome is None else f"{number(outcome * 1000)} ms"


def factor(value: float | None, limit: float) -> str:
    return "" if value is None else f"**{number(value)}**" if value > limit else number(value)


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.1f}" if value >= 2 else f"{value:#.3g}" if value >= 1 else f"{value:#.2g}"
