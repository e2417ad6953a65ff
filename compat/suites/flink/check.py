"""check.py SOURCE TARGET CLASSPATH: moves a Flink job under load. Its output must have each record of its input exactly once."""
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager
from pathlib import Path
from signal import SIGKILL, SIGTERM
from typing import Iterator

from applications import JAVA, PARTITIONS, contents, kill_each_broker, repeating
from confluent_kafka import Producer
from launcher import free_port
from processes import OTTLA, PATIENCE_SECONDS, Process, Side, until
from topics import create

WORDS = 10
HOSTS = ["rest.address", "rest.bind-address", "jobmanager.bind-host", "jobmanager.rpc.address", "taskmanager.bind-host", "taskmanager.host"]


def start_job(side: Side, sink_uid: str, *settings: str) -> Process:
    return Process(f"job-in-{side.name}", [
        *JAVA, "-Xmx900m",
        *(f"--add-opens=java.base/java.{it}=ALL-UNNAMED" for it in ("util", "lang")), "-cp", sys.argv[3], "Job", side.address, sink_uid,
        *(f"{it}=127.0.0.1" for it in HOSTS), f"rest.bind-port={free_port()}", "security.delegation.tokens.enabled=false",
        "execution.checkpointing.interval=3s", f"execution.checkpointing.dir={Path.cwd().as_uri()}/checkpoints", *settings])


def stop_job(job: Process) -> None:
    Path("stop").touch()
    assert job.child.wait(PATIENCE_SECONDS) == 0, "the job does not stop with a savepoint"


@contextmanager
def load(side: Side, expected: list[bytes]) -> Iterator[None]:
    """Writes words, and adds the job's output for each to `expected`."""
    def write() -> None:
        earlier, word = divmod(len(expected), WORDS)
        producer.produce("in", b"word-%d" % word, partition=word % PARTITIONS)
        producer.poll(0)
        expected.append(b"word-%d %d" % (word, earlier))

    producer = Producer({**side.client, "enable.idempotence": True})
    with repeating(write, 0.02):
        yield
    assert producer.flush(PATIENCE_SECONDS) == 0, f"the {side.name} takes no records"


def output(side: Side) -> list[bytes]:
    return [it.value for it in contents(side, "out")]


def wait_for_output(side: Side, job: Process, count: int) -> None:
    def has_arrived() -> bool:
        assert "InvalidPidMappingException" not in job.output(), f"the {side.name} does not know the job's transactions"
        return len(output(side)) >= count

    until(f"{count} records of the job in the {side.name}", has_arrived)


def main() -> None:
    source, target = Side("source", sys.argv[1]), Side("target", sys.argv[2])
    clusters = ["--from", source.address, "--to", target.address]
    expected: list[bytes] = []
    for topic in ("in", "out"):
        create(source, topic, PARTITIONS, {})
    mirror = Process("mirror", [OTTLA, "mirror", "run", *clusters])
    with load(source, expected):
        job = start_job(source, "sink")
        wait_for_output(source, job, 100)
        stop_job(job)
    switch = subprocess.run([OTTLA, "mirror", "switch", "--quiet-for=1s", f"--wait={PATIENCE_SECONDS}s", *clusters], capture_output=True, text=True)
    assert switch.returncode == 0, switch.stderr
    assert ("Transactional ids copied" if target.is_ottla else "--allowNonRestoredState") in switch.stderr, switch.stderr
    assert mirror.end(SIGTERM) == 0, "the mirror does not stop in order"
    for broker in source.brokers:
        broker.end(SIGKILL)

    moved = len(expected)
    savepoint = f"execution.state-recovery.path={next(Path.cwd().glob('savepoints/*')).as_uri()}"
    with load(target, expected):
        if target.is_ottla:
            job = start_job(target, "sink", savepoint)
        else:
            job = start_job(target, "new-sink", savepoint, "execution.state-recovery.ignore-unclaimed-state=true")
        wait_for_output(target, job, moved + 100)
        # Flink only logs a commit that is fenced.
        assert "Unable to commit" not in job.output() and "to RESTARTING" not in job.output(), "the job does not start cleanly"
        if target.is_ottla:
            assert "Attempting to resume transaction" in job.output(), "the savepoint has no transaction"
            kill_each_broker(target, "out", lambda: wait_for_output(target, job, len(expected) + 50))
    wait_for_output(target, job, len(expected))
    stop_job(job)

    found, wanted = Counter(output(target)), Counter(expected)
    assert found == wanted, f"{len(wanted - found)} records are missing, and {len(found - wanted)} are too many"
    if target.is_ottla:
        target.stop_and_check()
    print(f"{len(expected)} records exactly once, {moved} of them written before the move")


main()
