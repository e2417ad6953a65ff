//! The public keys of an identity provider: a JWKS document (RFC 7517).

use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind,
    jwk::{Jwk, KeyOperations, PublicKeyUse},
};
use serde::Deserialize;
use serde_json::Value;

/// How many keys are tried for one token. Others can have the same key id, or the token has none.
const TRIES: usize = 4;

/// The keys that verify tokens.
#[derive(Debug, Default, PartialEq)]
pub struct Keys(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    /// The only algorithm of the key, if it names one.
    algorithm: Option<Algorithm>,
    key: DecodingKey,
    source: Jwk,
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

impl Keys {
    /// The error for a valid document without keys.
    pub const NONE: &str = "it has no public key for signatures";

    /// Reads a document. Ignores keys for other purposes and of unknown types, and all symmetric ones.
    ///
    /// # Errors
    /// The fault of the document.
    pub fn parse(document: &[u8]) -> Result<Self, &'static str> {
        let document: Document =
            serde_json::from_slice(document.strip_prefix("\u{feff}".as_bytes()).unwrap_or(document))
                .map_err(|_| "it is not a JSON object with a list of keys")?;
        let keys: Vec<_> = document.keys.into_iter().filter_map(Key::read).collect();
        if keys.is_empty() { Err(Self::NONE) } else { Ok(Self(keys)) }
    }

    /// Whether a key has this id.
    pub fn has_id(&self, id: &str) -> bool {
        self.0.iter().any(|key| key.id.as_deref() == Some(id))
    }

    /// The keys to try for a token with this key id and algorithm.
    pub(super) fn fitting(
        &self,
        id: Option<&str>,
        algorithm: Algorithm,
    ) -> impl Iterator<Item = &DecodingKey> {
        let fits = move |key: &&Key| {
            (id.is_none() || key.id.as_deref() == id)
                && key.key.family() == algorithm.family()
                && key.algorithm.is_none_or(|only| only == algorithm)
        };
        self.0.iter().filter(fits).map(|key| &key.key).take(TRIES)
    }
}

impl Key {
    /// Like Kafka, this accepts numbers in any form of Base64 and with leading zeros, although RFC 7518 allows neither.
    fn read(mut key: Value) -> Option<Self> {
        for name in ["n", "e", "x", "y"] {
            if let Some(Value::String(number)) = key.get_mut(name) {
                *number = number.trim_end_matches('=').replace('+', "-").replace('/', "_");
            }
        }
        let key: Jwk = serde_json::from_value(key).ok()?;
        let common = &key.common;
        let verifies = common.public_key_use.as_ref().is_none_or(|it| *it == PublicKeyUse::Signature)
            && common.key_operations.as_ref().is_none_or(|it| it.contains(&KeyOperations::Verify));
        let algorithm = match common.key_algorithm {
            Some(algorithm) => Some(algorithm.to_string().parse().ok()?),
            None => None,
        };
        let mut decoding = DecodingKey::from_jwk(&key).ok()?;
        if let DecodingKeyKind::RsaModulusExponent { n, e } = decoding.kind() {
            let [n, e] = [n, e].map(|it| Vec::from_iter(it.iter().copied().skip_while(|byte| *byte == 0)));
            decoding = DecodingKey::from_rsa_raw_components(&n, &e);
        }
        let is_usable = verifies && decoding.family() != AlgorithmFamily::Hmac;
        is_usable.then(|| Self { id: key.common.key_id.clone(), algorithm, key: decoding, source: key })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_public_keys_for_signatures_count() {
        let rsa = json!({"kty": "RSA", "n": "AQAB", "e": "AQAB"});
        let with = |name: &str, value: Value| {
            let mut key = rsa.clone();
            key[name] = value;
            key
        };
        let keys = [
            with("kid", json!("plain")),
            with("use", json!("enc")),
            with("key_ops", json!(["encrypt"])),
            with("alg", json!("RSA-OAEP")),
            with("n", json!("%")),
            json!({"kty": "oct", "k": "c2VjcmV0", "kid": "secret"}),
            json!({"kty": "new"}),
            json!(7),
            with("alg", json!("RS512")),
        ];
        let keys = Keys::parse(json!({"keys": keys}).to_string().as_bytes()).unwrap();
        assert_eq!(keys.0.len(), 2, "{keys:?}");
        let fitting = |id, algorithm| keys.fitting(id, algorithm).count();
        assert_eq!(fitting(None, Algorithm::RS512), 2);
        assert_eq!(fitting(None, Algorithm::RS256), 1);
        assert_eq!(fitting(Some("plain"), Algorithm::RS512), 1);
        assert_eq!(fitting(None, Algorithm::HS256), 0);
        assert!(keys.has_id("plain") && !keys.has_id("secret"));
    }

    #[test]
    fn other_documents_are_refused() {
        for document in ["", "{}", "[]", "{\"keys\": 1}"] {
            assert!(Keys::parse(document.as_bytes()).unwrap_err().starts_with("it is not"), "{document}");
        }
        assert!(Keys::parse(b"\xef\xbb\xbf{\"keys\": []}").unwrap_err().starts_with("it has no"));
        let deep = format!("{{\"keys\": {}", "[".repeat(100_000));
        assert!(Keys::parse(deep.as_bytes()).is_err());
    }
}
