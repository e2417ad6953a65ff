//! The format of Confluent's REST Proxy, version 2, with the embedded formats `binary` and `json`.

use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{json, value::RawValue};

use super::{
    batches::{Outcome, list},
    input::{Input, Parser, from_base64},
    json_key,
};
use crate::{
    reply::{Error, Reply},
    request::parse_part,
};

const ANSWER: &str = "application/vnd.kafka.v2+json";
const JSON: &str = "application/vnd.kafka.json.v2+json";
const BINARY: &str = "application/vnd.kafka.binary.v2+json";
/// The error codes of a record.
const FINAL: u8 = 1;
const RETRIABLE: u8 = 2;

/// Turns the JSON of a key or value into its bytes.
type Decode = fn(&str) -> Result<Vec<u8>, Error>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record<'a> {
    partition: Option<usize>,
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    value: Option<&'a RawValue>,
}

/// A content type without an embedded format means `binary`.
pub(super) fn parser(content_type: &str) -> Result<Parser, Error> {
    match content_type {
        JSON => Ok(|record| parse(record, |key| Ok(json_key::respell(key).into()), |value| Ok(value.into()))),
        BINARY | ANSWER | "application/vnd.kafka+json" | "application/json" | "application/octet-stream" => {
            Ok(|record| parse(record, binary, binary))
        }
        _ => Err(Error::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            format!("the content type must be {JSON} or {BINARY}"),
        )),
    }
}

pub(super) fn answer(outcomes: &[Outcome]) -> Reply {
    let json = |outcome: &Outcome| match outcome {
        Ok((partition, offset)) => {
            format!(r#"{{"partition":{partition},"offset":{offset},"error_code":null,"error":null}}"#)
        }
        Err(error) => {
            let code = if error.status.is_server_error() { RETRIABLE } else { FINAL };
            json!({ "partition": null, "offset": null, "error_code": code, "error": error.message })
                .to_string()
        }
    };
    Reply::text(
        ANSWER,
        list(r#"{"offsets":["#, outcomes, json, r#"],"key_schema_id":null,"value_schema_id":null}"#),
    )
}

pub(super) fn refusal(Error { status, message, .. }: Error) -> Reply {
    let (status, code) = match status {
        StatusCode::BAD_REQUEST => (StatusCode::UNPROCESSABLE_ENTITY, 422),
        StatusCode::FORBIDDEN => (status, 40301),
        StatusCode::NOT_FOUND => (status, 40401),
        StatusCode::SERVICE_UNAVAILABLE => (StatusCode::INTERNAL_SERVER_ERROR, 50003),
        _ => (status, status.as_u16()),
    };
    Reply::text(ANSWER, json!({ "error_code": code, "message": message }).to_string()).with_status(status)
}

fn binary(json: &str) -> Result<Vec<u8>, Error> {
    from_base64(&parse_part::<String>(json)?)
}

fn parse(json: &RawValue, decode_key: Decode, decode_value: Decode) -> Result<Input<'_>, Error> {
    let Record { partition, key, value } = parse_part(json.get())?;
    let bytes = |json: Option<&RawValue>, decode: Decode| json.map(|it| decode(it.get())).transpose();
    Ok(Input {
        partition,
        key: bytes(key, decode_key)?,
        value: bytes(value, decode_value)?,
        headers: Vec::new(),
        unencoded: [None, None],
    })
}
