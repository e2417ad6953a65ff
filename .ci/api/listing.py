"""Turns the facts of a surface into lines, and reads and writes the files that hold them.

A type appears under a label, such as `@Topic`. It keeps the label that the recorded lines have in its place: whatever
`Topics::get` returns is `@Topic`. So a type can move or get another name, and types with the same name stay apart.
"""
import re
from collections import defaultdict, deque
from itertools import chain, count, groupby
from typing import NamedTuple

from rustdoc import Item
from surface import Owner, Surface

LABEL = re.compile(r"@\w+(?:[.#]\w+)*")
# A file has all such traits of a type on one line.
PLAIN_IMPL = re.compile(r"impl [\w:@.#]+(, [\w:@.#]+)*")


class Line(NamedTuple):
    owner: str
    text: str

    def __str__(self) -> str:
        return f"{self.owner}  {self.text}"


def lines_of(surface: Surface, recorded: set[Line]) -> set[Line]:
    labels = choose_labels(surface, recorded)
    lines = set()
    for owner, facts in surface.facts.items():
        for fact in facts:
            first, *rest = fact.text.split("@")
            lines.add(Line(labels[owner], first + "".join(labels[item] + text for item, text in zip(fact.types, rest))))
    return lines


def choose_labels(surface: Surface, recorded: set[Line]) -> dict[Owner, str]:
    recorded_labels = defaultdict(list)
    for line in sorted(recorded):
        # An owner can have several lines `impl From<@>` or `extends @`, so they identify no type.
        if not line.text.startswith(("impl", "extends")):
            recorded_labels[line.owner, LABEL.sub("@", line.text)].append(LABEL.findall(line.text))

    labels: dict[Owner, str] = {it: it for it in surface.facts if isinstance(it, str)}
    unvisited = deque(sorted(labels, key=str))
    unrecorded: deque[Item] = deque()

    def offer(item: Item, label: str) -> None:
        if item not in labels and label not in labels.values():
            labels[item] = label
            unvisited.append(item)

    # A type gets a new label only when the recorded lines lead no further.
    while unvisited or unrecorded:
        if not unvisited:
            item = unrecorded.popleft()
            name = preferred_label(surface, item)
            candidates = chain([name], (f"{name}#{number}" for number in count(2)))
            while item not in labels:
                offer(item, next(candidates))
            continue
        owner = unvisited.popleft()
        for fact in sorted(surface.facts[owner], key=lambda it: it.text):
            for known in recorded_labels[labels[owner], fact.text]:
                for item, label in zip(fact.types, known):
                    offer(item, label)
            unrecorded.extend(fact.types)
    return labels


def preferred_label(surface: Surface, item: Item) -> str:
    """`@client.Record` for a type that a program can name, and `@Topic` for another."""
    if item not in surface.exports:
        return f"@{item.name}"
    path = min(surface.exports[item], key=lambda it: (not it.startswith(item.crate.root.name), it)).split("::")
    return f"@{path[0].removeprefix('ottla_')}.{path[-1]}"


def parse(content: str) -> set[Line]:
    lines = set()
    owner = ""
    for row in content.splitlines():
        text = row.strip()
        if not row.startswith(" "):
            owner = text
        elif PLAIN_IMPL.fullmatch(text):
            lines |= {Line(owner, f"impl {it}") for it in text.removeprefix("impl ").split(", ")}
        else:
            lines.add(Line(owner, text))
    return lines


def render(lines: set[Line]) -> str:
    rows = []
    for owner, group in groupby(sorted(lines), key=lambda it: it.owner):
        texts = [it.text for it in group]
        rows += [owner, *(f"  {it}" for it in texts if not PLAIN_IMPL.fullmatch(it))]
        if traits := [it.removeprefix("impl ") for it in texts if PLAIN_IMPL.fullmatch(it)]:
            rows.append(f"  impl {', '.join(traits)}")
    return "".join(f"{it}\n" for it in rows)
