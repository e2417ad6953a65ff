//! A record as one line of JSON: `consume -o json` writes it, and `produce --json` reads it.
//!
//! A key or value is a string if it is UTF-8. Otherwise, or if it was decoded, a field whose name ends in `_base64`
//! has its bytes. That field wins when the line is read, so a copy is always exact.

use std::{io::Write, sync::Arc};

use base64::{Engine, display::Base64Display, prelude::BASE64_STANDARD};
use bytes::Bytes;
use ottla_client::{Record, consumer, producer::Header};
use serde::{Deserialize, Deserializer, Serialize, de::IgnoredAny};
use serde_json::value::RawValue;

/// The key and the value of a record as JSON, if they were decoded.
pub struct Decoded {
    pub key: Option<String>,
    pub value: Option<String>,
}

/// Appends a record and a newline.
pub fn write(out: &mut Vec<u8>, record: &consumer::Record, decoded: &Decoded) {
    write_after(out, "{\"topic\":", record.topic());
    write_after(out, ",\"partition\":", record.partition());
    write_after(out, ",\"offset\":", record.offset());
    write_after(out, ",\"timestamp\":", record.timestamp());
    write_bytes(out, "key", record.key(), decoded.key.as_deref());
    write_bytes(out, "value", record.value(), decoded.value.as_deref());
    out.extend_from_slice(b",\"headers\":[");
    for (index, header) in record.headers().enumerate() {
        write_after(out, if index == 0 { "{\"name\":" } else { ",{\"name\":" }, &header.name);
        write_bytes(out, "value", header.value, None);
        out.push(b'}');
    }
    out.extend_from_slice(b"]}\n");
}

/// Reads a line as a record for `topic`.
pub fn read(line: &[u8], topic: Arc<str>) -> Result<Record, String> {
    // Serde would also read an array as a struct.
    if !line.trim_ascii_start().starts_with(b"{") {
        return Err("this is not a JSON object".into());
    }
    let line: Line<'_> = serde_json::from_slice(line).map_err(explained)?;
    if line.value.is_none() && line.value_base64.is_none() {
        return Err("the field \"value\" is missing; a tombstone has \"value\":null".into());
    }
    if line.timestamp.is_some_and(|it| it < -1) {
        return Err("the timestamp is negative".into());
    }
    let header = |it: LineHeader<'_>| {
        read_bytes(it.value, it.value_base64).map(|value| Header { name: it.name, value })
    };
    Ok(Record {
        topic,
        partition: line.partition,
        key: read_bytes(line.key, line.key_base64)?,
        value: read_bytes(line.value, line.value_base64)?,
        headers: line.headers.into_iter().flatten().map(header).collect::<Result<_, _>>()?,
        timestamp: line.timestamp,
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    key_base64: Option<String>,
    #[serde(default, deserialize_with = "even_if_null")]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    headers: Option<Vec<LineHeader<'a>>>,
    timestamp: Option<i64>,
    partition: Option<i32>,
    #[serde(default, rename = "topic")]
    _topic: IgnoredAny,
    #[serde(default, rename = "offset")]
    _offset: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a name and a value")]
struct LineHeader<'a> {
    name: Arc<str>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
}

fn even_if_null<'a, D: Deserializer<'a>>(field: D) -> Result<Option<&'a RawValue>, D::Error> {
    Deserialize::deserialize(field).map(Some)
}

fn read_bytes(json: Option<&RawValue>, base64: Option<String>) -> Result<Option<Bytes>, String> {
    Ok(Some(match (base64, json.map(RawValue::get)) {
        (Some(text), _) => {
            BASE64_STANDARD.decode(text).map_err(|error| format!("wrong Base64: {error}"))?.into()
        }
        (None, None | Some("null")) => return Ok(None),
        (None, Some(json)) if json.starts_with('"') => {
            serde_json::from_str::<String>(json).map_err(explained)?.into()
        }
        (None, Some(json)) => Bytes::copy_from_slice(json.as_bytes()),
    }))
}

/// The parser sees one line, so its own line number would mislead.
fn explained(error: serde_json::Error) -> String {
    error.to_string().replace(" at line 1 column ", " at column ")
}

fn write_after(out: &mut Vec<u8>, prefix: &str, value: impl Serialize) {
    out.extend_from_slice(prefix.as_bytes());
    serde_json::to_writer(out, &value).expect("strings and numbers can be written to memory");
}

fn write_bytes(out: &mut Vec<u8>, name: &str, bytes: Option<&[u8]>, decoded: Option<&str>) {
    if let Some(json) = decoded {
        let _ = write!(out, ",\"{name}\":{json}");
    } else if let Ok(text) = bytes.map(str::from_utf8).transpose() {
        let _ = write!(out, ",\"{name}\"");
        return write_after(out, ":", text);
    }
    let _ = write!(
        out,
        ",\"{name}_base64\":\"{}\"",
        Base64Display::new(bytes.unwrap_or_default(), &BASE64_STANDARD)
    );
}
