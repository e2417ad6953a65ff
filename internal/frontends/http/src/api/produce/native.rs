//! Ottla's format: text, Base64 or JSON for a schema, with headers.

use std::sync::Arc;

use hyper::StatusCode;
use serde::{Deserialize, Deserializer};
use serde_json::{json, value::RawValue};

use super::{
    batches::{Outcome, list},
    input::{Input, Unencoded, bounded, from_base64},
};
use crate::{
    reply::{Error, Reply},
    request::parse_part,
};

/// The most headers of a record. Each takes far more memory than its shortest JSON.
const HEADERS_MAX: usize = 1000;
/// The status of a valid record in a request with a refused one.
const WITHHELD: StatusCode = StatusCode::FAILED_DEPENDENCY;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record<'a> {
    partition: Option<usize>,
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    /// Required, so that nobody writes a tombstone by mistake.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "bounded_headers")]
    headers: Vec<Header<'a>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header<'a> {
    name: String,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Data {
    Text(String),
    Base64(String),
}

pub(super) fn parse(json: &RawValue) -> Result<Input<'_>, Error> {
    let Record { partition, key, value, headers } = parse_part(json.get())?;
    let headers = headers
        .into_iter()
        .map(|it| Ok((it.name, it.value.map(header).transpose()?)))
        .collect::<Result<_, Error>>()?;
    let (key, key_json) = key_or_value(key)?;
    let (value, value_json) = key_or_value(value)?;
    Ok(Input { partition, key, value, headers, unencoded: [key_json, value_json] })
}

/// Gives an error to the records that have none yet.
pub(super) fn withhold(outcomes: &mut [Outcome]) {
    let error = Arc::new(Error::new(WITHHELD, "not written, because another record was refused"));
    for outcome in outcomes.iter_mut().filter(|it| it.is_ok()) {
        *outcome = Err(error.clone());
    }
}

/// The first failure decides the status.
pub(super) fn answer(outcomes: &[Outcome]) -> Reply {
    let json = |outcome: &Outcome| match outcome {
        Ok((partition, offset)) => format!(r#"{{"partition":{partition},"offset":{offset}}}"#),
        Err(error) => json!({ "error": error.message }).to_string(),
    };
    let reply = |start: &str| Reply::text("application/json", list(start, outcomes, json, "]}\n"));
    let Some(first) = outcomes.iter().filter_map(|it| it.as_ref().err()).find(|it| it.status != WITHHELD)
    else {
        return reply(r#"{"offsets":["#);
    };
    let message = match outcomes.iter().flatten().count() {
        0 => first.message.clone(),
        written => {
            format!("only {written} of the {} records have an offset: {}", outcomes.len(), first.message)
        }
    };
    reply(&format!(r#"{{"error":{},"offsets":["#, json!(message))).with_status(first.status)
}

fn bounded_headers<'a, 'de: 'a, D: Deserializer<'de>>(json: D) -> Result<Vec<Header<'a>>, D::Error> {
    bounded(json, 0..=HEADERS_MAX, "headers")
}

fn key_or_value(json: Option<&RawValue>) -> Result<(Option<Vec<u8>>, Option<Unencoded<'_>>), Error> {
    const FORMS: &str = r#"a key or value is a string, {"text": …}, {"base64": …}, {"json": …} or null"#;
    let Some(json) = json else { return Ok((None, None)) };
    if let Some(bytes) = bytes(json)? {
        return Ok((Some(bytes), None));
    }
    let unencoded = Unencoded::parse(json).map_err(|why| Error::invalid(format!("{FORMS}: {why:.200}")))?;
    Ok((None, Some(unencoded)))
}

fn header(json: &RawValue) -> Result<Vec<u8>, Error> {
    bytes(json)?
        .ok_or_else(|| Error::invalid(r#"a header's value is a string, {"text": …}, {"base64": …} or null"#))
}

/// `None` if it is neither text nor Base64.
fn bytes(json: &RawValue) -> Result<Option<Vec<u8>>, Error> {
    let json = json.get();
    match if json.starts_with('"') { parse_part(json).map(Data::Text) } else { parse_part(json) } {
        Ok(Data::Text(text)) => Ok(Some(text.into())),
        Ok(Data::Base64(text)) => from_base64(&text).map(Some),
        Err(_) => Ok(None),
    }
}
