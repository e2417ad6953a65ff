//! A key that a user looks up.

use crate::{Encoding, Host, Scope, json::Json};

/// About the most memory that parsed JSON takes for each of its bytes.
const TREE_GROWTH: usize = 128;

#[derive(Clone, Debug)]
pub struct Key {
    /// The bytes that it can have. A number has several, because its size is not known.
    forms: Vec<Vec<u8>>,
    /// With a schema, the bytes differ by its version and its serializer. So the decoded keys are compared.
    decoded: Option<Json>,
}

impl Key {
    /// Reads a key as [`Encoding::show`] writes it, or as a schema decodes it. A string needs no quotes.
    pub fn parse(text: &str, encoding: Encoding) -> Result<Self, String> {
        let decoded = || Json::parse(text).unwrap_or_else(|| Json::string(text));
        Ok(Self { forms: encoding.read(text)?, decoded: (encoding == Encoding::Schema).then(decoded) })
    }

    /// The type of a key for which the user names none. `has_subject` says whether the topic has a subject for keys.
    /// It is `None` for another registry, whose schemas count in every topic.
    pub fn usual_encoding(text: &str, has_subject: Option<bool>) -> Encoding {
        if has_subject.unwrap_or_else(|| Json::parse(text).is_some()) {
            Encoding::Schema
        } else {
            Encoding::Raw
        }
    }

    pub fn is(&self, bytes: &[u8]) -> bool {
        self.forms.iter().any(|it| it == bytes)
    }

    /// Whether a record with other bytes can have this key, once it is decoded.
    pub fn has_schema(&self) -> bool {
        self.decoded.is_some()
    }

    pub fn is_decoded(&self, json: &str) -> bool {
        self.decoded.as_ref().is_some_and(|it| it.is(json))
    }

    pub(crate) fn matches(&self, bytes: &[u8], host: &mut impl Host) -> bool {
        self.is(bytes)
            || self.has_schema()
                && host
                    .decode(Scope::Key, bytes)
                    .is_some_and(|json| host.has_space(TREE_GROWTH * json.len()) && self.is_decoded(&json))
    }
}
