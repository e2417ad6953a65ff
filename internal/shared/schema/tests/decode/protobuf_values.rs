//! Protobuf records that do not identify their message, and the JSON mapping.

use ottla_schema::{Definition, Format, ProtobufChoice};

use crate::protobuf_schemas::refused;

const ACCOUNT: &str = "message Account { map<string, string> labels = 1;
    message Deposit { int32 in = 1; optional bool cash = 2; optional bool late = 3; }
    message Withdrawal { int32 out = 1; optional string note = 3; } }";

fn parse(body: &str) -> Definition {
    let text = format!("syntax = 'proto3'; package bank; import 'google/protobuf/any.proto'; {body}");
    Definition::parse(Format::Protobuf, &text, &[]).unwrap()
}

fn with_field(of: &str) -> Definition {
    let package = if of.starts_with(char::is_uppercase) { "google.protobuf." } else { "" };
    parse(&format!("message M {{ {package}{of} a = 1; }}"))
}

#[test]
fn two_readings_are_reported_until_the_user_chooses() {
    let schema = parse(ACCOUNT);
    for (payload, choice, json, is_ambiguous) in [
        (&b"\x04\0\x02\x08\x05"[..], "", r#"{"out":5}"#, true),
        (b"\x04\0\x02\x08\x05", "java", r#"{"out":5}"#, false),
        (b"\x04\0\x02\x08\x05", "python", r#"{"in":5}"#, false),
        // A withdrawal would have an unknown field.
        (b"\x04\0\x02\x10\x01", "", r#"{"in":0,"cash":true}"#, true),
        // Only one reading is possible, whatever the user chooses.
        (b"\x04\0\x02\x18\x01", "", r#"{"in":0,"late":true}"#, false),
        (b"\x04\0\x02\x1a\0", "python", r#"{"out":0,"note":""}"#, false),
        (b"\x04\0\0", "python", r#"{"in":0}"#, false),
        (b"\x04\0\x04", "java", r#"{"out":0}"#, false),
        (b"\0", "Account.Deposit", r#"{"labels":{}}"#, false),
    ] {
        let decoded = schema.decode_as(payload, &choice.parse().unwrap(), 100).unwrap();
        assert_eq!((&*decoded.json, decoded.ambiguity.is_some()), (json, is_ambiguous), "{payload:?}");
        assert_eq!(schema.validate(payload), Ok(()));
    }
    for choice in ["java,python", "A,B,C", "c++"] {
        refused(choice.parse::<ProtobufChoice>(), "expected either");
    }
}

#[test]
fn a_record_without_indexes_needs_one_fitting_or_named_message() {
    let schema = parse(ACCOUNT);
    let decode =
        |payload: &[u8], choice: &str| schema.decode_as(payload, &choice.parse()?, 100).map(|it| it.json);
    assert_eq!(decode(b"\x10\x01", "").unwrap(), r#"{"in":0,"cash":true}"#);
    for choice in
        ["Account.Deposit", ".bank.Account.Deposit", "Key, Account.Deposit", "Account,Account.Deposit"]
    {
        assert_eq!(decode(b"\x08\x05", choice).unwrap(), r#"{"in":5}"#);
    }
    refused(decode(b"\x08\x05", ""), "both bank.Account.Deposit and bank.Account.Withdrawal");
    refused(decode(b"\x78\x05", ""), "no message has all");
    refused(schema.validate(b"\x10\x01"), "indexes are missing");
    assert_eq!(with_field("int32").decode(b"", 100).unwrap(), r#"{"a":0}"#);
}

#[test]
fn the_search_for_a_message_is_limited() {
    let schema = parse(&Vec::from_iter((0..200).map(|it| format!("message M{it} {{}}"))).concat());
    refused(schema.decode(&[&b"\x0a\x80\x80\x40"[..], &vec![0; 1 << 20]].concat(), 100), "too large to try");
}

#[test]
fn a_field_mask_is_in_camel_case_unless_that_changes_it() {
    let schema = with_field("FieldMask");
    for (path, json) in [("a_b", r#""aB""#), ("a_1", r#"{"paths":["a_1"]}"#), ("aBc", r#"{"paths":["aBc"]}"#)]
    {
        let payload = format!("\0\x0a\x05\x0a\x03{path}").into_bytes();
        let json = format!(r#"{{"a":{json}}}"#);
        assert_eq!(schema.decode(&payload, 100).unwrap(), json);
        assert_eq!(schema.encode(&json, None).unwrap(), payload);
    }
}

#[test]
fn other_spellings_are_taken_only_if_the_type_holds_them() {
    for (of, given, expected) in [
        ("int64", "1E+18", Some(r#""1000000000000000000""#)),
        ("Int64Value", "9007199254740993.0", Some(r#""9007199254740993""#)),
        ("int32", "1.00000000000000000001", None),
        ("float", "7.038531e-26", Some("7.038531e-26")),
        ("double", "-Infinity", Some(r#""-Infinity""#)),
        ("double", "1e999", None),
        ("bool", r#""TRUE""#, Some("true")),
        ("confluent.type.Decimal", r#"" +1.50""#, Some(r#""1.50""#)),
        ("Value", "NaN", None),
        ("FieldMask", r#""a_b,c.dE""#, Some(r#""aB,c.dE""#)),
        ("Timestamp", r#""2030-01-01T01:00:00.5+01:00""#, Some(r#""2030-01-01T00:00:00.500Z""#)),
        ("Timestamp", r#""0000-01-01T00:00:00Z""#, None),
        ("Duration", r#""315576000001s""#, None),
        (
            "Any",
            r#"{"@type":"/google.protobuf.Empty","value":{}}"#,
            Some(r#"{"@type":"/google.protobuf.Empty"}"#),
        ),
    ] {
        let schema = with_field(of);
        let record = |it: &str| format!(r#"{{"a":{it}}}"#);
        let payload = schema.encode(&record(given), None);
        match expected {
            Some(json) => assert_eq!(schema.decode(&payload.unwrap(), 100), Ok(record(json))),
            None => refused(payload, "a: "),
        }
    }
}
