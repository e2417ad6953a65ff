"""The requests and schemas that verdicts.py sends to both registries."""
from typing import Any

from rest import record, schema

Body = dict[str, Any]


def field(kind: Any, name: str = "a", **more: Any) -> Body:
    return {"name": name, "type": kind, **more}


def avro(*fields: Body, **more: Any) -> Body:
    return schema("AVRO", {"type": "record", "name": "R", "fields": fields, **more})


def enum(symbols: str, **more: Any) -> Body:
    return avro(field({"type": "enum", "name": "E", "symbols": list(symbols), **more}))


def proto(fields: str, after: str = "", syntax: int = 3, package: str = "p") -> Body:
    return schema("PROTOBUF", f'syntax = "proto{syntax}";\npackage {package};\nmessage M {{ {fields} }}\n{after}\n')


def typed(kind: Any, **keywords: Any) -> Body:
    return schema("JSON", {"type": kind, **keywords})


def properties(names: str, **keywords: Any) -> Body:
    return typed("object", properties={it: STRING for it in names}, **keywords)


STRING, INTEGER, NUMBER = ({"type": it} for it in ("string", "integer", "number"))
IMPORTER = 'syntax = "proto3";\nimport "m.proto";\nmessage User { p.M m = 1; }\n'
ENUM = "enum E { A = 0; }"

# They run in this order, in an empty registry.
REQUESTS: dict[str, tuple[Any, ...]] = {
    "no subjects": ("GET /subjects",),
    "formats": ("GET /schemas/types",),
    "default level": ("GET /config",),
    "default mode": ("GET /mode",),
    "first version": ("POST /subjects/s/versions", record("R")),
    "second version": ("POST /subjects/s/versions", record("R", 1)),
    "first version again": ("POST /subjects/s/versions", record("R")),
    "other white space": ("POST /subjects/s/versions", {"schema": record("R")["schema"].replace(" ", "\r\n")}),
    "other subject": ("POST /subjects/a%2Fb/versions", record("R")),
    "other documentation": ("POST /subjects/s/versions", avro(doc="text")),
    "incompatible version": ("POST /subjects/s/versions", avro(field("int"))),
    "other format": ("POST /subjects/s/versions", typed("string")),
    "subjects": ("GET /subjects",),
    "versions": ("GET /subjects/s/versions",),
    **{f"version {it}": (f"GET /subjects/s/versions/{it}",) for it in (1, "latest", -1, 0, 9, "x")},
    **{f"id {it}": (f"GET /schemas/ids/{it}",) for it in (1, 99, "x", "1/versions", "99/versions", "1/subjects")},
    "versions of an unknown subject": ("GET /subjects/x/versions",),
    "lookup": ("POST /subjects/s", record("R", 1)),
    "lookup of an unknown schema": ("POST /subjects/s", record("R", 5)),
    "lookup in an unknown subject": ("POST /subjects/x", record("R")),
    "test against all versions": ("POST /compatibility/subjects/s/versions", record("R", 2)),
    "test against an unknown version": ("POST /compatibility/subjects/s/versions/9", record("R")),
    "test against an unknown subject": ("POST /compatibility/subjects/x/versions/latest", record("R")),
    "unset level": ("GET /config/s",),
    "inherited level": ("GET /config/s?defaultToGlobal=true",),
    "set a level": ("PUT /config/s", {"compatibility": "FULL"}),
    "set an unknown level": ("PUT /config/s", {"compatibility": "SOME"}),
    "own level": ("GET /config/s",),
    "delete a level": ("DELETE /config/s",),
    "set a mode": ("PUT /mode", {"mode": "READWRITE"}),
    "purge a live version": ("DELETE /subjects/s/versions/2?permanent=true",),
    "delete a version": ("DELETE /subjects/s/versions/2",),
    "delete a version again": ("DELETE /subjects/s/versions/2",),
    "deleted version": ("GET /subjects/s/versions/2",),
    "deleted version on request": ("GET /subjects/s/versions/2?deleted=true",),
    "id of a deleted version": ("GET /schemas/ids/2",),
    "lookup of a deleted version": ("POST /subjects/s", record("R", 1)),
    "live versions": ("GET /subjects/s/versions",),
    "all versions": ("GET /subjects/s/versions?deleted=true",),
    "purge a version": ("DELETE /subjects/s/versions/2?permanent=true",),
    "id of a purged version": ("GET /schemas/ids/2",),
    "purge a live subject": ("DELETE /subjects/s?permanent=true",),
    "delete a subject": ("DELETE /subjects/s",),
    "delete a subject again": ("DELETE /subjects/s",),
    "delete an unknown subject": ("DELETE /subjects/x",),
    "live subjects": ("GET /subjects",),
    "all subjects": ("GET /subjects?deleted=true",),
    "register in a deleted subject": ("POST /subjects/s/versions", record("Other")),
    "versions after a deletion": ("GET /subjects/s/versions",),
    "missing reference": ("POST /subjects/user/versions", schema("PROTOBUF", IMPORTER, "m.proto")),
    "referenced schema": ("POST /subjects/m.proto/versions", proto("int32 a = 1;")),
    "Protobuf reference": ("POST /subjects/user/versions", schema("PROTOBUF", IMPORTER, "m.proto")),
    "referrers": ("GET /subjects/m.proto/versions/1/referencedby",),
    "delete a referenced version": ("DELETE /subjects/m.proto/versions/1",),
    "delete a referenced subject": ("DELETE /subjects/m.proto",),
    "Avro reference": ("POST /subjects/list/versions", schema("AVRO", {"type": "array", "items": "R"}, "a/b")),
    "metadata": ("POST /subjects/owned/versions", {**record("Owned"), "metadata": {"properties": {"owner": "shop"}}}),
}

