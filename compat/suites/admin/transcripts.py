#!/usr/bin/env python3
"""Runs the commands in transcripts, and compares their output with the output in the transcript.

    transcripts.py ADDRESS JARS TRANSCRIPT…

A transcript contains comments (#) and commands ($). Below each command is its output with an Apache Kafka broker, where `…` stands for
any text. The comparison ignores empty lines, stack traces and the number of spaces. A list of options becomes `(the options)`. If the
exit code is not 0, the last line is `exit CODE`.

`| grep PATTERN…` keeps the lines that match one of the patterns, `| without PATTERN…` drops them, `| sort` sorts all lines, and
`> FILE` writes them to a file for later commands.

The transcripts come from a single broker. If BROKER_COUNT is above 1, leaders, replicas and coordinators become broker 1 before the
comparison, and a command is skipped if the line above it is `# Not in a cluster: REASON`.

COMMAND_CONFIG names a file for the option `--command-config` of all commands that do not have this option.

With RECORD=1, output that does not match replaces the output in the transcript. Use this with an Apache Kafka broker only.
"""
import os
import re
import shlex
import sys
import time

from programs import PROGRAMS, Java

# Text that differs from run to run, and its replacement.
VARIABLE = [
    (re.compile(r"\[\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d+\]"), "[TIME]"),
    (re.compile(r"(TopicId: )[\w-]{22}"), r"\1ID"),
    (re.compile(r"member-[\w-]{36}"), "member-ID"),
    (re.compile(r"( i\d)-[\w-]{36}"), r"\1-ID"),
    (re.compile(r" [\w-]{22}(?=( i\d)? /127\.0\.0\.1)"), " member-ID"),
    (re.compile(r'"timestamp":\d+'), '"timestamp":TIME'),
    (re.compile(r'"size":[1-9]\d*'), '"size":SIZE'),
    (re.compile(r'"logDir":"[^"]+"'), '"logDir":"DIRECTORY"'),
    (re.compile(r'"log_dirs":\["/[^"]+"\]'), '"log_dirs":["DIRECTORY"]'),
    (re.compile(r"(SCRAM-SHA-512=iterations=\d+), (SCRAM-SHA-256=iterations=\d+)"), r"\2, \1"),
]
# The brokers that a cluster has chosen, and what a single broker shows instead.
PLACEMENT = [
    (re.compile(r"Leader: (\d) Replicas: \1 Isr: \1 "), "Leader: 1 Replicas: 1 Isr: 1 "),
    # Only compat-assigned asks for one replica. The other topics get three.
    (re.compile(r"^(?!.*compat-assigned)(.*)ReplicationFactor: 3 "), r"\1ReplicationFactor: 1 "),
    (re.compile(r"^(?!.*compat-assigned)(.*)Leader: (\d) Replicas: (\2,\d,\d) Isr: \3 "), r"\1Leader: 1 Replicas: 1 Isr: 1 "),
    (re.compile(r"127\.0\.0\.1:\d+ \(\d\)"), "BROKER (1)"),
    (re.compile(r"^(compat-\w+) \d (\d+ [A-Z]\w+)$"), r"\1 1 \2"),
    (re.compile(r"^\d (compat-\w+ \d+ \d+ [A-Z])"), r"1 \1"),
    (re.compile(r"sent to broker \d "), "sent to broker 1 "),
]
NOT_IN_A_CLUSTER = "# Not in a cluster: "
IS_CLUSTER = os.environ.get("BROKER_COUNT", "1") != "1"
ADDRESS, JARS, TRANSCRIPTS = sys.argv[1], sys.argv[2], sys.argv[3:]
ONLY = re.compile(os.environ.get("ONLY") or "")


