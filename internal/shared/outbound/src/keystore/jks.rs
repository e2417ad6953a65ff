//! Reads Java's old format for keystores, JKS.
//!
//! A file has a header, its entries, and a SHA-1 hash of the password and all earlier bytes. Only keys are encrypted.
//! The crate `jks` is not used: it allocates by the lengths in the file, and cannot open a truststore without its password.

use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use rustls::pki_types::CertificateDer;
use sha1::{Digest, Sha1};
use x509_cert::der::Decode;

use super::{Entries, KeystoreError, Password, Result};

const HASH_BYTES: usize = 20;
/// The format puts these words between the password and the content.
const HASH_WORDS: &[u8] = b"Mighty Aphrodite";
const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;

/// Reads the entries. As in Java, the hash is checked only if there is a password.
pub(super) fn read(bytes: &[u8], password: Password<'_>) -> Result<Entries> {
    let mut reader = Reader(bytes);
    let entries = reader.entries().ok_or(KeystoreError::Damaged)?;
    let content = &bytes[..bytes.len() - reader.0.len()];
    let stored = reader.take(HASH_BYTES).ok_or(KeystoreError::Damaged)?;
    if password.value.is_some() && hash(&[&password.utf16(), HASH_WORDS, content]) != stored {
        return Err(password.fault());
    }
    Ok(entries)
}

/// Decrypts a key. It lies between a salt and a hash, and is masked with a chain of hashes that begins with the salt.
pub(super) fn decrypt_key(der: &[u8], password: Password<'_>) -> Result<Vec<u8>> {
    let info = EncryptedPrivateKeyInfo::from_der(der).map_err(|_| KeystoreError::Damaged)?;
    let (salt, rest) = info.encrypted_data.as_bytes().split_first_chunk().ok_or(KeystoreError::Damaged)?;
    let (masked, stored) = rest.split_last_chunk::<HASH_BYTES>().ok_or(KeystoreError::Damaged)?;
    let secret = password.utf16();
    let mut key = masked.to_vec();
    let mut mask: [u8; HASH_BYTES] = *salt;
    for block in key.chunks_mut(HASH_BYTES) {
        mask = hash(&[&secret, &mask]);
        block.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
    }
    if hash(&[&secret, &key]) == *stored { Ok(key) } else { Err(password.fault()) }
}

fn hash(parts: &[&[u8]]) -> [u8; HASH_BYTES] {
    parts.iter().fold(Sha1::new(), |hash, part| hash.chain_update(part)).finalize().into()
}

/// The bytes that have not been read. Each method returns `None` if they end early.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn entries(&mut self) -> Option<Entries> {
        let _magic = self.number()?;
        let version = self.number()?;
        let count = self.number()?;
        let mut entries = Entries::default();
        for _ in 0..count {
            let kind = self.number()?;
            let _alias = self.text()?;
            let _time = self.take(8)?;
            let certificates = match kind {
                PRIVATE_KEY => {
                    entries.keys.push(self.bytes()?.to_vec());
                    self.number()?
                }
                TRUSTED_CERTIFICATE => 1,
                _ => return None,
            };
            for index in 0..certificates {
                entries.certificates.push((self.certificate(version)?, index == 0));
            }
        }
        Some(entries)
    }

    fn certificate(&mut self, version: u32) -> Option<CertificateDer<'static>> {
        if version > 1 {
            let _kind = self.text()?;
        }
        Some(self.bytes()?.to_vec().into())
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(length.into())
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.number()?;
        self.take(length.try_into().ok()?)
    }

    fn number(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }
}
