//! The records of a request, in the form that both formats have.

use std::{fmt, marker::PhantomData, ops::RangeInclusive};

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
        #[serde(borrow, deserialize_with = "bounded_records")]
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

/// Reads a list of `items` with one of these lengths. It stops at the first item too many.
pub(super) fn bounded<'a, D: Deserializer<'a>, T: Deserialize<'a>>(
    json: D,
    lengths: RangeInclusive<usize>,
    items: &'static str,
) -> Result<Vec<T>, D::Error> {
    json.deserialize_seq(BoundedList { lengths, items, of: PhantomData })
}

fn bounded_records<'a, D: Deserializer<'a>>(json: D) -> Result<Vec<&'a RawValue>, D::Error> {
    bounded(json, 1..=RECORDS_MAX, "records")
}

struct BoundedList<T> {
    lengths: RangeInclusive<usize>,
    items: &'static str,
    of: PhantomData<T>,
}

impl<'a, T: Deserialize<'a>> Visitor<'a> for BoundedList<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of {} to {} {}", self.lengths.start(), self.lengths.end(), self.items)
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while items.len() <= *self.lengths.end()
            && let Some(item) = list.next_element()?
        {
            items.push(item);
        }
        if self.lengths.contains(&items.len()) {
            Ok(items)
        } else {
            Err(de::Error::invalid_length(items.len(), &self))
        }
    }
}