def run(java, line):
    """Runs a command and returns its output."""
    words, filters, file = shlex.split(line), [], None
    if ">" in words:
        file = words.pop()
        words.pop()
    while "|" in words:
        end = len(words) - 1 - words[::-1].index("|")
        filters.insert(0, words[end + 1:])
        words = words[:end]
    if words[0] == "write":
        with open(words[1], "w", encoding="utf-8") as out:
            out.writelines(line + "\n" for line in words[2:])
        return []
    broker = ["--bootstrap-server", ADDRESS]
    if "--bootstrap-controller" in words:
        broker, words = [], [ADDRESS if word == "BROKER" else word for word in words]
    if "COMMAND_CONFIG" in os.environ and "--command-config" not in words:
        broker += ["--command-config", os.environ["COMMAND_CONFIG"]]
    if words[0] == "kafka-cluster":
        words += broker
    elif words[0] in PROGRAMS and "--validate-regex" not in words:
        words[1:1] = broker
    code, text = java.run([PROGRAMS.get(words[0], words[0]), *words[1:]])
    lines = [" ".join(line.split()) for line in text.splitlines() if not line.startswith("\tat ")]
    lines = [line for line in lines if line]
    if "Option Description" in lines:
        lines = [*lines[:lines.index("Option Description")], "(the options)"]
    if words[0] == "kafka-acls" and code == 0:
        lines = sorted_acls(lines)
    for name, *patterns in filters:
        found = lambda line: any(re.search(pattern, line) for pattern in patterns)
        lines = sorted(lines) if name == "sort" else [line for line in lines if found(line) == (name == "grep")]
    if file:
        with open(file, "w", encoding="utf-8") as out:
            out.writelines(line + "\n" for line in lines)
        lines = []
    lines = [line.replace(ADDRESS, "BROKER") for line in lines]
    for pattern, name in VARIABLE + (PLACEMENT if IS_CLUSTER else []):
        lines = [pattern.sub(name, line) for line in lines]
    return lines + ([f"exit {code}"] if code else [])


def sorted_acls(lines: list[str]) -> list[str]:
    """Sorts the resources, and the entries below each. kafka-acls prints both in an order that differs from run to run."""
    blocks: list[list[str]] = []
    for line in lines:
        if blocks and line.startswith("(principal="):
            blocks[-1].append(line)
        else:
            blocks.append([line])
    return [line for heading, *entries in sorted(blocks) for line in (heading, *sorted(entries))]


def matches(wanted, line):
    return re.fullmatch(".*".join(re.escape(part) for part in wanted.split("…")), line)


def recorded(lines):
    """Output for a transcript. Each broker words its errors differently, so their text becomes `…`."""
    exception = re.compile(r"(.*org\.apache\.kafka\.common\.\S+(?:Exception|Error)): .+")
    if any(map(exception.fullmatch, lines)):
        lines = [exception.sub(r"\1: …", line) for line in lines]
        lines = [re.sub(r"^(Error.*? ?): .+", r"\1: …", line) for line in lines]
    return lines


def read(path):
    """The lines of a transcript. A command is a pair of the command and its output."""
    parts = []
    for line in open(path, encoding="utf-8").read().splitlines():
        if line.startswith("$ "):
            parts.append((line[2:], []))
        elif line and not line.startswith("#") and parts and isinstance(parts[-1], tuple):
            parts[-1][1].append(line)
        else:
            parts.append(line)
    return parts


def main():
    java = None
    for path in TRANSCRIPTS:
        parts = read(path)
        section = os.path.basename(path).removesuffix(".txt").replace("-", " ")
        suite = os.path.basename(os.path.dirname(path))
        name = lambda part: f"{suite}: {section}: {part[0]}"
        if not any(isinstance(part, tuple) and ONLY.search(name(part)) for part in parts):
            continue
        java = java or Java(ADDRESS, JARS)
        for i, part in enumerate(parts):
            if not isinstance(part, tuple):
                continue
            above = parts[i - 1]
            if IS_CLUSTER and isinstance(above, str) and above.startswith(NOT_IN_A_CLUSTER):
                if ONLY.search(name(part)):
                    print(f"SKIP 0 {name(part)}: {above.removeprefix(NOT_IN_A_CLUSTER)}", flush=True)
                continue
            start, wanted = time.time(), part[1]
            # In a cluster, a share group's lag is unknown for about six seconds after a reset.
            patience = 10 if IS_CLUSTER and part[0].startswith("kafka-share-groups") else 2
            while True:
                lines = run(java, part[0])
                seconds = time.time() - start
                same = len(lines) == len(wanted) and all(map(matches, wanted, lines))
                # Apache Kafka applies changes asynchronously.
                if same or seconds > patience or not re.search("--(list|describe)|^kafka-transactions (list|describe)|^read-committed", part[0]):
                    break
                time.sleep(0.2)
            if not same and os.environ.get("RECORD"):
                parts[i] = (part[0], recorded(lines))
            if ONLY.search(name(part)) or not same:
                print(f"{'PASS' if same else 'FAIL'} {seconds:.2f} {name(part)}", flush=True)
            if not same:
                for line in wanted:
                    print("  Apache Kafka: " + line)
                for line in lines:
                    print("  now:          " + line, flush=True)
        if os.environ.get("RECORD"):
            text = [f"$ {part[0]}\n" + "".join(line + "\n" for line in part[1]) if isinstance(part, tuple) else part + "\n"
                    for part in parts]
            open(path, "w", encoding="utf-8").write("".join(text))


main()
