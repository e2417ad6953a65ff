//! The records of a request, in the form that both formats have.

use std::{fmt, marker::PhantomData, ops::RangeInclusive};

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use serde::{
    Deserialize, Deserializer,
    de::{self, IgnoredAny, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::{reply::Error, request::parse_json};

/// The most records in a request. Each takes far more memory than its shortest JSON.
const RECORDS_MAX: usize = 10_000;

/// Reads the JSON of one record.
pub(super) type Parser = fn(&RawValue) -> Result<Input<'_>, Error>;

/// A record to append.
pub(super) struct Input<'a> {
    pub(super) partition: Option<usize>,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
    /// The key and the value, until a schema has encoded them.
    pub(super) unencoded: [Option<Unencoded<'a>>; 2],
}

/// JSON for a key or value, with the choice of its schema.
pub(super) struct Unencoded<'a> {
    pub(super) json: &'a RawValue,
    /// Whether `json` is a string that contains the JSON.
    pub(super) is_text: bool,
    pub(super) subject: Option<String>,
    pub(super) version: Option<u32>,
    pub(super) message: Option<String>,
}

impl<'a> Unencoded<'a> {
    pub(super) fn parse(data: &'a RawValue) -> Result<Self, String> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Fields<'a> {
            #[serde(borrow, default, deserialize_with = "even_null")]
            json: Option<&'a RawValue>,
            json_text: Option<&'a RawValue>,
            subject: Option<String>,
            version: Option<u32>,
            message: Option<String>,
        }
        // Serde would read the items of an array as the fields.
        let data = Some(data.get()).filter(|it| it.starts_with('{')).ok_or("it is not an object")?;
        let Fields { json, json_text, subject, version, message } =
            serde_json::from_str(data).map_err(|it| it.to_string())?;
        let json = json.xor(json_text).ok_or("give either json or json_text")?;
        Ok(Self { json, is_text: json_text.is_some(), subject, version, message })
    }

    /// Finds the JSON of a record's key and value without decoding the rest. It leaves errors to the [`Parser`].
    pub(super) fn of_record(record: &'a RawValue) -> [Option<Self>; 2] {
        #[derive(Default, Deserialize)]
        struct Parts<'a> {
            #[serde(borrow)]
            key: Option<&'a RawValue>,
            value: Option<&'a RawValue>,
        }
        // Searching is quicker than parsing. An escape may hide a letter of the name.
        let has = |text: &str| record.get().contains(text);
        let has_object = record.get().as_bytes()[1..].contains(&b'{');
        let likely = (has_object && (has("\"json") || has(r"\u006") || has(r"\u007"))).then(|| record.get());
        let Parts { key, value } = likely.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default();
        [key, value].map(|it| Self::parse(it.filter(|it| it.get().starts_with('{'))?).ok())
    }
}

/// `None` unless a record has a key and names no partition. Otherwise whether it has a value. It leaves errors to the [`Parser`].
fn keyed_value(record: &RawValue) -> Option<bool> {
    #[derive(Deserialize)]
    struct Parts {
        partition: Option<IgnoredAny>,
        key: Option<IgnoredAny>,
        value: Option<IgnoredAny>,
    }
    let Parts { partition, key, value } = serde_json::from_str(record.get()).ok()?;
    (key.is_some() && partition.is_none()).then_some(value.is_some())
}

/// Whether a record has a key and names no partition.
pub(super) fn has_unplaced_key(record: &RawValue) -> bool {
    // Searching is quicker than parsing. An escape may hide a letter of the name.
    let has = |text: &str| record.get().contains(text);
    (has(r#""key""#) || has(r"\u006") || has(r"\u007") || record.get().starts_with('['))
        && keyed_value(record).is_some()
}

/// Whether a record is a tombstone that names no partition.
pub(super) fn is_unplaced_tombstone(record: &RawValue) -> bool {
    // Searching is quicker than parsing. Confluent's format may leave the value out.
    let json = record.get();
    (json.contains("null") || !json.contains(r#""value":"#)) && keyed_value(record) == Some(false)
}

/// Names the record that an error is about.
pub(super) fn in_record(index: usize, error: Error) -> Error {
    Error::new(error.status, format!("records[{index}]: {}", error.message))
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

fn even_null<'a, 'de: 'a, D: Deserializer<'de>>(json: D) -> Result<Option<&'a RawValue>, D::Error> {
    Deserialize::deserialize(json).map(Some)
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
