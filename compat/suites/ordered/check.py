"""The checks of ordered topics. All use the same broker, or the same cluster."""
import os
import re
import sys
import time
from contextlib import contextmanager
from dataclasses import replace
from functools import cache, partial
from typing import Any, Callable, Iterator, Optional

import history
from clients import CLIENTS, MODERN, Client, ClientError, Program, Unavailable
from confluent_kafka import Producer
from drivers import HERE, JAVA, build, failure, own_go, own_java, succeed, task
from processes import OTTLA, PATIENCE_SECONDS, Side, until
from topics import consumer, create, partitions, read
from views import COMMITTED, UNCOMMITTED, VIEW, View

Command = Callable[[], list[str]]
BOTH = (UNCOMMITTED, COMMITTED)
KAFKA_PYTHON = Client("kafka-python 2.2.15", MODERN.python, "kafka_python.py", ("kafka-python==2.2.15",))
AIOKAFKA = Client("aiokafka 0.15.0", MODERN.python, "aio.py", ("aiokafka==0.15.0",))

side = Side("broker", "Ottla", http=True)
address = side.addresses[0]


class Skipped(Exception):
    """The check does not apply to the client."""


@cache
def view() -> View:
    return View(side)


def check(name: str, function: Callable[..., Optional[str]], *arguments: Any, **options: Any) -> None:
    name, start = f"ordered: {name}", time.monotonic()
    if not re.search(os.environ.get("ONLY", ""), name):
        return
    result, reason, note = "PASS", "", None
    try:
        note = function(*arguments, **options)
    except Exception as error:
        result = "SKIP" if isinstance(error, Skipped) else "MISS" if isinstance(error, Unavailable) else "FAIL"
        reason = ": " + " ".join((str(error) or repr(error)).split())[:500]
    print(f"{result} {time.monotonic() - start:.2f} {name}{reason}", *filter(None, [note]), sep="\n", flush=True)


def linearizable(topic: str, *producers: Command) -> str:
    return history.check(side, topic, [[*it(), "load"] for it in producers])


def reads(name: str, command: Command, levels: tuple[str, ...] = BOTH, shows_markers: bool = False) -> None:
    """The command gets the address, the topic and the isolation level."""
    def each_level() -> None:
        for level in levels:
            view().check_reader(name, [*command(), address, VIEW, level], level, shows_markers)

    check(f"{name} reads the view", each_level)


def is_refused(name: str, command: Command, attempts: int = 1) -> None:
    check(f"{name} cannot write to the view", lambda: view().check_writer(partial(failure, command(), "forged\n"), attempts))


def security_driver(name: str, *arguments: str) -> None:
    is_refused(name, lambda: [*task("produce", address, VIEW, 1), *build(*arguments)])


@contextmanager
def running(client: Client) -> Iterator[Program]:
    program = Program(client, address)
    try:
        yield program
    finally:
        program.end()


def python_reads(client: Client) -> None:
    # The drivers leave the isolation level at its default, which is read_committed since librdkafka 1.2.
    level = COMMITTED if client.name in (MODERN.name, "confluent-kafka 1.7.0", "confluent-kafka 1.7.0 as 0.10.0") else UNCOMMITTED
    if client.name.startswith("pykafka"):  # Otherwise it stops at the first marker, in any topic.
        client = replace(client, settings={**client.settings, "compacted_topic": True})
    with running(client) as program:
        records = [(it["offset"], it["value"]) for it in program.read(VIEW, len(view().expected[level]))]
    view().compare(level, records, shows_markers=client.name in ("kafka-python 1.4.7", "kafka-python 2.0.2"))


def python_is_refused(client: Client) -> str:
    def write() -> Optional[str]:
        try:
            program.produce(VIEW, 0, ["forged"])
        except ClientError as error:
            return str(error)
        return None

    if client.name == "kafka-python 0.9.2":
        raise Skipped("it ignores the error codes that it does not know, and reports the offset -1")
    with running(client) as program:
        return view().check_writer(write, attempts=4 if client.name.startswith("pykafka") else 1)  # pykafka retries most errors.


def creates(topic: str, create_with_view: Callable[[str, str], Any]) -> None:
    """The client must create three partitions. A record in the last one must arrive in the view."""
    name = f"all-{topic}"
    create_with_view(topic, name)
    wanted = [(name, 0), *((topic, it) for it in range(3))]
    until("both topics", lambda: [it for it in partitions(side) if it[0] in (name, topic)] == wanted, 15)
    producer = Producer(side.client)
    producer.produce(topic, "value", partition=2)
    assert producer.flush(PATIENCE_SECONDS) == 0
    assert [it.content.value for it in read(consumer(side), [(name, 0)])[name, 0]] == [b"value"], "the view lacks the record"


def create_with_kafka_python(client: Client, topic: str, name: str) -> None:
    succeed(["env", f"PYTHONPATH={client.install()}", client.interpreter(), str(HERE / "create.py"), address, topic, name])


