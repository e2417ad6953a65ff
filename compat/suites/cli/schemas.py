"""Checks that `ottla consume --schema-registry` decodes the output of Confluent's serializers.

Usage: schemas.py OTTLA ADDRESS. Prints RESULT SECONDS NAME for each check; the variable ONLY is a pattern of names.
Needs the package confluent-kafka[avro,json,protobuf]. The registry is a mock in this script.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import threading
import time
import uuid
from datetime import date, datetime, timezone
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Callable, ClassVar
from urllib.parse import unquote, urlsplit

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.confluent import meta_pb2
from confluent_kafka.schema_registry.confluent.type import decimal_pb2
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pool, json_format, message_factory, struct_pb2, timestamp_pb2
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.type import money_pb2

# A serializer, its input, and the JSON that is expected.
Case = tuple[Callable[[Any, SerializationContext], Any], Any, Any]


class Registry(BaseHTTPRequestHandler):
    """Registers schemas, and finds them by id or by subject and version."""

    schemas: ClassVar[list[dict[str, Any]]] = []

    def do_POST(self) -> None:
        subject = self.segments()[1]
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        versions = [it for it in self.schemas if it["subject"] == subject]
        found = next((it for it in versions if it["schema"] == body["schema"]), None)
        if found is None:
            found = {**body, "subject": subject, "version": len(versions) + 1, "id": len(self.schemas) + 1}
            self.schemas.append(found)
        self.respond(200, found)

    def do_GET(self) -> None:
        for it in self.schemas:
            paths = ["schemas", "ids", str(it["id"])], ["subjects", it["subject"], "versions", str(it["version"])]
            if self.segments() in paths:
                return self.respond(200, it)
        self.respond(404, {"error_code": 40403, "message": "not found"})

    def segments(self) -> list[str]:
        return [unquote(it) for it in urlsplit(self.path).path.split("/")[1:]]

    def respond(self, status: int, value: dict[str, Any]) -> None:
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/vnd.schemaregistry.v1+json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        """The output is for results only."""


def avro(client: SchemaRegistryClient) -> list[Case]:
    customer = {"type": "record", "name": "shop.Customer", "fields": [{"name": "name", "type": "string"}]}
    client.register_schema("shop/customer", Schema(json.dumps(customer), "AVRO"))
    fields: list[tuple[str, Any, Any, Any]] = [
        ("id", "long", -(2**63), -(2**63)),
        ("customer", ["null", "shop.Customer"], {"name": "Zoë\n"}, {"name": "Zoë\n"}),
        ("note", ["null", "string"], None, None),
        ("size", {"type": "enum", "name": "Size", "symbols": ["S", "L"]}, "L", "L"),
        ("weights", {"type": "map", "values": {"type": "array", "items": "float"}}, {"a": [0.1]}, {"a": [0.1]}),
        ("raw", "bytes", b"\xff", "/w=="),
        ("price", {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}, Decimal("-12.30"), "-12.30"),
        ("day", {"type": "int", "logicalType": "date"}, date(1969, 7, 20), "1969-07-20"),
        ("at", {"type": "long", "logicalType": "timestamp-micros"},
         datetime(2024, 2, 29, 1, 2, 3, 4, timezone.utc), "2024-02-29T01:02:03.000004Z"),
    ]
    order = {"type": "record", "name": "shop.Order", "fields": [{"name": it[0], "type": it[1]} for it in fields]}
    schema = Schema(json.dumps(order), "AVRO", [SchemaReference("shop.Customer", "shop/customer", 1)])
    return [
        (AvroSerializer(client, schema), {it[0]: it[2] for it in fields}, {it[0]: it[3] for it in fields}),
        (AvroSerializer(client, '"string"'), "text", "text"),
        (AvroSerializer(client, '"bytes"'), b"abc", "YWJj"),
    ]


def message_type(name: str, fields: dict[str, str], **more: Any) -> dict[str, Any]:
    """Describes a message. A type that begins with a dot is a message, and one that ends with [] is repeated."""
    described = []
    for number, (field, kind) in enumerate(fields.items(), 1):
        label = "LABEL_REPEATED" if kind.endswith("[]") else "LABEL_OPTIONAL"
        kind = kind.removesuffix("[]")
        of = {"type": "TYPE_MESSAGE", "type_name": kind} if kind[0] == "." else {"type": f"TYPE_{kind.upper()}"}
        described.append({"name": field, "number": number, "label": label, **of})
    return {"name": name, "field": described, **more}


def protobuf(client: SchemaRegistryClient) -> list[Case]:
    pool = descriptor_pool.Default()

    def add_file(name: str, imports: list[str], *messages: dict[str, Any]) -> None:
        pool.Add(FileDescriptorProto(name=name, package="shop", syntax="proto3", dependency=imports, message_type=messages))

    def case(name: str, value: dict[str, Any], **shown: Any) -> Case:
        of = message_factory.GetMessageClass(pool.FindMessageTypeByName(name))
        return ProtobufSerializer(of, client), json_format.ParseDict(value, of()), {**value, **shown}

    scalars = {
        "int32": -(2**31), "sint32": -(2**31), "sfixed32": -1, "uint32": 2**32 - 1, "fixed32": 2**32 - 1,
        "int64": "-1", "sint64": str(-(2**63)), "sfixed64": "-1", "uint64": str(2**64 - 1), "fixed64": str(2**64 - 1),
        "float": 0.1, "double": "-Infinity", "bool": True, "string": "é", "bytes": "/w==",
    }
    fields: list[tuple[str, str, Any]] = [
        ("order_id", "int32", 0),
        ("customer", ".shop.Customer", {"name": "Zoë"}),
        ("lines", ".shop.Order.LinesEntry[]", {"a": {"count": 2}, "b": {"count": 0}}),
        ("at", ".google.protobuf.Timestamp", "2024-02-29T01:02:03.500Z"),
        ("extra", ".google.protobuf.Struct", {"a": [None, 1.5, "x", {"b": False}]}),
        ("total", ".google.type.Money", {"currency_code": "EUR", "units": "3", "nanos": 0}),
        ("price", ".confluent.type.Decimal", {"value": "BM4=", "scale": 2}),
    ]
    nested = [
        message_type("LinesEntry", {"key": "string", "value": ".shop.Order.Line"}, options={"map_entry": True}),
        message_type("Line", {"count": "int32"}),
    ]
    built_in = [it.DESCRIPTOR.name for it in (meta_pb2, decimal_pb2, money_pb2, struct_pb2, timestamp_pb2)]
    add_file("shop/customer.proto", [], message_type("Customer", {"name": "string"}))
    add_file(
        "shop/order.proto",
        ["shop/customer.proto", *built_in],
        message_type("Order", {it[0]: it[1] for it in fields}, nested_type=nested),
        message_type("Scalars", {it: it for it in scalars}),
        message_type("Lists", {it: f"{it}[]" for it in scalars}),
    )
    return [
        case("shop.Order", {it[0]: it[2] for it in fields}, price="12.30"),
        case("shop.Order.Line", {"count": 7}),
        case("shop.Scalars", scalars),
        case("shop.Lists", {name: [value, value] for name, value in scalars.items()}),
    ]


def json_schema(client: SchemaRegistryClient) -> list[Case]:
    schema = {"title": "Order", "type": "object", "properties": {"id": {"type": "integer"}}}
    value = {"id": 2**63 - 1, "customer": {"name": 'Zoë "Z"\n'}, "amounts": [1.5, None]}
    return [(JSONSerializer(json.dumps(schema), client), value, value)]


def check(ottla: str, address: str, url: str, cases: list[Case]) -> None:
    topic = f"schemas-{uuid.uuid4().hex[:8]}"
    admin = AdminClient({"bootstrap.servers": address})
    admin.create_topics([NewTopic(topic, 1)])[topic].result(30)
    try:
        producer = Producer({"bootstrap.servers": address, "max.in.flight": 1})
        for serialize, value, _ in cases:
            producer.produce(topic, serialize(value, SerializationContext(topic, MessageField.VALUE)))
        assert producer.flush(30) == 0, "the records were not delivered"
        options = ["--bootstrap", address, "--from", "beginning", "--until", "end", "--schema-registry", url]
        done = subprocess.run([ottla, "consume", topic, *options], capture_output=True, encoding="utf-8", timeout=60)
        assert done.returncode == 0, done.stderr
        lines = done.stdout.splitlines()
        assert len(lines) == len(cases), f"{len(lines)} lines for {len(cases)} records: {done.stderr}"
        for line, (_, _, value) in zip(lines, cases):
            expected = json.dumps(value, separators=(",", ":"), ensure_ascii=False)
            assert line == expected, f"{line} instead of {expected}"
    finally:
        admin.delete_topics([topic])[topic].result(30)


def main(ottla: str, address: str) -> None:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Registry)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{server.server_port}"
    for title, cases in ("Avro", avro), ("Protobuf", protobuf), ("JSON Schema", json_schema):
        name, start = f"cli consume decodes {title}", time.monotonic()
        if not re.search(os.environ.get("ONLY", ""), name):
            continue
        try:
            check(ottla, address, url, cases(SchemaRegistryClient({"url": url})))
            print(f"PASS {time.monotonic() - start:.2f} {name}", flush=True)
        except Exception as error:
            print(f"FAIL {time.monotonic() - start:.2f} {name}: {error!r:.800}", flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
