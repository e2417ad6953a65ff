//! An identity provider for tests: a key pair, its document, and signed tokens.

use std::sync::OnceLock;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, AlgorithmFamily, EncodingKey, Header, encode, jwk::Jwk};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, PKCS_RSA_SHA256};
use serde_json::{Value, json};

/// An identity provider with one key.
pub struct Issuer {
    id: String,
    algorithm: Algorithm,
    key: EncodingKey,
}

impl Issuer {
    /// A provider whose new key has this id.
    pub fn new(id: &str) -> Self {
        Self::with(id, Algorithm::ES256)
    }

    /// A provider that signs with this algorithm.
    pub fn with(id: &str, algorithm: Algorithm) -> Self {
        // An RSA key takes long to generate, so all issuers share one.
        static RSA_KEY: OnceLock<Vec<u8>> = OnceLock::new();
        let new = |kind| KeyPair::generate_for(kind).unwrap().serialize_der();
        let key = match algorithm.family() {
            // Without the header of PKCS #8.
            AlgorithmFamily::Rsa => {
                EncodingKey::from_rsa_der(&RSA_KEY.get_or_init(|| new(&PKCS_RSA_SHA256))[26..])
            }
            // Version 1 of PKCS #8, which has no public key.
            AlgorithmFamily::Ed => {
                EncodingKey::from_ed_der(&[&[0x30, 0x2e, 2, 1, 0], &new(&PKCS_ED25519)[5..48]].concat())
            }
            _ if algorithm == Algorithm::ES384 => EncodingKey::from_ec_der(&new(&PKCS_ECDSA_P384_SHA384)),
            _ => EncodingKey::from_ec_der(&new(&PKCS_ECDSA_P256_SHA256)),
        };
        Self { id: id.into(), algorithm, key }
    }

    /// The document with its public key.
    pub fn document(&self) -> String {
        let mut key = Jwk::from_encoding_key(&self.key, self.algorithm).unwrap();
        key.common.key_id = Some(self.id.clone());
        json!({"keys": [key]}).to_string()
    }

    /// A signed token.
    pub fn token(&self, claims: &Value) -> String {
        let header = Header { kid: Some(self.id.clone()), ..Header::new(self.algorithm) };
        encode(&header, claims, &self.key).unwrap()
    }

    /// A signed token that does not name its key.
    pub fn token_without_id(&self, claims: &Value) -> String {
        encode(&Header::new(self.algorithm), claims, &self.key).unwrap()
    }

    /// A token that is signed with the public document as a shared secret.
    pub fn symmetric_token(&self, claims: &Value, algorithm: &str) -> String {
        let header = Header { kid: Some(self.id.clone()), ..Header::new(algorithm.parse().unwrap()) };
        let secret = EncodingKey::from_secret(self.document().as_bytes()).unwrap();
        encode(&header, claims, &secret).unwrap()
    }

    /// A part of a token with this content.
    pub fn part(&self, content: &Value) -> String {
        URL_SAFE_NO_PAD.encode(content.to_string())
    }
}
