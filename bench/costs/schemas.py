"""The schema registry, validation in the broker, and encoding in the commands."""

import json
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from inputs import events, lines
from rig import Case, Group, Measure, NotInstalled, Reference, Rig, expect, program

AJV = "ajv@8.21.0"
VALIDATE_WITH_AJV = """
const fs = require("fs"), Ajv = require(process.argv[1]);
const isValid = new Ajv().compile(JSON.parse(fs.readFileSync(process.argv[2])));
const lines = fs.readFileSync(0, "utf8").trim().split("\\n"), before = process.cpuUsage();
const valid = lines.filter(line => isValid(JSON.parse(line))).length, used = process.cpuUsage(before);
console.log(valid, used.user + used.system);
"""
TYPED_RECORDS = 10_000


class Sample(NamedTuple):
    """A schema, and values in JSON that fit it."""

    format: str
    schema: str
    values: list[bytes]


type Samples = Callable[[int], Sample]


def record(name: str, **fields: object) -> dict[str, object]:
    return {"type": "record", "name": name, "fields": [{"name": field, "type": it} for field, it in fields.items()]}


def json_object(**fields: object) -> dict[str, object]:
    return {"type": "object", "required": list(fields), "properties": {field: {"type": it} if isinstance(it, str) else it for field, it in fields.items()}}


def avro_events(count: int) -> Sample:
    items = {"type": "array", "items": record("Item", sku="string", count="int", price="double")}
    return Sample("AVRO", json.dumps(record("Event", id="string", amount="double", mail="string", items=items, note="string")), events(count))


def protobuf_events(count: int) -> Sample:
    return Sample("PROTOBUF", """syntax = "proto3";
        message Event { string id = 1; double amount = 2; string mail = 3; repeated Item items = 4; string note = 5; }
        message Item { string sku = 1; int32 count = 2; double price = 3; }""", events(count))


def json_events(count: int) -> Sample:
    items = {"type": "array", "items": json_object(sku="string", count="integer", price="number")}
    return Sample("JSON", json.dumps(json_object(id="string", amount="number", mail="string", items=items, note="string")), events(count))


def typed(types: int, template: str) -> list[bytes]:
    """Values of all types in turn. In the template, `@` stands for the number of the type."""
    return [template.replace("@", str(it % types)).encode() for it in range(TYPED_RECORDS)]


def json_types(keyword: str) -> Samples:
    def sample(types: int) -> Sample:
        parts = [(json_object(type={"const": f"type{it}"}), json_object(**{f"count{it}": "integer", "note": "string"})) for it in range(types)]
        branches = [{"if": tag, "then": rest} if keyword == "allOf" else {"allOf": [tag, rest]} for tag, rest in parts]
        return Sample("JSON", json.dumps({"type": "object", keyword: branches}), typed(types, '{"type":"type@","count@":7,"note":"café"}'))
    return sample


def avro_types(types: int) -> Sample:
    union = [record(f"Type{it}", **{f"count{it}": "int", "note": "string"}) for it in range(types)]
    return Sample("AVRO", json.dumps(record("Event", body=union)), typed(types, '{"body":{"count@":7,"note":"café"}}'))


def protobuf_types(types: int) -> Sample:
    fields = "".join(f"Type{it} type{it} = {it + 1};" for it in range(types))
    messages = "".join(f"message Type{it} {{ int32 count{it} = 1; string note = 2; }}" for it in range(types))
    return Sample("PROTOBUF", f'syntax = "proto3"; message Event {{ oneof body {{ {fields} }} }} {messages}', typed(types, '{"type@":{"count@":7,"note":"café"}}'))


def register(rig: Rig, subject: str, format: str, schema: str) -> int:
    id: int = json.loads(rig.broker.request(f"/registry/subjects/{subject}/versions", {"schemaType": format, "schema": schema}))["id"]
    return id


def encoded_topic(rig: Rig, sample: Sample) -> tuple[str, float]:
    """A topic that `produce --schema` has filled, and the cost of that."""
    topic, given = rig.broker.topic(), lines(sample.values)
    register(rig, f"{topic}-value", sample.format, sample.schema)
    cost = rig.broker.cost(lambda: rig.broker.call("produce", topic, "--schema", stdin=given))
    expect(rig.broker.records(topic), len(sample.values), "records")
    return topic, cost


def encode(samples: Samples) -> Measure:
    return lambda rig: encoded_topic(rig, samples(rig.n))[1]


def decode(samples: Samples) -> Measure:
    return lambda rig: rig.broker.command("consume", encoded_topic(rig, samples(rig.n))[0], "--until", "end", "--value-as", "schema", count=rig.n, of=b'"mail"')


