"""The brokers and the load of the suites that read /metrics."""
import json
import os
import re
import subprocess
from contextlib import ExitStack
from typing import NamedTuple

OTTLA = os.environ["OTTLA"]
# Enough that each broker of a cluster leads some.
PARTITIONS = 30


class Broker(NamedTuple):
    process: "subprocess.Popen[str]"
    address: str
    url: str


def start(running: ExitStack, *command: str) -> "subprocess.Popen[str]":
    process = running.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
    running.callback(process.terminate)
    return process


def start_broker(running: ExitStack, node: int) -> Broker:
    process = start(running, OTTLA, "serve", "--listen", "127.0.0.1:0", "--set", "http.listen=127.0.0.1:0", "--set", f"node.id={node}")
    found = (match[1] for line in process.stdout or [] if (match := re.match(r" *(?:listening on|console) +(\S+)", line)))
    return Broker(process, *sorted([next(found), next(found)]))


def use(address: str, group: str) -> None:
    """Writes three records to each partition of the topic t. The group reads the first of each."""
    def ottla(*words: str, lines: str = "") -> None:
        subprocess.run([OTTLA, *words, "-b", address], input=lines, text=True, stdout=subprocess.DEVNULL, check=True)

    one_each = "".join(json.dumps({"partition": it, "value": "tea"}) + "\n" for it in range(PARTITIONS))
    ottla("topic", "create", "t", "--partitions", str(PARTITIONS))
    ottla("produce", "t", "--json", "--keep-partition", lines=one_each)
    ottla("consume", "t", "--group", group, "--count", str(PARTITIONS))
    ottla("produce", "t", "--json", "--keep-partition", lines=2 * one_each)
