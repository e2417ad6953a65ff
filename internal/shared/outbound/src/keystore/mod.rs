//! Reads a file with keys and certificates in PEM, DER, JKS or PKCS #12. The content decides the format, not the name.
//!
//! Invariant: no error repeats a password or any of the content.

mod decrypt;
mod jks;
mod pkcs12;

use std::{cmp::Reverse, path::Path};

use ottla_tls::{Encoding, Pem, PemError, certificate::Certificate, read_file};
use rustls::{
    crypto::aws_lc_rs::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime},
    sign::{CertifiedKey, SigningKey},
};
use thiserror::Error;

use crate::chain::{Rank, Standing, best_chain, best_of_key};

const KEYSTORE_PASSWORD: &str = "ssl.keystore.password";
const TRUSTSTORE_PASSWORD: &str = "ssl.truststore.password";
const KEY_PASSWORD: &str = "ssl.key.password";
/// The most keys of a store that are compared. Each costs a decryption.
const KEYS_MAX: usize = 8;

/// The content of a file with keys and certificates. It is decrypted only when it is used.
#[derive(PartialEq)]
pub struct Keystore(Format);

#[derive(PartialEq)]
enum Format {
    Pem(Pem),
    /// One certificate or one key.
    Der(Vec<u8>),
    Jks(Vec<u8>),
    Pkcs12(Vec<u8>),
}

/// The values of `ssl.keystore.password` and `ssl.key.password`.
#[derive(Clone, Copy, Default)]
pub struct Passwords<'a> {
    pub store: Option<&'a str>,
    /// As in Kafka, the default is the password of the store.
    pub key: Option<&'a str>,
}

/// The reason why a keystore cannot be used. The caller names the file or the setting.
#[derive(Debug, Error)]
pub enum KeystoreError {
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error(
        "it is not in PEM, DER, JKS or PKCS #12; convert another store of Java with `keytool -importkeystore \
         -srckeystore OLD -srcstoretype TYPE -destkeystore NEW.p12 -deststoretype PKCS12`"
    )]
    UnknownFormat,
    #[error("the keystore is damaged or incomplete")]
    Damaged,
    #[error("it is encrypted: set {0}")]
    NoPassword(&'static str),
    #[error("{0} is wrong, or the file is damaged")]
    WrongPassword(&'static str),
    #[error(
        "it has an encoding or an encryption that Ottla cannot read: convert a store with `openssl pkcs12 -legacy \
         -in OLD -nodes -out NEW.pem`, or a key with `openssl pkcs8 -topk8 -v2 aes256 -provider legacy \
         -provider default -in OLD -out NEW`"
    )]
    Unsupported,
    #[error(
        "its encryption demands too much time or memory: export it again with the defaults of keytool or openssl"
    )]
    TooCostly,
    #[error("the keystore has no private key")]
    NoKey,
    #[error("the keystore has no certificate")]
    NoCertificate,
    #[error(
        "the private key is not for RSA (2048 bits or more), ECDSA or Ed25519: create one with `keytool -genkeypair \
         -keyalg RSA` or `openssl genrsa`"
    )]
    UnusableKey,
    #[error("the private key does not belong to any of the certificates")]
    NoMatch,
}

type Result<T, E = KeystoreError> = std::result::Result<T, E>;

/// A password, with the setting that gives it.
#[derive(Clone, Copy)]
struct Password<'a> {
    setting: &'static str,
    value: Option<&'a str>,
}

/// The entries of a store in JKS or PKCS #12.
#[derive(Default)]
struct Entries {
    /// The private keys, in PKCS #8. They are usually encrypted.
    keys: Vec<Vec<u8>>,
    /// Each certificate, and whether Java trusts it. Java does not trust the issuers in the chain of a key.
    certificates: Vec<(CertificateDer<'static>, bool)>,
}

impl Keystore {
    pub fn read(path: &Path) -> Result<Self> {
        Self::from_bytes(read_file(path)?)
    }

