"""compare.py JARS: makes the same calls with Kafka's scripts and with ours, each against a fresh Ottla broker.

The calls are those in calls.txt and in the transcripts of other suites. These must be equal: the exit code, the standard output with
all its white space, Kafka's exception, and the notes on the standard error that callers search for. `comparable` has the exceptions.
"""
from __future__ import annotations

import difflib
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from launcher import Process, free_address, ottla_command
from programs import PROGRAMS, Java

SUITES = Path(__file__).resolve().parent.parent
FILES = """admin/topics admin/groups admin/static-members admin/offsets admin/topic-settings admin/broker-settings admin/group-settings
    admin/client-quotas security/quotas security/users security/acls scripts/calls""".split()
SCRIPTS = [f"kafka-{it}" for it in "topics consumer-groups configs acls get-offsets console-producer console-consumer".split()]
SETTINGS = ["node.id=1", "num.partitions=4", "group.initial.rebalance.delay.ms=0", "super.users=User:ANONYMOUS",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"]
# Calls that may differ, and why. docs/reference/kafka-scripts.md tells users the same.
DIFFERENCES = {
    "--(help|version)$": "ours describe themselves",
    "--validate-regex|--bootstrap-controller|--time (-[4-7]|earliest-|latest-)": "ours refuse this flag or value",
    "--alter --topic compat-a --partitions 3$": "ours accepts the present number of partitions",
    "iterations=16385|SCRAM.* --delete-config": "ours finds this mistake itself, so it names no exception of the broker",
    "--describe --entity-type groups$": "ours lists only groups that exist",
}
MASKS = [
    # Text that differs from run to run.
    (r"(?<=TopicId: )[\w-]{22}|[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}|(?<= )[\w-]{22}(?= +(i\d +)?/127)", "ID"),
    (r"(?<=LogAppendTime:)\d{13}", "TIME"),
    # The reason of an error, and stack traces.
    (r"(command ?: |failed due to |could not be deleted due to: \S+|Error: org\.\S+).*", r"\1"),
    (r"(?s)(?<=ACL command: \n).*", ""),
    # Warnings that ours leave out.
    (r".* is deprecated and will be removed .*\n|\nWarn: Partition .* is empty.*\n", ""),
]
# Kafka prints these lists, and the lines of these calls, in the order of a hash table.
UNORDERED_LIST = r"(?:(?<=\tConfigs: )|(?<= are )|(?<=groups \())[^)\n]+"
UNORDERED_LINES = r"kafka-acls|--reset-offsets|groups --list|kafka-topics --describe(?! --topic [\w-]+$)|--describe( --entity-type \w+)+$"
NOTES = r"Consumer group .* has no active members\.|Processed a total of \d+ messages"
EXCEPTION = r"org\.apache\.kafka\.common\.errors\.\w+"


class Outcome(NamedTuple):
    code: int
    output: str
    errors: str


def calls() -> Iterator[str]:
    """The calls without their filters. Those with the logins of the suite security are left out."""
    for file in FILES:
        for line in (SUITES / f"{file}.txt").read_text().splitlines():
            if line.startswith("$ ") and "--command-config as-" not in line:
                yield line[2:].split(" | ")[0]


def run_all(address: str, jars: str, is_ours: bool) -> Iterator[tuple[str, Outcome]]:
    command = ottla_command("--listen", address, "--data", "data", settings=SETTINGS)
    with Process(Path("broker.log"), command) as broker, open("errors", "w") as written, open("errors") as errors:
        broker.wait_for_listener(address)
        java = Java(address, jars, written)
        for call in calls():
            program, *words = shlex.split(call)
            if program == "write":
                Path(words[0]).write_text("".join(it.replace(r"\t", "\t") + "\n" for it in words[1:]))
            elif program not in PROGRAMS:
                java.run([program, *words])
            elif program in SCRIPTS:
                files = {"<": os.devnull, ">": os.devnull}
                if len(words) > 1 and words[-2] in files:
                    files[words[-2]] = words[-1]
                    del words[-2:]
                words = ["--bootstrap-server", address, *(address if it == "BROKER" else it for it in words)]
                if "--max-messages" in words:
                    words += ["--timeout-ms", "30000"]
                if is_ours:
                    outcome = run_ours([program, *words], files["<"])
                else:
                    java.run(["input", files["<"]])
                    errors.read()
                    code, output = java.run([PROGRAMS[program], *words])
                    outcome = Outcome(code, output, errors.read())
                Path(files[">"]).write_text(outcome.output)
                yield call, outcome
        java.process.communicate()
        broker.stop_in_order()
    shutil.rmtree("data")


def run_ours(words: list[str], input_file: str) -> Outcome:
    command = [os.environ["OTTLA"], "kafka-script", *words]
    done = subprocess.run(command, input=Path(input_file).read_text(), capture_output=True, text=True, timeout=120)
    return Outcome(done.returncode, done.stdout, done.stderr)


def comparable(call: str, outcome: Outcome) -> list[str]:
    text = outcome.output
    for pattern, replacement in MASKS:
        text = re.sub(pattern, replacement, text)
    text = re.sub(UNORDERED_LIST, lambda it: "".join(sorted(re.split("(, ?)", it[0]))), text)
    lines = text.splitlines(keepends=True)
    if call.startswith("kafka-acls"):
        # Each entry stays with its resource. The first one has a blank before its tab.
        lines = ["\n".join(sorted(block.replace("\n \t", "\n \n\t").split("\n"))) for block in re.split("(?m)^(?=[A-Z])", text)]
    if re.search(UNORDERED_LINES, call):
        lines.sort()
    return [*lines, *re.findall(NOTES, outcome.errors), f"exit {outcome.code}"]


def report(call: str, kafkas: Outcome, ours: Outcome) -> None:
    wanted, actual = comparable(call, kafkas), comparable(call, ours)
    if exception := re.search(EXCEPTION, kafkas.output + kafkas.errors):
        wanted.append(exception[0])
        actual += re.findall(EXCEPTION, ours.output + ours.errors)[:1]
    if wanted == actual:
        print(f"PASS 0 scripts: {call}")
    elif reason := next((why for pattern, why in DIFFERENCES.items() if re.search(pattern, call)), None):
        print(f"SKIP 0 scripts: {call}: {reason}")
    else:
        print(f"FAIL 0 scripts: {call}")
        for line in difflib.unified_diff(wanted, actual, "Kafka's", "ours", n=0):
            print(f"  {line!r}")


def main() -> None:
    address = free_address()
    of_kafka, of_ours = (list(run_all(address, sys.argv[1], is_ours)) for is_ours in (False, True))
    for (call, kafkas), (_, ours) in zip(of_kafka, of_ours):
        if re.search(os.environ.get("ONLY", ""), f"scripts: {call}"):
            report(call, kafkas, ours)


if __name__ == "__main__":
    main()
