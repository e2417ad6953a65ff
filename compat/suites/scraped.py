"""The brokers and the load of the suites that read /metrics."""
import json
import os
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from launcher import Process, free_address, ottla_command

OTTLA = os.environ["OTTLA"]
# Enough that each broker of a cluster leads some.
PARTITIONS = 30


class Broker(NamedTuple):
    process: Process
    address: str
    url: str


def start_broker(running: ExitStack, node: int) -> Broker:
    address, http = free_address(), free_address()
    command = ottla_command("--listen", address, settings=[f"node.id={node}"], http=http)
    process = running.enter_context(Process(Path(f"broker-{node}"), command))
    process.wait_for_broker()
    return Broker(process, address, f"http://{http}")


def use(address: str, group: str) -> None:
    """Writes three records to each partition of the topic t. The group reads the first of each."""
    def ottla(*words: str, lines: str = "") -> None:
        subprocess.run([OTTLA, *words, "-b", address], input=lines, text=True, stdout=subprocess.DEVNULL, check=True)

    one_each = "".join(json.dumps({"partition": it, "value": "tea"}) + "\n" for it in range(PARTITIONS))
    ottla("topic", "create", "t", "--partitions", str(PARTITIONS))
    ottla("produce", "t", "--json", "--keep-partition", lines=one_each)
    ottla("consume", "t", "--group", group, "--count", str(PARTITIONS))
    ottla("produce", "t", "--json", "--keep-partition", lines=2 * one_each)