def validate(samples: Samples, checks_payload: bool = True) -> Measure:
    def measure(rig: Rig) -> float:
        broker, sample = rig.broker, samples(rig.n)
        values = [bytes.fromhex(it.decode()) for it in broker.call("consume", encoded_topic(rig, sample)[0], "--until", "end", "--value-as", "hex").split()]
        topic = broker.topic(confluent_value_schema_validation="true", schema_validation_payload=str(checks_payload).lower())
        register(rig, f"{topic}-value", sample.format, sample.schema)
        cost = broker.cost(lambda: broker.fill(topic, values))
        # The topic must really check: it refuses a truncated payload, or else a value without an id.
        checked = broker.producer()
        checked.producer.produce(topic, values[0][:-3] if checks_payload else b"no id")
        checked.producer.flush(30)
        expect((len(checked.failures), broker.records(topic)), (1, len(sample.values)), "refused and stored records")
        return cost
    return measure


def ajv(samples: Samples) -> Measure:
    """The time in which Ajv parses and validates the values, without Node's start and the compilation of the schema."""
    def measure(rig: Rig) -> float:
        place, sample = Path(__file__).resolve().parents[1] / ".cache/costs" / AJV, samples(rig.n)
        install = [program("npm"), "install", "--silent", "--no-audit", "--ignore-scripts", "--prefix", str(place), AJV]
        if not (place / "node_modules/ajv").is_dir() and subprocess.run(install, capture_output=True).returncode != 0:
            raise NotInstalled(AJV)
        words = [program("node"), "-e", VALIDATE_WITH_AJV, place / "node_modules/ajv", rig.file(".json", sample.schema.encode())]
        valid, micros = map(int, rig.call(*words, stdin=lines(sample.values)).split())
        expect(valid, len(sample.values), "valid values")
        return micros / 1e6
    return measure


def version(fields: int) -> str:
    return json.dumps({"type": "record", "name": "Wide", "fields": [{"name": f"field{it}", "type": "int", "default": 0} for it in range(fields)]})


def versions(rig: Rig) -> list[int]:
    """The subject `wide` has `rig.n` versions, of which each adds a field to the first 100."""
    return [register(rig, "wide", "AVRO", version(100 + it)) for it in range(rig.n)]


def compatibility(level: str) -> Measure:
    def measure(rig: Rig) -> float:
        rig.once(versions)
        rig.broker.request("/registry/config/wide", {"compatibility": level}, "PUT")
        schemas = [{"schema": version(100 + rig.n + it)} for it in range(3)]
        path = "/registry/compatibility/subjects/wide/versions"
        return rig.broker.cost(lambda: expect([json.loads(rig.broker.request(path, it))["is_compatible"] for it in schemas], [True] * 3, "verdicts"))
    return measure


def look_up(rig: Rig) -> float:
    path = f"/registry/schemas/ids/{rig.once(versions)[0]}"
    return rig.broker.cost(lambda: expect({rig.broker.request(path).count(b"field99") for _ in range(500)}, {1}, "the last field"))


FORMATS = {"avro": avro_events, "protobuf": protobuf_events, "json": json_events}
ONLY_ID = Reference("only the id", validate(json_events, checks_payload=False))
AS_JSON = Reference("JSON Schema", encode(json_events))
FROM_JSON = Reference("JSON Schema", decode(json_events))

GROUPS = [
    Group(20_000, [
        *(Case(f"schema-validate-{name}", "Kafka", "{n:,} events", validate(it), ONLY_ID, 6 if name == "json" else 3) for name, it in FORMATS.items()),
        *(Case(f"schema-encode-{name}", "`produce --schema`", "{n:,} events", encode(FORMATS[name]), AS_JSON, 3) for name in ("avro", "protobuf")),
        *(Case(f"schema-decode-{name}", "`consume`", "{n:,} events", decode(FORMATS[name]), FROM_JSON, 4) for name in ("avro", "protobuf")),
    ]),
    Group(200, [
        Case("schema-branches-if", "Kafka", "10,000 records; `if` and `then` for {n:,} types", validate(json_types("allOf")), Reference("Ajv", ajv(json_types("allOf"))), 1),
        Case("schema-branches-one-of", "Kafka", "10,000 records; `oneOf` with {n:,} types", validate(json_types("oneOf")), Reference("Ajv", ajv(json_types("oneOf"))), 1),
        Case("schema-branches-avro", "`produce --schema`", "10,000 records; a union of {n:,} records, without a tag", encode(avro_types),
             Reference("Protobuf's `oneof`", encode(protobuf_types)), 3),
    ]),
    Group(100, [
        Case("registry-look-up", "registry", "500 look-ups of an id among {n:,}", look_up, Reference("a tenth of the ids"), 2),
        Case("registry-transitive", "registry", "three `FULL_TRANSITIVE` checks against {n:,} versions", compatibility("FULL_TRANSITIVE"),
             Reference("`BACKWARD`", compatibility("BACKWARD")), 100),
    ]),
]