    pub fn from_bytes(bytes: Vec<u8>) -> Result<Self> {
        Ok(Self(match Encoding::of(&bytes) {
            Encoding::Jks => Format::Jks(bytes),
            Encoding::Pkcs12 => Format::Pkcs12(bytes),
            Encoding::Der => Format::Der(bytes),
            // JCEKS.
            Encoding::Pem if bytes.starts_with(&[0xce; 4]) => return Err(KeystoreError::UnknownFormat),
            Encoding::Pem => Format::Pem(Pem::from_bytes(&bytes).map_err(|_| KeystoreError::UnknownFormat)?),
        }))
    }

    pub fn from_text(text: &str) -> Self {
        Self(Format::Pem(Pem::new(text)))
    }

    /// Its text, if it is in PEM.
    pub fn as_pem(&self) -> Option<&Pem> {
        if let Format::Pem(pem) = &self.0 { Some(pem) } else { None }
    }

    /// Whether it is in JKS or PKCS #12.
    fn is_store(&self) -> bool {
        matches!(self.0, Format::Jks(_) | Format::Pkcs12(_))
    }

    /// The certificates to trust, and at least one. `password` is the value of `ssl.truststore.password`.
    pub fn trusted(&self, password: Option<&str>) -> Result<Vec<CertificateDer<'static>>> {
        self.certificates(Password { setting: TRUSTSTORE_PASSWORD, value: password }, true)
    }

    /// The same, but it skips damaged sections of PEM.
    pub(crate) fn intact_trusted(&self, password: Option<&str>) -> Result<Vec<CertificateDer<'static>>> {
        match &self.0 {
            Format::Pem(pem) => Ok(pem.intact_certificates()?),
            _ => self.trusted(password),
        }
    }

    /// The private key, decrypted. This is the first one in PEM, and the one with the best certificate in a store.
    pub fn private_key(&self, passwords: Passwords<'_>) -> Result<PrivateKeyDer<'static>> {
        let store = Password { setting: KEYSTORE_PASSWORD, value: passwords.store };
        let own = Password { setting: KEY_PASSWORD, value: passwords.key.or(passwords.store) };
        let key = match &self.0 {
            Format::Pem(pem) => match pem.old_encrypted_key() {
                Some(text) => decrypt::pem_key(&text, own)?,
                None => decrypt::pkcs8_key(&pem.key_der()?, own)?,
            },
            Format::Der(der) if Certificate::parse(der).is_some() => return Err(PemError::NoKey.into()),
            Format::Der(der) => decrypt::pkcs8_key(der, own)?,
            Format::Jks(bytes) => {
                let own = if own.value.is_some() { own } else { store };
                jks::read(bytes, store)?.best_key(|key| jks::decrypt_key(key, own))?
            }
            Format::Pkcs12(bytes) => {
                // keytool ignores -keypass for this format, and librdkafka reads only the store's password.
                pkcs12::read(bytes, store)?.best_key(|key| {
                    decrypt::pkcs8_key(key, store).or_else(|_| decrypt::pkcs8_key(key, own))
                })?
            }
        };
        key.try_into().map_err(|_| KeystoreError::UnusableKey)
    }

    /// The best certificate of a key, followed by its issuers. `password` is the value of `ssl.keystore.password`.
    pub fn chain(
        &self,
        key: &dyn SigningKey,
        password: Option<&str>,
    ) -> Result<Vec<CertificateDer<'static>>> {
        let all = self.certificates(Password { setting: KEYSTORE_PASSWORD, value: password }, false)?;
        let public_key = key.public_key().ok_or(KeystoreError::UnusableKey)?;
        let ders = || all.iter().map(|it| &**it);
        let now = UnixTime::now();
        let own = best_of_key(&public_key, ders(), now).ok_or(KeystoreError::NoMatch)?;
        // A file that begins with the right certificate is a chain that somebody has put in order.
        let is_in_order = !self.is_store() && *own.der == *all[0];
        let chain = best_chain(own, ders(), now);
        if !is_in_order {
            return Ok(chain.iter().map(|it| it.der.to_vec().into()).collect());
        }
        let is_replaced = |old: Certificate<'_>| {
            Rank::of(&old, now).standing == Standing::Expired
                && chain.iter().any(|it| it.subject() == old.subject())
                && chain.iter().all(|it| it.der != old.der)
        };
        Ok(all.iter().filter(|it| !Certificate::parse(it).is_some_and(is_replaced)).cloned().collect())
    }

    /// A warning if it has several keys. `chain` is the one in use, and `password` the value of `ssl.keystore.password`.
    pub fn warning(&self, chain: &[CertificateDer<'_>], password: Option<&str>) -> Option<String> {
        let password = Password { setting: KEYSTORE_PASSWORD, value: password };
        let count = match &self.0 {
            Format::Pem(pem) => pem.key_count(),
            Format::Der(_) => return None,
            Format::Jks(bytes) => jks::read(bytes, password).ok()?.keys.len(),
            Format::Pkcs12(bytes) => pkcs12::read(bytes, password).ok()?.keys.len(),
        };
        let subject = Certificate::parse(chain.first().filter(|_| count > 1)?)?.shown_subject();
        let remedy = if self.is_store() {
            "delete the others with `keytool -delete -keystore FILE -alias ALIAS`. `keytool -list -v -keystore FILE` \
             shows the aliases"
        } else {
            "remove the others from the file"
        };
        Some(format!(
            "the keystore has {count} private keys, and Ottla uses only the key of \"{subject}\". Keep the key that \
             you need, and {remedy}"
        ))
    }

    /// Joins a key and its chain from this keystore. Unlike rustls, it accepts a certificate of version 1.
    pub fn certify(&self, key: &PrivateKeyDer<'_>, password: Option<&str>) -> Result<CertifiedKey> {
        let key = any_supported_type(key).map_err(|_| KeystoreError::UnusableKey)?;
        Ok(CertifiedKey::new(self.chain(&*key, password)?, key))
    }

    /// At least one certificate.
    fn certificates(
        &self,
        password: Password<'_>,
        only_trusted: bool,
    ) -> Result<Vec<CertificateDer<'static>>> {
        let entries = match &self.0 {
            Format::Pem(pem) => return Ok(pem.certificates()?),
            Format::Der(der) => return Ok(vec![der.clone().into()]),
            Format::Jks(bytes) => jks::read(bytes, password)?,
            Format::Pkcs12(bytes) => pkcs12::read(bytes, password)?,
        };
        let wanted = entries.certificates.into_iter().filter(|(_, is_trusted)| *is_trusted || !only_trusted);
        Some(Vec::from_iter(wanted.map(|(it, _)| it)))
            .filter(|it| !it.is_empty())
            .ok_or(KeystoreError::NoCertificate)
    }
}

