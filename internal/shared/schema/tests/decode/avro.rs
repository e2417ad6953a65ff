//! Avro's types and limits.

use crate::mock::{Mock, ROOT, check, decode, subject, varint};

pub const SCHEMA: &str = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
    {"name":"z","type":"long"}, {"name":"text","type":["null","string"]}, {"name":"paid","type":"boolean"},
    {"name":"size","type":{"type":"enum","name":"Size","symbols":["S","L"]}},
    {"name":"sizes","type":{"type":"array","items":"shop.Size"}},
    {"name":"map","type":{"type":"map","values":"float"}}, {"name":"raw","type":"bytes"},
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}},
    {"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
    {"name":"next","type":["null","Order"]}]}"#;
pub const PAYLOAD: &[u8] =
    b"\x03\x02\x06\x1b\"\n\x01\x02\x01\x02\0\x02\x02\0\x02\x02k\xcd\xcc\xcc\x3d\0\x02\xff\x04\x04\xce\0\0";

pub fn long(value: i64) -> Vec<u8> {
    varint(((value << 1) ^ (value >> 63)) as u64)
}

#[test]
fn fields_keep_the_order_of_the_schema() {
    let expected = concat!(
        r#"{"z":-2,"text":"\u001b\"\n","paid":true,"size":"L","sizes":["S","L"],"map":{"k":0.1},"#,
        r#""raw":"/w==","price":"12.30","at":"1970-01-01T00:00:00Z","next":null}"#
    );
    check("AVRO", SCHEMA, PAYLOAD, Ok(expected));
}

#[test]
fn primitives_stand_alone() {
    check("AVRO", r#""bytes""#, b"abc", Ok(r#""YWJj""#));
    check("AVRO", r#""null""#, b"", Ok("null"));
    check("AVRO", r#""double""#, &f64::NAN.to_le_bytes(), Ok(r#""NaN""#));
    check("AVRO", r#""double""#, &1e300f64.to_le_bytes(), Ok("1e300"));
}

#[test]
fn logical_types_are_readable() {
    for (of, logical, payload, expected) in [
        ("int", "date", long(19_782), r#""2024-02-29""#),
        ("int", "time-millis", long(3_723_004), r#""01:02:03.004""#),
        ("int", "time-millis", long(86_400_000), "86400000"),
        ("long", "time-micros", long(1), r#""00:00:00.000001""#),
        ("long", "timestamp-millis", long(-1), r#""1969-12-31T23:59:59.999Z""#),
        ("long", "timestamp-millis", long(i64::MIN), "-9223372036854775808"),
        ("long", "timestamp-nanos", long(1), r#""1970-01-01T00:00:00.000000001Z""#),
        ("long", "local-timestamp-micros", long(1_000_000), r#""1970-01-01T00:00:01""#),
        ("long", "unknown", long(7), "7"),
        ("fixed", "decimal", vec![0xff; 20], r#""-0.001""#),
        ("bytes", "big-decimal", vec![6, 2, 15, 2], r#""1.5""#),
        ("fixed", "uuid", (0..16).collect(), r#""00010203-0405-0607-0809-0a0b0c0d0e0f""#),
        ("fixed", "duration", vec![1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0], r#""P1M2DT0.003S""#),
    ] {
        let size = payload.len();
        let schema =
            format!(r#"[{{"type":"{of}","logicalType":"{logical}","name":"F","size":{size},"scale":3}}]"#);
        check("AVRO", &schema, &[&[0], &payload[..]].concat(), Ok(expected));
    }
}

#[test]
fn references_are_fetched_once_each() {
    let mock = Mock::start(None);
    mock.schema(ROOT, "AVRO", r#"["null","x.A"]"#, &["a/b c+?"]);
    let record = r#"{"type":"record","name":"x.A","fields":[{"name":"e","type":"E"}]}"#;
    mock.schema(&subject("a%2Fb%20c%2B%3F"), "AVRO", record, &["e", "e"]);
    mock.schema(&subject("e"), "AVRO", r#"{"type":"enum","name":"E","symbols":["X"]}"#, &["a/b c+?"]);
    assert_eq!(decode(&mut mock.client(), &[2, 0]).unwrap(), r#"{"e":"X"}"#);
    assert_eq!(mock.requests().len(), 3);
}

#[test]
fn bad_records_and_schemas_are_refused() {
    for (schema, payload, why) in [
        (r#""string""#, long(i64::MAX), "ends too early"),
        (r#""string""#, long(-1), "out of range"),
        (r#""string""#, vec![2, 0xff], "not UTF-8"),
        (r#""long""#, vec![0xff; 11], "64 bits"),
        (r#""int""#, long(1 << 31), "32 bits"),
        (r#""int""#, vec![0, 0], "after its end"),
        (r#"["int"]"#, vec![2], "no union branch with index 1"),
        (r#"{"type":"array","items":"null"}"#, long(i64::MAX), "more than 1048576 bytes"),
        (r#"{"type":"record","name":"R","fields":[{"name":"r","type":"R"}]}"#, vec![], "too deeply"),
        (r#""A\u001b""#, vec![], r"the type A\u{1b} is not defined"),
        (&("[".repeat(100_000) + &"]".repeat(100_000)), vec![], "too deeply"),
    ] {
        check("AVRO", schema, &payload, Err(why));
    }
}
