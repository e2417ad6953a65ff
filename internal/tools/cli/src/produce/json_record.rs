//! Reads the lines of `produce --json`. [`ottla_search::export`] writes and describes them.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use ottla_client::{Record, producer::Header};
use ottla_schema::Part;
use ottla_search::JsonHash;
use serde::{Deserialize, Deserializer, de::IgnoredAny};
use serde_json::value::RawValue;

/// Reads a line as a record for `topic`. A key or value that a schema will encode stays JSON, and wins over its Base64.
///
/// Also returns a part whose JSON may have been edited, if the record has the bytes from Base64 instead.
pub fn read(
    line: &[u8],
    topic: Arc<str>,
    [encodes_key, encodes_value]: [bool; 2],
) -> Result<(Record, Option<Part>), String> {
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
        if it.value.is_some() && it.value_base64.is_some() {
            return Err("a header has both \"value\" and \"value_base64\"; remove one of them".into());
        }
        read_bytes(it.value, it.value_base64).map(|value| Header { name: it.name, value })
    };
    let data = |json: Option<&RawValue>, base64: Option<String>, is_encoded| match json.map(RawValue::get) {
        Some(text) if is_encoded && (text != "null" || base64.is_some()) => Ok(Some(text.to_owned().into())),
        _ => read_bytes(json, base64),
    };
    let key = line.key.filter(|it| it.get() != "null");
    let edited = if line.key_base64.is_some()
        && !(encodes_key && key.is_some())
        && may_differ(line.key, line.key_hash)
    {
        Some(Part::Key)
    } else {
        (line.value_base64.is_some() && !encodes_value && may_differ(line.value, line.value_hash))
            .then_some(Part::Value)
    };
    let record = Record {
        topic,
        partition: line.partition,
        key: data(key, line.key_base64, encodes_key)?,
        value: data(line.value, line.value_base64, encodes_value)?,
        headers: line.headers.into_iter().flatten().map(header).collect::<Result<_, _>>()?,
        timestamp: line.timestamp,
    };
    Ok((record, edited))
}

/// Where a line was consumed.
#[derive(Deserialize)]
pub struct Origin<'a> {
    #[serde(borrow)]
    pub topic: Option<&'a RawValue>,
    pub partition: i32,
    pub timestamp: i64,
}

/// `None` if the line lacks its partition or its timestamp.
pub fn origin(line: &[u8]) -> Option<Origin<'_>> {
    serde_json::from_slice(line).ok()
}

/// Only the hash can show that the JSON still stands for the bytes beside it.
fn may_differ(json: Option<&RawValue>, hash: Option<String>) -> bool {
    json.is_some_and(|json| hash.is_none_or(|it| !JsonHash::of(json.get()).matches(&it)))
}

/// The error in the last line of a download that lacks records.
pub fn incomplete(line: &[u8]) -> Option<String> {
    let line: serde_json::Value = serde_json::from_slice(line).ok()?;
    line["error"].as_str().filter(|it| it.starts_with(ottla_search::export::INCOMPLETE)).map(Into::into)
}

/// The warning at the end of a download.
pub fn warning(line: &[u8]) -> Option<String> {
    let text = line.trim_ascii().strip_prefix(br#"{"warning":"#)?.strip_suffix(b"}")?;
    serde_json::from_slice(text).ok().filter(|it: &String| it.starts_with(ottla_search::export::AMBIGUOUS))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    #[serde(borrow, default, deserialize_with = "even_if_null")]
    key: Option<&'a RawValue>,
    key_base64: Option<String>,
    key_hash: Option<String>,
    #[serde(default, deserialize_with = "even_if_null")]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    value_hash: Option<String>,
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