def ledger() -> None:
    program = own_go("ledger")
    create(side, "transfers", 12, {"order.view": "all-transfers"})
    # Each account spends the money that it has just received, so any other order of the transfers overdraws an account.
    accounts = ["bank", *(f"account-{it}" for it in range(50))]
    succeed([*program, address, "book"], "".join(f"{payer} {payee} 100\n" for payer, payee in zip(accounts, accounts[1:])))
    assert (said := succeed([*program, address, "audit"])) == "50 transfers, and no account was overdrawn\n", said
    succeed([*program, address, "book"], "account-0 account-1 30\nbank account-0 30\n")
    assert "offset 50: account-0 has a balance of -30" in (failure([*program, address, "audit"]) or ""), "the auditor misses an overdraft"


franz_go = partial(own_go, "franz")
check("history of franz-go", linearizable, "franz-go", franz_go)
check(f"history of Java {JAVA}", linearizable, "java", own_java)
check("history of franz-go and Java together", linearizable, "together", franz_go, own_java)

for release in JAVA, "2.4.1", "2.0.1", "1.1.1", "0.11.0.3", "0.10.2.2", "0.10.0.1", "0.9.0.1", "0.8.2.2":
    if release != "0.8.2.2":  # It has no consumer.
        levels = (UNCOMMITTED,) if release.startswith(("0.9", "0.10")) else BOTH
        reads(f"Java {release}", partial(build, "java_program", release, "mirror/Read.java"), levels)
    is_refused(f"Java {release}", lambda: [*build("java_program", release, "old-java/Produce.java"), address, VIEW, "none"])

for name, library in ("franz-go", "franz-go"), ("sarama 1.63", "sarama"):
    reads(name, lambda: [*build("go_program", "compaction/go", "../../mirror/read.go"), library])
security_driver("franz-go", "go_program", "security/go", "./franz")
security_driver("sarama 1.63", "go_program", "security/go", "./sarama")
for release in "1.26", "1.19":
    name, sarama = f"sarama {release}", ("go_program", "security/go", "./sarama", release)
    reads(name, lambda: [*task("consume", address, VIEW, 1000, f"sarama-{release}"), *build(*sarama)], (UNCOMMITTED,))
    security_driver(name, *sarama)
for name, module, attempts in ("kafka-go 0.4", "compaction/go", 1), ("kafka-go 0.3", "old-go", 10):  # 0.3 retries every error.
    kafka_go = partial(build, "go_program", module, str(HERE / "kafkago.go"))
    reads(name, lambda: [*kafka_go(), "read"], (UNCOMMITTED,), shows_markers=True)
    is_refused(name, lambda: [*kafka_go(), "write", address, VIEW], attempts)

reads("kcat", lambda: ["sh", "-c", r'exec "$0" -C -qu -b "$1" -t "$2" -X "isolation.level=$3" -X check.crcs=true -f "record %o %s\n"',
                       *build("kcat_program")])
is_refused("kcat", lambda: [*build("kcat_program"), "-P", "-b", address, "-t", VIEW])
reads("ottla-client", lambda: ["sh", "-c", r'exec "$0" consume -q -b "$1" "$2" -X "isolation.level=$3" -f "record %o %s\n"', OTTLA])
is_refused("ottla-client", lambda: [OTTLA, "produce", "-b", address, VIEW])

reads(KAFKA_PYTHON.name, lambda: ["env", f"PYTHONPATH={KAFKA_PYTHON.install()}", sys.executable, str(HERE.parent / "mirror/read.py"), "kafka-python"])
reads(AIOKAFKA.name, lambda: [sys.executable, str(HERE.parent / "compaction/read_aiokafka.py")])
for client in MODERN, AIOKAFKA, KAFKA_PYTHON, *CLIENTS:
    if client not in (KAFKA_PYTHON, AIOKAFKA):
        check(f"{client.name} reads the view", python_reads, client)
    check(f"{client.name} cannot write to the view", python_is_refused, client)

# This reader comes last, because its groups keep the killed member, and cannot be deleted.
reads("kafkajs", partial(build, "kafkajs_program", "mirror/read.js"))
security_driver("kafkajs", "kafkajs_program", "security/kafkajs.js")

for name, admin in (f"Java {JAVA}", own_java), ("franz-go", franz_go), ("sarama 1.63", partial(own_go, "sarama")):
    check(f"{name} creates an ordered topic", creates, f"by-{name.split()[0]}", lambda *topics: succeed([*admin(), "create", address, *topics]))
check(f"{MODERN.name} creates an ordered topic", creates, "by-librdkafka", lambda topic, name: create(side, topic, 3, {"order.view": name}))
check(f"{KAFKA_PYTHON.name} creates an ordered topic", creates, "by-kafka-python", partial(create_with_kafka_python, KAFKA_PYTHON))
check("the ledger with sarama", ledger)

os.environ["ONLY"] = ""
check("the broker stops in order", side.stop_and_check)
