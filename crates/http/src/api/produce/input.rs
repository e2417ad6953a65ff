//! The records of a request, in the form that both formats have.

use std::fmt;

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use serde::{
    Deserialize, Deserializer,
    de::{self, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::{reply::Error, request::parse_json};

/// The most records in a request. Each takes far more memory than its shortest JSON.
const RECORDS_MAX: usize = 10_000;

/// Reads the JSON of one record.
pub(super) type Parser = fn(&RawValue) -> Result<Input, Error>;

/// A record to append.
pub(super) struct Input {
    pub(super) partition: Option<usize>,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
}

/// The JSON of each record in a body.
pub(super) fn records(body: &[u8]) -> Result<Vec<&RawValue>, Error> {
    #[derive(Deserialize)]
    struct Body<'a> {
        #[serde(borrow, deserialize_with = "bounded")]
        records: Vec<&'a RawValue>,
    }
    parse_json(body).map(|it: Body<'_>| it.records)
}

/// Decodes Base64, with or without padding.
pub(super) fn from_base64(text: &str) -> Result<Vec<u8>, Error> {
    const DECODER: GeneralPurpose = GeneralPurpose::new(
        &alphabet::STANDARD,
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
    );
    DECODER.decode(text).map_err(|error| Error::invalid(format!("the data is not Base64: {error}")))
}

fn bounded<'a, D: Deserializer<'a>>(json: D) -> Result<Vec<&'a RawValue>, D::Error> {
    json.deserialize_seq(BoundedList)
}

struct BoundedList;

impl<'a> Visitor<'a> for BoundedList {
    type Value = Vec<&'a RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of 1 to {RECORDS_MAX} records")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut records = Vec::new();
        while records.len() <= RECORDS_MAX
            && let Some(record) = list.next_element()?
        {
            records.push(record);
        }
        match records.len() {
            1..=RECORDS_MAX => Ok(records),
            len => Err(de::Error::invalid_length(len, &self)),
        }
    }
}
