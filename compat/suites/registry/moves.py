"""Schemas move from Karapace into Ottla, and from Ottla's export into Karapace. They must keep their ids and versions."""
import json
import os
from pathlib import Path
from typing import Any

from confluent_kafka.admin import AdminClient
from karapace_server import karapace
from launcher import free_port
from processes import KAFKA_SETTINGS, Process, ottla, until
from rest import Registry, record, schema
from steps import PART, brokers, check

FILES = {it.name: it.read_text("utf-8") for it in Path(__file__).with_name("schemas").iterdir()}
# Karapace has references only for Protobuf.
LIVE = {
    "customer.proto": schema("PROTOBUF", FILES["customer.proto"]),
    "orders-value": schema("PROTOBUF", FILES["order.proto"], "customer.proto"),
    "customers-value": schema("JSON", json.loads(FILES["customer.json"])),
    "customers-key": schema("AVRO", "string"),
    "orders-key": schema("AVRO", "string"),
    "shop.Customer": schema("AVRO", json.loads(FILES["customer.avsc"])),
}


def fill(registry: Registry) -> int:
    """Returns the highest id. Its schema is deleted permanently."""
    for subject, body in LIVE.items():
        registry.register(subject, body)
    ids = [registry.register(subject, record(subject, fields)) for fields in range(3) for subject in "abcd"]
    registry.call("PUT", "/config", {"compatibility": "FULL"})
    registry.call("PUT", "/config/b", {"compatibility": "FORWARD_TRANSITIVE"})
    for path in "a", "b/versions/1", "c/versions/2", "c/versions/2?permanent=true", "d", "d?permanent=true":
        registry.call("DELETE", f"/subjects/{path}")
    return max(ids)


def contents(registry: Registry, with_texts: bool) -> dict[str, Any]:
    found = {"level": registry.call("GET", "/config")["compatibilityLevel"]}
    for subject in registry.call("GET", "/subjects"):
        level = registry.call("GET", f"/config/{subject}?defaultToGlobal=true")["compatibilityLevel"]
        found[subject] = level, registry.call("GET", f"/subjects/{subject}/versions")
    for subject in registry.call("GET", "/subjects?deleted=true"):
        for number in registry.call("GET", f"/subjects/{subject}/versions?deleted=true"):
            it = registry.call("GET", f"/subjects/{subject}/versions/{number}?deleted=true")
            kind, text = it.get("schemaType", "AVRO"), registry.call("GET", f"/schemas/ids/{it['id']}")["schema"]
            # Karapace prints each schema anew. The lookups below cover Protobuf.
            content = text if with_texts else None if kind == "PROTOBUF" else json.loads(text)
            found[f"{subject} {number}"] = it["id"], kind, it.get("references") or [], content
    for subject, body in LIVE.items():
        found[f"lookup in {subject}"] = registry.call("POST", f"/subjects/{subject}", body)["id"]
        found[f"registration in {subject}"] = registry.register(subject, body)
    return found


def compare(source: dict[str, Any], target: dict[str, Any]) -> None:
    assert source == target, {it: (source.get(it), target.get(it)) for it in source | target if source.get(it) != target.get(it)}


def start_kafka(directory: str) -> str:
    port = free_port(2)
    address, controller = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
    file = Path(directory, "server.properties")
    file.write_text("\n".join([file.read_text().replace("127.0.0.1:9092", address).replace("127.0.0.1:9093", controller), *KAFKA_SETTINGS[1:]]))
    kafka = Process("kafka", ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{os.environ['CACHE']}/kafka/libs-4.3.1/*",
                              "kafka.Kafka", str(file)])
    admin = AdminClient({"bootstrap.servers": address, "log_level": 0, "reconnect.backoff.max.ms": 300})
    until("Apache Kafka", lambda: kafka.output() is not None and admin.list_topics(timeout=1).brokers)
    return address


with brokers("source") as (source, _), karapace(source.address) as theirs:
    highest_id = fill(theirs)
    for name, flags in {"url": [theirs.url], "topic": ["--topic", "--from", source.address]}.items():
        with brokers(f"from-{name}") as (side, registries):
            for attempt in "an import", "a second import":
                with check(f"{attempt} by {name} keeps ids, versions, texts and levels"):
                    ottla("schema", "import", *flags, "--bootstrap", side.address)
                    compare(contents(theirs, with_texts=True), contents(registries[-1], with_texts=True))
            with check(f"after an import by {name}, a new schema gets a new id"):
                assert (new_id := registries[0].register("new", record("New"))) > highest_id, f"Karapace has used {new_id}"

if source.is_cluster:
    print(f"SKIP 0 {PART}: Karapace reads an export: the export reads only a data directory")
else:
    with brokers("exported") as (side, registries):
        fill(registries[0])
        before = contents(registries[0], with_texts=False)
    with check("Karapace reads an export, on Apache Kafka"):
        ottla("storage", "export", "kafka-data", "--data", side.name)
        with karapace(start_kafka("kafka-data")) as theirs:
            compare(before, contents(theirs, with_texts=False))
