#!/usr/bin/env python3
"""Reads what the suites print (lines 'PASS|FAIL|SKIP|MISS SECONDS NAME', go test -json, cargo test) and prints it as lines
'RESULT SECONDS NAME', then the counts. SKIP is a check that does not apply. MISS is one that lacks a tool, a client or a download.

Exits 1 after a failure, or if there was no check at all. Otherwise it exits 77 after a MISS."""
import argparse
import json
import os
import re
import sys
import time

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--require", action="append", default=[], metavar="REGEX", help="fail unless the name of a check matches")
parser.add_argument("--copy", default=os.devnull, metavar="FILE", help="write the output to this file too")
options = parser.parse_args()
copy = open(options.copy, "w", encoding="utf-8")

names: dict[str, list[str]] = {"PASS": [], "FAIL": [], "SKIP": [], "MISS": []}
# These checks also pass if their suite has run no other check, so they do not count for --require.
SHUTDOWN = "the broker stops in order"
CARGO = {"ok": "PASS", "FAILED": "FAIL", "ignored": "SKIP"}


def show(*words: str) -> None:
    for file in (sys.stdout, copy):
        print(*words, file=file, flush=True)


def say(result, seconds, name):
    names[result].append(name)
    show(f"{result} {float(seconds):8.2f} {name}")


def note(text):
    show("    |", text)


class Go:
    """The events of go test -json: subtests count with their parent; a package that does not build is a failure."""

    def __init__(self):
        self.output = {}

    def event(self, e):
        test, action = e.get("Test", ""), e["Action"]
        top = test.split("/")[0]
        if action in ("output", "build-output") and not e["Output"].startswith("==="):
            self.output.setdefault(top, []).append(e["Output"].rstrip("\n"))
        elif action in ("pass", "fail", "skip") and test and test == top:
            say(action.upper(), e["Elapsed"], test)
            text = self.output.pop(top, [])
            if action != "pass":
                for line in text[-20:]:
                    note(line)
        elif action == "fail" and not test:
            unfinished = [name for name in self.output if name]
            for name in unfinished:                        # a panic or the time limit ends the package amid its tests
                say("FAIL", 0, f"{name}: the test program ended")
            if unfinished or not names["FAIL"]:
                say("FAIL", 0, "package " + e.get("Package", ""))
                for line in self.output.get("", [])[-20:]:
                    note(line)
            self.output.clear()


go, last, binary = Go(), time.time(), ""
for line in sys.stdin:
    now, line = time.time(), line.rstrip("\n")
    if line.startswith("{"):
        try:
            event = json.loads(line)
        except ValueError:
            event = None
        if isinstance(event, dict) and "Action" in event:
            go.event(event)
            continue
    if m := re.match(r"(PASS|FAIL|SKIP|MISS) +([\d.]+) +(.*)", line):
        say(*m.groups())
    elif m := re.match(r"\s+Running .*?(\S+?)-[0-9a-f]+\)?$", line):
        # The tests of a crate's one large program already have their module in their names.
        program = m.group(1).split("/")[-1]
        binary, last = "" if program == "integration" else program + "::", now
    elif m := re.match(r"test (\S+)(?: - should panic)? \.\.\. .*?(ok|FAILED|ignored)\b", line):
        say(CARGO[m.group(2)], now - last, binary + m.group(1))
        last = now
    elif line.startswith("note: test exited abnormally"):  # It has crashed, or could not start.
        say("FAIL", now - last, binary + "the test program ended")
    elif line.startswith("#"):
        last = now
        show(line)
    elif line.strip():
        note(line)

if not names["MISS"]:                                      # a suite that could not run has not named its checks
    ran = [name for name in names["PASS"] + names["FAIL"] if SHUTDOWN not in name]
    for pattern in options.require:
        if not any(re.search(pattern, name) for name in ran):
            say("FAIL", 0, f"no check that ran matches '{pattern}'")

for name in names["MISS"]:
    show("could not run:", name)
summary = f"{len(names['PASS'])} passed, {len(names['FAIL'])} failed, {len(names['SKIP'])} skipped"
show(summary + (f", {len(names['MISS'])} could not run" if names["MISS"] else ""))
if names["FAIL"] or not any(names.values()):
    sys.exit(1)
sys.exit(77 if names["MISS"] else 0)
