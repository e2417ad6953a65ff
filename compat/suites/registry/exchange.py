"""exchange.py GO_PROGRAM: each client writes to topics that validate payloads, and reads the records of all clients.

A client is a program. It finds the files of schemas/ in its working directory, and takes these arguments:

  prefix BROKER URL TOPIC FORMAT JSON…   registers the schemas, and writes records that begin with the id
  header BROKER URL TOPIC FORMAT JSON…   the same, with the GUID in a header
  read BROKER URL TOPIC FORMAT COUNT     prints each record as a line of JSON

The variable MESSAGE names the Protobuf message.
"""
import itertools
import json
import os
import sys
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaError, Producer
from processes import OTTLA
from rest import record
from steps import brokers, check, output

HERE = Path(__file__).parent
KAFKAJS, COMMAND_LINE = "@kafkajs/confluent-schema-registry", "ottla"
CLIENTS = {
    "Python": [sys.executable, f"{HERE}/with_python.py"],
    "Go": [sys.argv[1]],
    "@confluentinc/schemaregistry": ["node", f"{HERE}/with_node.js", "confluent"],
    KAFKAJS: ["node", f"{HERE}/with_node.js", "kafkajs"],
}


def orders(writer: str) -> list[dict[str, Any]]:
    """No field has its default, which Protobuf's JSON would omit."""
    return [{"number": number, "writer": writer, "status": "PAID", "prices": [0.5, -1e30], "counts": {"tea": number, "茶": 2},
             "customer": {"name": name}} for number, name in [(1, "Zoë 🍵"), (-2**31, '"\\\n'), (2**31 - 1, "x" * 5000)]]


def run(client: str, action: str, topic: str, kind: str, *rest: str) -> str:
    """In a cluster, each program asks another broker than the one before."""
    return output(*CLIENTS[client], action, side.addresses[0], next(in_turn).url, topic, kind, *rest)


def ottla(*arguments: str, stdin: str = "") -> str:
    return output(OTTLA, *arguments, "--bootstrap", side.address, stdin=stdin)


def exchange(topic: str, kind: str, framing: str, writers: list[str], readers: list[str], checks_payloads: bool = True) -> None:
    message = os.environ["MESSAGE"] = "Order" if framing == "prefix" else "Refund"
    ottla("topic", "create", topic, "--partitions=1", "--set=confluent.value.schema.validation=true",
          f"--set=schema.validation.payload={json.dumps(checks_payloads)}")
    written = []
    for client in writers:
        with check(f"{topic}: {client} writes"):
            lines = [json.dumps(it) for it in orders(client)]
            if client == COMMAND_LINE:
                ottla("produce", topic, "--schema", *([f"--message=shop.{message}"] if kind == "PROTOBUF" else []), stdin="\n".join(lines))
            else:
                run(client, framing, topic, kind, *lines)
            written += orders(client)
    with check(f"{topic}: all writers share one version, with its reference"):
        versions = registries[0].call("GET", f"/schemas?subjectPrefix={topic}-value")
        assert len(versions) == 1 and versions[0]["references"], versions
    with check(f"{topic}: invalid records are refused"):
        refuses_invalid_records(topic, checks_payloads)
    for client in readers:
        with check(f"{topic}: {client} reads all"):
            assert written, "no client has written"
            text = ottla("consume", topic, "--until=end") if client == COMMAND_LINE else run(client, "read", topic, kind, str(len(written)))
            for line, order in zip(text.splitlines(), written, strict=True):
                assert json.loads(line) == order, f"{line} instead of {order}"


def refuses_invalid_records(topic: str, checks_payloads: bool) -> None:
    own, foreign = registries[0].call("GET", f"/subjects/{topic}-value/versions/1")["id"], registries[0].register("other", record("Other"))
    producer, errors = Producer(side.client), []
    values = [b"no id", (10**6).to_bytes(5, "big"), foreign.to_bytes(5, "big")]
    if checks_payloads:
        values.append(own.to_bytes(5, "big") + b"\0\xff")
    for value in values:
        producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error and error.code()))
        producer.flush(60)
    assert errors == [KafkaError.INVALID_RECORD] * len(values), errors


with brokers("exchange") as (side, registries):
    in_turn = itertools.cycle(registries)
    everyone = [*CLIENTS, COMMAND_LINE]
    # The library of kafkajs knows no headers, and writes Protobuf without message indexes.
    others = [*(it for it in reversed(CLIENTS) if it != KAFKAJS), COMMAND_LINE]
    for kind in "AVRO", "PROTOBUF", "JSON":
        exchange(kind.lower(), kind, "prefix", [it for it in everyone if (it, kind) != (KAFKAJS, "PROTOBUF")], everyone)
        exchange(f"{kind.lower()}-guid", kind, "header", others, others)
    exchange("protobuf-without-indexes", "PROTOBUF", "prefix", [KAFKAJS], [KAFKAJS], checks_payloads=False)
