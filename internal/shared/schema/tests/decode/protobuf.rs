//! Protobuf's types, message indexes and limits.

use base64::{Engine, engine::general_purpose::STANDARD};
use prost::Message;

use crate::mock::{Mock, ROOT, check, decode, subject, varint};

pub const SCHEMA: &str = r#"syntax = "proto3"; package shop;
    import "confluent/meta.proto"; import "google/protobuf/timestamp.proto";
    message Order {
        sint64 order_id = 9 [(confluent.field_meta) = { tags: ["PII"] }];
        string text = 1; repeated Size sizes = 2; map<int64, Line> lines = 3;
        oneof payment { int32 cash = 4; bool card = 5; }
        optional float tip = 6; google.protobuf.Timestamp at = 7; Line line = 8;
        message Line { int32 a = 1; int32 b = 2; }
    }
    enum Size { S = 0; L = 1; }
    message Other { fixed32 n = 1; }"#;
pub const PAYLOAD: &[u8] =
    b"\0\x12\x02\x01\x07\x10\0\x1a\x02\x08\x05\x28\x01\x20\0\x3a\x02\x08\x3c\x42\x02\x08\x01\x42\x02\x10\x02\x48\x03\x78\x01";

fn delimited(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2], &varint(bytes.len() as u64)[..], bytes].concat()
}

fn any(name: &str, bytes: &[u8]) -> Vec<u8> {
    [delimited(1, name.as_bytes()), delimited(2, bytes)].concat()
}

/// Decodes a message whose only field has this type and content.
#[track_caller]
fn check_field(of: &str, content: &[u8], expected: Result<&str, &str>) {
    let schema = format!("syntax = 'proto3'; message M {{ {of} f = 1; }}");
    let json = format!(r#"{{"f":{}}}"#, expected.unwrap_or_default());
    check("PROTOBUF", &schema, &[vec![0], delimited(1, content)].concat(), expected.and(Ok(&json)));
}

#[test]
fn fields_are_merged_and_keep_the_order_of_the_schema() {
    let expected = concat!(
        r#"{"order_id":"-2","text":"","sizes":["L",7,"S"],"lines":{"5":{"a":0,"b":0}},"cash":0,"#,
        r#""at":"1970-01-01T00:01:00Z","line":{"a":1,"b":2}}"#
    );
    check("PROTOBUF", SCHEMA, PAYLOAD, Ok(expected));
}

#[test]
fn indexes_choose_the_message() {
    check("PROTOBUF", SCHEMA, b"\x02\x02\x0d\x01\x01\0\0", Ok(r#"{"n":257}"#));
    check("PROTOBUF", SCHEMA, b"\x04\0\0\x08\x01", Ok(r#"{"a":1,"b":0}"#));
    check("PROTOBUF", SCHEMA, b"\x02\x04", Err("no message with index 2"));
    check("PROTOBUF", SCHEMA, b"\x01", Err("indexes are invalid"));
}

#[test]
fn indexes_count_map_entries_that_the_registry_shows() {
    let descriptor = STANDARD.encode(protox_parse::parse("a", SCHEMA).unwrap().encode_to_vec());
    check("PROTOBUF", &descriptor, b"\x04\0\x02", Ok(r#"{"a":0,"b":0}"#));
    let text = "syntax = 'proto3'; message M { repeated .M.MEntry m = 1;
        message MEntry { option map_entry = true; string key = 1; bool value = 2; } message N { bool n = 1; } }";
    check("PROTOBUF", text, b"\x04\0\x02", Ok(r#"{"n":false}"#));
    check("PROTOBUF", text, b"\0\x0a\x03\x0a\x01k", Ok(r#"{"m":{"k":false}}"#));
}

#[test]
fn proto2_has_groups_and_no_implicit_values() {
    let schema = "message M { optional int32 a = 1; repeated group G = 2 { required int32 b = 3; } }";
    check("PROTOBUF", schema, b"\0\x13\x18\x05\x14", Ok(r#"{"g":[{"b":5}]}"#));
}

#[test]
fn built_in_types_need_no_reference() {
    check_field("google.protobuf.Duration", b"\x08\x02", Ok(r#""2s""#));
    check_field("google.protobuf.BoolValue", b"", Ok("false"));
    check_field("google.protobuf.FieldMask", b"\x0a\x01a\x0a\x01b", Ok(r#""a,b""#));
    check_field(
        "google.protobuf.Struct",
        b"\x0a\x0b\x0a\x01k\x12\x06\x32\x04\x0a\x02\x08\0",
        Ok(r#"{"k":[null]}"#),
    );
    check_field("google.protobuf.Any", &any("x/M", b"\x0a\0"), Ok(r#"{"@type":"x/M","f":{}}"#));
    check_field("google.protobuf.Any", &any("x/N", b"abc"), Ok(r#"{"@type":"x/N","value":"YWJj"}"#));
    check_field("google.type.Date", b"\x10\x02", Ok(r#"{"year":0,"month":2,"day":0}"#));
    check_field("confluent.type.Decimal", b"\x0a\x01\x85\x18\x02", Ok(r#""-1.23""#));
}

#[test]
fn types_are_found_in_references() {
    let mock = Mock::start(None);
    let root = "package a.b; import 'c/n.proto'; message M { optional c.N n = 1; }";
    mock.schema(ROOT, "PROTOBUF", root, &["c/n.proto"]);
    mock.schema(&subject("c%2Fn.proto"), "PROTOBUF", "package a.c; message N { optional bool x = 1; }", &[]);
    assert_eq!(decode(&mut mock.client(), b"\0\x0a\x02\x08\x01").unwrap(), r#"{"n":{"x":true}}"#);
}

#[test]
fn bad_records_are_refused() {
    check_field("Missing", b"", Err("the type Missing is not defined"));
    check_field("int32", b"", Err("another type"));
    check_field("M", &[vec![0x0a], varint(u64::MAX)].concat(), Err("ends too early"));
    check_field("M", &[0x13; 100_000], Err("too deeply"));
    check_field("M", &(0..300).fold(vec![], |it, _| delimited(1, &it)), Err("too deeply"));
    let nested = (0..300).fold(vec![], |it, _| any("/google.protobuf.Any", &it));
    check_field("google.protobuf.Any", &nested, Err("too deeply"));
    check_field("M", &[0x10, 0].repeat(1 << 21), Err("too many fields"));
}

#[test]
fn long_and_deep_schemas_do_not_overflow_the_stack() {
    for (start, repeated) in [
        ("", "message M {"),
        ("message M {", "optional group G = 1 {"),
        ("", "extend M { optional group G = 1 {"),
        ("option (a) = ", "{a:"),
        ("message M {", "map<a,"),
        ("message M {", "aaaa"),
        ("message M {", "    "),
        ("message M {", "//\n"),
        ("message M { //", "éaaa"),
        ("/*", "/* a"),
        ("import '", "\\né"),
    ] {
        check("PROTOBUF", &format!("{start}{}", repeated.repeat(30_000)), b"\0", Err("cannot use schema"));
    }
}
