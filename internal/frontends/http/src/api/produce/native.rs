//! Ottla's format: text or Base64, with headers.

use serde::{Deserialize, Deserializer};
use serde_json::{json, value::RawValue};

use super::{
    batches::Outcome,
    input::{Input, bounded, from_base64},
};
use crate::{
    reply::{Error, Reply},
    request::parse_json,
};

/// The most headers of a record. Each takes far more memory than its shortest JSON.
const HEADERS_MAX: usize = 1000;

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

pub(super) fn parse(json: &RawValue) -> Result<Input, Error> {
    let Record { partition, key, value, headers } = parse_json(json.get().as_bytes())?;
    let headers =
        headers.into_iter().map(|it| Ok((it.name, bytes(it.value)?))).collect::<Result<_, Error>>()?;
    Ok(Input { partition, key: bytes(key)?, value: bytes(value)?, headers })
}

pub(super) fn answer(outcomes: &[Outcome]) -> Reply {
    if let Some(Err(first)) = outcomes.first()
        && outcomes.iter().all(Result::is_err)
    {
        return Error::new(first.status, &first.message).into();
    }
    let offsets = Vec::from_iter(outcomes.iter().map(|outcome| match outcome {
        Ok((partition, offset)) => format!(r#"{{"partition":{partition},"offset":{offset}}}"#),
        Err(error) => json!({ "error": error.message }).to_string(),
    }));
    Reply::text("application/json", format!("{{\"offsets\":[{}]}}\n", offsets.join(",")))
}

fn bounded_headers<'a, 'de: 'a, D: Deserializer<'de>>(json: D) -> Result<Vec<Header<'a>>, D::Error> {
    bounded(json, 0..=HEADERS_MAX, "headers")
}

fn bytes(json: Option<&RawValue>) -> Result<Option<Vec<u8>>, Error> {
    let Some(json) = json.map(|it| it.get().as_bytes()) else { return Ok(None) };
    match if json.starts_with(b"\"") { parse_json(json).map(Data::Text) } else { parse_json(json) } {
        Ok(Data::Text(text)) => Ok(Some(text.into())),
        Ok(Data::Base64(text)) => from_base64(&text).map(Some),
        Err(_) => Err(Error::invalid(r#"a key or value is a string, {"text": …}, {"base64": …} or null"#)),
    }
}
