//! Finds some members of a JSON object, and skips the others.

use std::fmt;

use serde::{
    Deserializer,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, Visitor},
};
use serde_json::value::RawValue;

type Found<'a, 'de> = Vec<(&'a String, &'de RawValue)>;

/// Fails unless the bytes start with an object. Of members with the same name, the last one counts.
pub(super) fn find<'a, 'de>(json: &'de [u8], names: &'a [String]) -> serde_json::Result<Found<'a, 'de>> {
    serde_json::Deserializer::from_slice(json).deserialize_map(Members(names))
}

struct Members<'a>(&'a [String]);

impl<'a, 'de> Visitor<'de> for Members<'a> {
    type Value = Found<'a, 'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = Found::new();
        while let Some(wanted) = members.next_key_seed(Name(self.0))? {
            if let Some(name) = wanted {
                found.retain(|it| it.0 != name);
                found.push((name, members.next_value()?));
            } else {
                members.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}

/// Reads a name as one of these, without a copy.
struct Name<'a>(&'a [String]);

impl<'a, 'de> DeserializeSeed<'de> for Name<'a> {
    type Value = Option<&'a String>;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Self::Value, D::Error> {
        input.deserialize_bytes(self)
    }
}

impl<'a> Visitor<'_> for Name<'a> {
    type Value = Option<&'a String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_bytes<E: Error>(self, name: &[u8]) -> Result<Self::Value, E> {
        Ok(self.0.iter().find(|it| it.as_bytes() == name))
    }
}
