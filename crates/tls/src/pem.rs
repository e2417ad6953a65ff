//! Reads certificates and keys as people save them: with a byte-order mark, in UTF-16, and with any line ends or none,
//! with `\n` spelled out, indented, and between other text.
//!
//! Invariant: no error repeats any of the text, because it can contain a private key.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use base64::{
    Engine, alphabet,
    engine::general_purpose::{GeneralPurpose, PAD_INDIFFERENT},
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use thiserror::Error;
use x509_cert::der::{Decode, asn1::AnyRef};

use crate::certificate::Certificate;

const FILE_MIB_MAX: u64 = 16;
const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, PAD_INDIFFERENT.with_decode_allow_trailing_bits(true));

/// The encoding of a file with keys or certificates.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Encoding {
    /// PEM, or anything unknown.
    Pem,
    /// One certificate or one key.
    Der,
    Jks,
    Pkcs12,
}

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
    #[error("there is no private key in PEM, because the text ends in the middle of a section")]
    CutKey,
    #[error("the private key has a password: remove it with `openssl pkey -in OLD -out NEW`")]
    EncryptedKey,
}

impl Encoding {
    /// Decides by the content of the file.
    pub fn of(bytes: &[u8]) -> Self {
        match *bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] => Self::Jks,
            // A sequence that begins with version 3.
            [0x30, length @ 0x80..=0x84, ref rest @ ..]
                if rest.get(usize::from(length - 0x80)..).is_some_and(|it| it.starts_with(&[2, 1, 3])) =>
            {
                Self::Pkcs12
            }
            [0x30, ..] if AnyRef::from_der(bytes).is_ok() => Self::Der,
            _ => Self::Pem,
        }
    }
}

impl Pem {
    pub fn read(path: &Path) -> Result<Self, PemError> {
        Self::from_bytes(&read_file(path)?)
    }

    /// Fails for a binary file without any section.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, PemError> {
        let pem = Self::new(bytes);
        if bytes.contains(&0) && pem.is_empty() { Err(PemError::NotText) } else { Ok(pem) }
    }

    /// PEM is ASCII, so this drops all other bytes. That also removes a byte-order mark and decodes UTF-16.
    pub fn new(text: impl AsRef<[u8]>) -> Self {
        Self(text.as_ref().iter().filter(|it| (1..128).contains(*it)).map(|it| char::from(*it)).collect())
    }

    /// Whether it has no section.
    pub fn is_empty(&self) -> bool {
        !self.0.contains(BEGIN)
    }

    /// All certificates, and at least one. A damaged certificate is an error, and so is a file that was cut off.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, PemError> {
        match self.each_certificate().collect::<Result<Vec<_>, _>>()? {
            _ if self.is_cut() => Err(PemError::Damaged),
            found if found.is_empty() => Err(PemError::NoCertificate),
            found => Ok(found),
        }
    }

    /// The same, but it skips damaged sections if a certificate remains.
    pub fn intact_certificates(&self) -> Result<Vec<CertificateDer<'static>>, PemError> {
        let found = Vec::from_iter(self.each_certificate().flatten());
        if found.is_empty() { self.certificates() } else { Ok(found) }
    }

    /// The first private key, which must not be encrypted.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, PemError> {
        let fault = if self.0.contains("ENCRYPTED") { PemError::EncryptedKey } else { PemError::Damaged };
        self.key_der()?.try_into().map_err(|_| fault)
    }

    /// The first private key in DER, which may be encrypted PKCS #8. An [old encryption](Self::old_encrypted_key) gives
    /// [`PemError::EncryptedKey`].
    pub fn key_der(&self) -> Result<Vec<u8>, PemError> {
        match self.keys().next() {
            None => Err(PemError::NoKey),
            Some(None) if self.is_cut() => Err(PemError::CutKey),
            Some(_) if self.old_encrypted_key().is_some() => Err(PemError::EncryptedKey),
            Some(content) => decode(content),
        }
    }

    /// The text after `DEK-Info:` without white space, if the first private key is encrypted as in RFC 1423.
    pub fn old_encrypted_key(&self) -> Option<String> {
        Some(self.keys().next()??.split_once("DEK-Info:")?.1.into())
    }

    /// Whether it has a private key, which may be encrypted or damaged.
    pub fn has_private_key(&self) -> bool {
        self.0.contains("PRIVATE KEY-----")
    }

    /// The number of its private keys, which may be encrypted or damaged.
    pub fn key_count(&self) -> usize {
        self.keys().count()
    }

    fn is_cut(&self) -> bool {
        self.0.rsplit_once(BEGIN).is_some_and(|(_, last)| !last.contains(END))
    }

    fn keys(&self) -> impl Iterator<Item = Option<String>> {
        self.sections("PRIVATE KEY").map(|(_, content)| content)
    }

    fn each_certificate(&self) -> impl Iterator<Item = Result<CertificateDer<'static>, PemError>> {
        self.sections("CERTIFICATE").filter_map(|(label, content)| match decode(content) {
            // OpenSSL's TRUSTED CERTIFICATE can end with limits on the trust, which nothing here would apply.
            Ok(der) if label != "CERTIFICATE" && Certificate::parse(&der).is_none() => None,
            decoded => Some(decoded.map(Into::into)),
        })
    }

    /// The sections whose label ends with `kind`: the label, and the content without white space if the section has an end.
    fn sections(&self, kind: &'static str) -> impl Iterator<Item = (&str, Option<String>)> {
        let compact = |(content, _): (&str, &str)| {
            let mut content = content.replace("\\n", "").replace("\\r", "");
            content.retain(|it| it.is_ascii_graphic() && it != '\\');
            content
        };
        let all = self.0.split(BEGIN).skip(1).filter_map(|section| section.split_once("-----"));
        all.filter(move |(label, _)| label.ends_with(kind))
            .map(move |(label, rest)| (label, rest.split_once(END).map(compact)))
    }
}

/// Writes certificates as PEM text, with a line end after the last line.
pub fn to_pem(certificates: &[CertificateDer<'_>]) -> String {
    let mut text = String::new();
    for certificate in certificates {
        text += "-----BEGIN CERTIFICATE-----\n";
        // These make lines of 64 characters.
        text.extend(certificate.chunks(48).map(|bytes| BASE64.encode(bytes) + "\n"));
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

fn decode(content: Option<String>) -> Result<Vec<u8>, PemError> {
    content.and_then(|it| BASE64.decode(it).ok()).ok_or(PemError::Damaged)
}
