//! Reads certificates and keys as people save them: with a byte-order mark, in UTF-16, and with any line ends or none.
//!
//! Invariant: no error repeats any of the text, because it can contain a private key.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use ottla_text::{Fallback, decode};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use thiserror::Error;

const FILE_MIB_MAX: u64 = 16;
/// The start of a key that is encrypted as in RFC 1423.
const ENCRYPTED: &str = "Proc-Type:4,ENCRYPTED";

/// PEM text.
#[derive(PartialEq)]
pub struct Pem(String);

/// The reason why PEM text cannot be used. The caller names the file or the setting.
#[derive(Debug, Error)]
pub enum PemError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("it is larger than {FILE_MIB_MAX} MiB")]
    TooLarge,
    #[error("it is not PEM text")]
    NotText,
    #[error("the PEM text is damaged or incomplete")]
    Damaged,
    #[error("it has no certificate in PEM")]
    NoCertificate,
    #[error("there is no private key in PEM")]
    NoKey,
    #[error("the private key has a password: remove it with `openssl pkey -in OLD -out NEW`")]
    EncryptedKey,
}

impl Pem {
    pub fn read(path: &Path) -> Result<Self, PemError> {
        Self::from_bytes(read_file(path)?)
    }

    pub(crate) fn from_bytes(bytes: Vec<u8>) -> Result<Self, PemError> {
        Ok(Self::new(&decode(bytes, Fallback::Latin1).map_err(|_| PemError::NotText)?))
    }

    /// Puts each BEGIN and END marker on a line of its own. Values in a properties file have no line ends or spell them out, and `cat`
    /// joins two markers if a file lacks the last line end.
    pub fn new(text: &str) -> Self {
        let mut lines = String::with_capacity(text.len());
        for part in text.split("-----") {
            if part.starts_with("BEGIN ") || part.starts_with("END ") {
                lines.extend(["-----", part, "-----"]);
            } else {
                // Only ASCII has a meaning here, and other characters would double the size of a binary file.
                let chars = part.split("\\n").flat_map(str::chars).filter(|it| !it.is_whitespace());
                lines.extend(chars.map(|it| if it.is_ascii() { it } else { '?' }));
            }
            lines.push('\n');
        }
        Self(lines)
    }

    /// All certificates, and at least one. A damaged section is an error.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, PemError> {
        // The headers of an encrypted key are not Base64.
        let readable =
            String::from_iter(self.0.split_inclusive('\n').filter(|it| !it.starts_with(ENCRYPTED)));
        match CertificateDer::pem_slice_iter(readable.as_bytes()).collect::<Result<Vec<_>, _>>() {
            Ok(found) if found.is_empty() => Err(PemError::NoCertificate),
            found => found.map_err(|_| PemError::Damaged),
        }
    }

    /// The same, but it skips damaged sections if a certificate remains.
    pub fn intact_certificates(&self) -> Result<Vec<CertificateDer<'static>>, PemError> {
        let found = Vec::from_iter(CertificateDer::pem_slice_iter(self.0.as_bytes()).flatten());
        if found.is_empty() { self.certificates() } else { Ok(found) }
    }

    /// The first private key.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, PemError> {
        PrivateKeyDer::from_pem_slice(self.0.as_bytes())
            .map_err(|_| if self.0.contains("ENCRYPTED") { PemError::EncryptedKey } else { PemError::NoKey })
    }

    /// Whether it has a private key, which may be encrypted or damaged.
    pub fn has_private_key(&self) -> bool {
        self.0.contains("PRIVATE KEY-----")
    }

    /// The number of its private keys, which may be encrypted or damaged.
    pub(crate) fn key_count(&self) -> usize {
        self.0.lines().filter(|it| it.starts_with("-----BEGIN ") && it.ends_with("PRIVATE KEY-----")).count()
    }

    /// The content of the first section with an encrypted key.
    pub(crate) fn encrypted_key(&self) -> Option<&str> {
        let mut pairs = self.0.lines().zip(self.0.lines().skip(1));
        let found = pairs.find(|(marker, content)| {
            *marker == "-----BEGIN ENCRYPTED PRIVATE KEY-----" || content.starts_with(ENCRYPTED)
        });
        found.map(|(_, content)| content)
    }
}

/// Writes certificates as PEM text, with a line end after the last line.
pub fn to_pem(certificates: &[CertificateDer<'_>]) -> String {
    let mut text = String::new();
    for certificate in certificates {
        text += "-----BEGIN CERTIFICATE-----\n";
        // These make lines of 64 characters.
        text.extend(certificate.chunks(48).map(|bytes| STANDARD.encode(bytes) + "\n"));
        text += "-----END CERTIFICATE-----\n";
    }
    text
}

/// The bytes of a file with keys, certificates or their names. Its size is limited.
pub fn read_file(path: &Path) -> Result<Vec<u8>, PemError> {
    let mut bytes = Vec::new();
    File::open(path)?.take((FILE_MIB_MAX << 20) + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_MIB_MAX << 20 { Err(PemError::TooLarge) } else { Ok(bytes) }
}
