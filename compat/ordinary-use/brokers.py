"""The fresh broker or cluster of a case."""
from __future__ import annotations

import os
import re
import shutil
import tempfile
from pathlib import Path

import clusters
import wire
from cases import Case
from launcher import ottla_command
from processes import Child, Children

CLUSTER_SIZE = 3


class Brokers:
    def __init__(self, case: Case, work: Path, children: Children) -> None:
        self.children = children
        self.authority = str(work / "ca.crt") if case.tls else ""
        options = ["--memory", f"{case.budget_mib}MiB", "--listen", ("SSL://" if case.tls else "") + "127.0.0.1:0"]
        if case.tls:
            options += ["--set=ssl.keystore.type=PEM", f"--set=ssl.keystore.location={work}/broker.pem"]
        if case.cluster:
            ottla = clusters.ottla_in_new_cluster()
            prefix = ottla[-2].rpartition("/")[2]
            children.callback(shutil.rmtree, Path(os.environ["BUCKET_DIRECTORY"], prefix), ignore_errors=True)
            commands = [ottla_command(*options, f"--node-id={it + 1}", program=ottla) for it in range(CLUSTER_SIZE)]
        else:
            data = children.enter_context(tempfile.TemporaryDirectory(dir=work))
            commands = [ottla_command(*options, f"--data={data}/ottla", program=clusters.SINGLE_OTTLA)]
        self.processes = [children.start(f"broker-{number}", it) for number, it in enumerate(commands, 1)]
        children.wait_for("the brokers to start", lambda: all(map(address_of, self.processes)))
        self.addresses = [address_of(it) for it in self.processes]

    def create_topic(self, topic: str, partitions: int) -> None:
        tls = ["-X", "security.protocol=SSL", "-X", f"ssl.ca.location={self.authority}"] if self.authority else []
        command = [*clusters.SINGLE_OTTLA, "topic", "create", topic, "-p", str(partitions), "-b", self.addresses[0], "--timeout", "60s", *tls]
        self.children.wait_for(f"the topic {topic}", self.children.start(f"create-{topic}", command).has_finished)
        self.children.wait_for(f"the leaders of {topic}",
                               lambda: all(len(wire.leaders(it, self.authority, topic)) == partitions for it in self.addresses))

    def peak_mib(self) -> float | None:
        """The highest resident memory that a broker has had. Brokers that have ended do not count."""
        statuses = [Path(f"/proc/{it.process.pid}/status").read_text() for it in self.processes if it.process.poll() is None]
        return max((int(kib) / 1024 for it in statuses for kib in re.findall(r"VmHWM:\s*(\d+)", it)), default=None)

    def log_lines(self, pattern: str) -> list[str]:
        return [f"{it.name}: {line}" for it in self.processes for line in text_of(it).splitlines() if re.search(pattern, line)]


def text_of(broker: Child) -> str:
    return broker.output.read_text(errors="replace") + broker.log.read_text(errors="replace")


def address_of(broker: Child) -> str:
    """Empty until the broker listens."""
    found = re.search(r"^ *listening on .*?(127\.0\.0\.1:\d+)\D", text_of(broker), re.MULTILINE)
    return found[1] if found else ""