INVALID = {
    "no schema": {},
    "unknown format": schema("XML", "string"),
    "Avro that is not JSON": {"schema": "{"},
    "Avro with an unknown type": avro(field("Missing")),
    "Avro with a field twice": avro(field("int"), field("int")),
    "Avro with a branch twice": avro(field(["int", "int"])),
    "Avro with a wrong default": avro(field("int", default="x")),
    "Avro with a hyphen in a name": avro(name="a-b"),
    "Protobuf without a number": proto("int32 a;"),
    "Protobuf with an unknown type": proto("Missing a = 1;"),
    "Protobuf with a number twice": proto("int32 a = 1; int32 b = 1;"),
    "JSON with an unknown type": typed("text"),
    "JSON with a wrong limit": typed("string", maxLength="x"),
}

# Each change is tested at the level BACKWARD, and then reversed.
CHANGES = {
    "AVRO": {
        "add a field": (avro(), avro(field("int"))),
        "add a field with a default": (avro(), avro(field("int", default=0))),
        "rename a field with an alias": (avro(field("int")), avro(field("int", "b", aliases=["a"]))),
        "rename the record": (avro(), avro(name="S")),
        "add a namespace": (avro(), avro(namespace="n")),
        "allow null": (avro(field("int")), avro(field(["null", "int"]))),
        "add a symbol": (enum("AB"), enum("ABC")),
        "add a symbol with a default": (enum("AB", default="A"), enum("ABC", default="A")),
        **{f"{old} to {new}": (avro(field(old)), avro(field(new))) for old, new in [("int", "double"), ("string", "bytes"), ("int", "string")]},
    },
    "PROTOBUF": {
        "add a field": (proto("int32 a = 1;"), proto("int32 a = 1; string b = 2;")),
        "rename a field": (proto("int32 a = 1;"), proto("int32 b = 1;")),
        "renumber a field": (proto("int32 a = 1;"), proto("int32 a = 2;")),
        "add a required field": (proto("", syntax=2), proto("required int32 a = 1;", syntax=2)),
        "add a message": (proto(""), proto("", "message N {}")),
        "add a nested message": (proto(""), proto("message N {}")),
        "add an enum": (proto(""), proto("", ENUM)),
        "add a constant": (proto("E e = 1;", ENUM), proto("E e = 1;", "enum E { A = 0; B = 1; }")),
        "change the package": (proto(""), proto("", package="q")),
        "add a field to a oneof": (proto("oneof o { int32 a = 1; }"), proto("oneof o { int32 a = 1; int32 b = 2; }")),
        "move a field to a new oneof": (proto("int32 a = 1;"), proto("oneof o { int32 a = 1; }")),
        "move two fields to a new oneof": (proto("int32 a = 1; int32 b = 2;"), proto("oneof o { int32 a = 1; int32 b = 2; }")),
        "move a field to an old oneof": (proto("oneof o { int32 a = 1; } int32 b = 2;"), proto("oneof o { int32 a = 1; int32 b = 2; }")),
        **{f"{old} to {new}": (proto(f"{old} a = 1;", ENUM + " message N {}"), proto(f"{new} a = 1;", ENUM + " message N {}")) for old, new in [
            ("int32", "uint64"), ("int32", "bool"), ("int32", "E"), ("int32", "sint32"), ("int32", "string"), ("sint32", "sint64"),
            ("fixed32", "sfixed32"), ("fixed32", "fixed64"), ("float", "double"), ("string", "bytes"), ("bytes", "N"), ("M", "N"),
            ("string", "repeated string"), ("int32", "repeated int32"), ("int32", "optional int32"), ("map<string, int32>", "map<string, string>")]},
    },
    "JSON": {
        "integer to number": (typed("integer"), typed("number")),
        "integer to string": (typed("integer"), typed("string")),
        "allow null": (typed("string"), typed(["string", "null"])),
        "add a property to an open object": (properties("a"), properties("ab")),
        "add a property to a closed object": (properties("a", additionalProperties=False), properties("ab", additionalProperties=False)),
        "name an additional property": (properties("a", additionalProperties=STRING), properties("ab", additionalProperties=STRING)),
        "close an object": (properties("a"), properties("a", additionalProperties=False)),
        "require a property": (properties("a"), properties("a", required=["a"])),
        "add a dependency": (properties("ab"), properties("ab", dependencies={"a": ["b"]})),
        "add a description": (typed("string"), typed("string", description="text")),
        "add a pattern": (typed("string"), typed("string", pattern="^a")),
        "add a value to an enum": (typed("string", enum=["a"]), typed("string", enum=["a", "b"])),
        "widen the items": (typed("array", items=INTEGER), typed("array", items=NUMBER)),
        "make the items unique": (typed("array"), typed("array", uniqueItems=True)),
        **{f"add a branch to {it}": (schema("JSON", {it: [STRING, INTEGER]}), schema("JSON", {it: [STRING, INTEGER, {"type": "null"}]}))
           for it in ("anyOf", "oneOf")},
        **{f"double {it}": (typed(kind, **{it: 2}), typed(kind, **{it: 4})) for kind, keywords in {
            "string": "minLength maxLength", "number": "minimum maximum exclusiveMaximum multipleOf", "array": "minItems maxItems",
            "object": "minProperties maxProperties"}.items() for it in keywords.split()},
    },
}