impl Entries {
    /// Decrypts the key with the best certificate. The first one wins a tie. Keys with another password are skipped.
    fn best_key(&self, decrypt: impl Fn(&[u8]) -> Result<Vec<u8>>) -> Result<Vec<u8>> {
        if let [only] = &self.keys[..] {
            return decrypt(only);
        }
        let now = UnixTime::now();
        // A later expiry does not make a key better. Otherwise a renewal could change the identity.
        let rank = |key: &[u8]| {
            let key = any_supported_type(&key.try_into().ok()?).ok()?;
            let own = best_of_key(&key.public_key()?, self.certificates.iter().map(|(it, _)| &**it), now)?;
            let Rank { standing, has_issuer, .. } = Rank::of(&own, now);
            Some((standing, has_issuer))
        };
        let keys = self.keys.iter().take(KEYS_MAX).map(|it| decrypt(it));
        keys.min_by_key(|key| Reverse(key.as_deref().ok().map(rank))).unwrap_or(Err(KeystoreError::NoKey))
    }
}

impl Password<'_> {
    /// A file without a password is encrypted with the empty one.
    fn text(&self) -> &str {
        self.value.unwrap_or_default()
    }

    /// The password as Java keeps it in memory.
    fn utf16(&self) -> Vec<u8> {
        self.text().encode_utf16().flat_map(u16::to_be_bytes).collect()
    }

    /// The error if it does not open a file.
    fn fault(&self) -> KeystoreError {
        match self.value {
            Some(_) => KeystoreError::WrongPassword(self.setting),
            None => KeystoreError::NoPassword(self.setting),
        }
    }
}
