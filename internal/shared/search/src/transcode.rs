//! MessagePack and CBOR as JSON, without a tree in between.
//!
//! Bytes become Base64, and other keys than strings get quotes. An extension or a tag becomes a pair of its number and its content.

use std::{
    fmt::{self, Display},
    io::Write,
};

use base64::{display::Base64Display, prelude::BASE64_STANDARD};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeSeed, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess, Visitor},
};

/// One byte becomes at most eight, such as `"false":`, and a buffer may have twice the capacity that it needs.
pub(crate) const GROWTH_MAX: usize = 18;
const DEPTH_MAX: usize = 64;

pub(crate) fn message_pack(mut bytes: &[u8]) -> Result<String, String> {
    let json = Json::deserialize(&mut rmp_serde::Deserializer::new(&mut bytes));
    whole(json.ok(), bytes, "MessagePack")
}

pub(crate) fn cbor(mut bytes: &[u8]) -> Result<String, String> {
    let json = ciborium::from_reader(&mut bytes);
    whole(json.ok(), bytes, "CBOR")
}

/// Most bytes start with some valid value, so only those count that have nothing else.
fn whole(json: Option<Json>, rest: &[u8], format: &str) -> Result<String, String> {
    json.filter(|_| rest.is_empty())
        .and_then(|it| String::from_utf8(it.0).ok())
        .ok_or_else(|| format!("this is not one value of {format} with at most {DEPTH_MAX} levels"))
}

struct Json(Vec<u8>);

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let mut out = Vec::new();
        Writer { out: &mut out, before: "", is_key: false, depth: 0 }.deserialize(input)?;
        Ok(Self(out))
    }
}

/// Writes one value.
struct Writer<'a> {
    out: &'a mut Vec<u8>,
    /// The punctuation before it.
    before: &'static str,
    is_key: bool,
    depth: usize,
}

impl Writer<'_> {
    fn inner(&mut self, before: &'static str, is_key: bool) -> Writer<'_> {
        Writer { out: self.out, before, is_key, depth: self.depth + 1 }
    }

    fn open<E: Error>(&mut self, bracket: u8) -> Result<(), E> {
        if self.is_key || self.depth >= DEPTH_MAX {
            return Err(E::custom("JSON cannot have this"));
        }
        self.out.push(bracket);
        Ok(())
    }

    fn word<E: Error>(self, word: impl Display, has_quotes: bool) -> Result<(), E> {
        let quote = if self.is_key || has_quotes { "\"" } else { "" };
        write!(self.out, "{quote}{word}{quote}").map_err(E::custom)
    }
}

impl<'de> DeserializeSeed<'de> for Writer<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        self.out.extend_from_slice(self.before.as_bytes());
        input.deserialize_any(self)
    }
}

macro_rules! words {
    ($($method:ident: $kind:ty),*) => {
        $(fn $method<E: Error>(self, it: $kind) -> Result<(), E> {
            self.word(it, false)
        })*
    };
}

impl<'de> Visitor<'de> for Writer<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    words!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_i128: i128, visit_u128: u128);

    fn visit_f32<E: Error>(self, it: f32) -> Result<(), E> {
        self.word(format_args!("{it:?}"), !it.is_finite())
    }

    fn visit_f64<E: Error>(self, it: f64) -> Result<(), E> {
        self.word(format_args!("{it:?}"), !it.is_finite())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.word("null", false)
    }

    fn visit_none<E: Error>(self) -> Result<(), E> {
        self.visit_unit()
    }

    fn visit_str<E: Error>(self, it: &str) -> Result<(), E> {
        it.serialize(&mut serde_json::Serializer::new(self.out)).map_err(E::custom)
    }

    fn visit_bytes<E: Error>(self, it: &[u8]) -> Result<(), E> {
        self.word(Base64Display::new(it, &BASE64_STANDARD), true)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        self.open(b'[')?;
        let mut before = "";
        while items.next_element_seed(self.inner(before, false))?.is_some() {
            before = ",";
        }
        self.out.push(b']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<(), A::Error> {
        self.open(b'{')?;
        let mut before = "";
        while entries.next_key_seed(self.inner(before, true))?.is_some() {
            entries.next_value_seed(self.inner(":", false))?;
            before = ",";
        }
        self.out.push(b'}');
        Ok(())
    }

    /// An extension of MessagePack.
    fn visit_newtype_struct<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_any(self)
    }

    /// A tag of CBOR.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        tagged.variant::<IgnoredAny>()?.1.tuple_variant(2, self)
    }
}
