"""An operator's calls to a broker with many topics and groups: commands, Kafka's scripts, lists over HTTP and the monitor."""

import json
import time

from inputs import commit
from protocol import secured
from rig import Broker, Case, Group, Measure, Reference, Rig, expect, program


def crowded(rig: Rig) -> Broker:
    """Each of `rig.n` groups has an offset in a topic of its own."""
    rig.broker.create(f"events-{it}" for it in range(rig.n))
    commit(rig.broker, ((f"group-{it}", f"events-{it}", 0) for it in range(rig.n)), in_flight=100)
    rig.broker.restart()  # drops a cached list that has only some of the groups
    return rig.broker


def command(*words: str, each: bytes) -> Measure:
    """The output names each topic or group once."""
    return lambda rig: rig.once(crowded).command(*words, count=rig.n, of=each)


def script(name: str, *flags: str, each: bytes = b"events-") -> Measure:
    return lambda rig: command("kafka-script", name, "--bootstrap-server", rig.broker.address, *flags, each=each)(rig)


def kcat(rig: Rig) -> float:
    broker = rig.once(crowded)
    return broker.cost(lambda: expect(rig.call(program("kcat"), "-L", "-b", broker.address).count(b"events-"), rig.n, "topics"))


def doctor(rig: Rig) -> float:
    broker = rig.once(crowded)
    return broker.cost(lambda: expect(b"groups" in broker.call("doctor"), True, "a line about groups"))


def apply_unchanged(rig: Rig) -> float:
    broker, file = rig.once(crowded), rig.file(".toml", "".join(f"[topics.events-{it}]\npartitions = 1\n" for it in range(rig.n)).encode())
    return broker.command("apply", file, "--yes", count=0, of=b"events-")


def get_list(path: str) -> Measure:
    def measure(rig: Rig) -> float:
        broker = rig.once(crowded)
        return broker.cost(lambda: expect(json.loads(broker.request(f"/api/v1/{path}"))["total"], rig.n, "the total"))
    return measure


def metrics(rig: Rig) -> float:
    broker = rig.once(crowded)
    return broker.cost(lambda: expect(b'"group-' in broker.request("/metrics"), True, "a series of a group"))


def findings(rig: Rig) -> float:
    broker = rig.once(crowded)
    return broker.cost(lambda: expect([it for it in json.loads(broker.request("/api/v1/findings"))["items"] if it["kind"] == "not_checked"], [], "failed checks"))


def create_and_delete(rig: Rig) -> float:
    broker, names = rig.once(crowded), [f"extra-{it}" for it in range(100)]
    return broker.command("topic", "create", *names, count=100, of=b"extra-") + broker.command("topic", "delete", *names, "--yes", count=100, of=b"extra-")


def list_acls(rig: Rig) -> float:
    return secured(rig, rig.n, 'topic = "fleet"').command("acl", "list", "-o", "plain", count=3 * rig.n, of=b"device-")


def wide_group(rig: Rig) -> Broker:
    """The group `billing` has an offset in each of the `rig.n` partitions of the topic `orders`."""
    broker = Broker(rig)
    broker.create(["orders"], rig.n)
    broker.call("group", "reset-offsets", "billing", "--topic", "orders", "--to", "beginning", "--yes")
    return broker


def on_wide_group(*words: str) -> Measure:
    return lambda rig: rig.once(wide_group).command("group", *words, "-o", "plain", count=rig.n, of=b"orders")


def idle(rig: Rig) -> float:
    return rig.once(crowded).cost(lambda: time.sleep(10))


TOPICS, CONSUMERS = "{n:,} topics", "{n:,} groups with a topic each"
METADATA = Reference("`kcat -L`", kcat)
DESCRIBE = Reference("`--all-groups --describe`", script("kafka-consumer-groups", "--all-groups", "--describe"))

GROUPS = [
    Group(2000, [
        Case("monitor-metrics", "`/metrics`", CONSUMERS, metrics, METADATA, 3),
        Case("monitor-findings", "HTTP", CONSUMERS, findings, METADATA, 3),
        Case("list-topics-http", "HTTP", TOPICS, get_list("topics?sort=lag"), METADATA, 3),
        Case("list-groups-http", "HTTP", CONSUMERS, get_list("groups?sort=lag"), METADATA, 3),
        Case("list-topics", "`topic list`", TOPICS, command("topic", "list", each=b"events-"), METADATA, 5),
        Case("list-groups", "`group list`", CONSUMERS, command("group", "list", each=b"group-"), METADATA, 20),
        Case("doctor", "`doctor`", CONSUMERS, doctor, METADATA, 30),
        Case("apply", "`apply`", "{n:,} topics without a change", apply_unchanged, METADATA, 30),
        Case("script-topics", "`kafka-topics`", "describe {n:,} topics", script("kafka-topics", "--describe", "--exclude-internal", each=b"PartitionCount"), METADATA, 30),
        Case("script-configs", "`kafka-configs`", "describe {n:,} topics", script("kafka-configs", "--describe", "--entity-type", "topics"), METADATA, 30),
        Case("script-offsets", "`kafka-get-offsets`", TOPICS, script("kafka-get-offsets"), METADATA, 10),
        Case("script-reset", "`kafka-consumer-groups`", "a dry run of a reset of {n:,} groups with a topic each",
             script("kafka-consumer-groups", "--all-groups", "--all-topics", "--reset-offsets", "--to-latest", "--dry-run"), DESCRIBE, 5),
        Case("list-acls", "`acl list`", "three ACLs for each of {n:,} users", list_acls, METADATA._replace(name="`kcat -L` of as many topics"), 5),
        Case("group-describe", "`group describe`", "{n:,} partitions", on_wide_group("describe", "billing"), METADATA, 5),
        Case("group-reset", "`group reset-offsets`", "{n:,} partitions", on_wide_group("reset-offsets", "billing", "--to", "end", "--yes"), METADATA, 10),
        Case("topic-create-delete", "`topic`", "100 topics beside {n:,}", create_and_delete, Reference("a tenth of the topics"), 2),
    ]),
    Group(2000, [Case("monitor-idle", "broker", "10 s with {n:,} groups and topics", idle, Reference("a tenth of them"), 10)], waits=True),
]
