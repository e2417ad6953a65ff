//! Reads the files that the settings of TLS name, and finds the certificates and keys in them.
//!
//! Reading waits for the disk. Errors quote nothing from a file.

use std::{fmt, fs, io, path::Path};

use ottla_tls::{Encoding, Pem, PemError};
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::config::{Tls, security::tls::Source};

/// A bundle of all public authorities has about 250 KiB.
const FILE_BYTES_MAX: u64 = 8 << 20;
const JKS: &str = "it is a JKS store: convert it to PEM with `keytool -importkeystore` and `openssl pkcs12`";
const PKCS12: &str = "it is a PKCS #12 store: convert it to PEM with `openssl pkcs12 -in FILE -out FILE.pem`";
const OLD_ENCRYPTION: &str =
    "the key has an outdated encryption: convert it with `openssl pkcs8 -topk8 -v2 aes256`";

/// The bytes of all certificates and of the key.
#[derive(PartialEq)]
pub(super) struct Contents {
    pub(super) authorities: Option<Content>,
    pub(super) identity: Option<(Content, Content)>,
}

/// The bytes of one source.
#[derive(PartialEq)]
pub(super) struct Content {
    /// The name of the source in errors.
    pub(super) name: String,
    pub(super) bytes: Vec<u8>,
}

impl Contents {
    pub(super) fn read(settings: &Tls) -> Result<Self, String> {
        let authorities =
            settings.authorities.as_ref().map(|it| Content::read(it, "authorities")).transpose()?;
        let identity = match &settings.identity {
            Some((chain, key)) => Some((Content::read(chain, "certificate")?, Content::read(key, "key")?)),
            None => None,
        };
        Ok(Self { authorities, identity })
    }
}

impl Content {
    fn read(source: &Source, role: &str) -> Result<Self, String> {
        let path = match source {
            Source::Memory(bytes) => {
                return Ok(Self { name: format!("the text of the {role}"), bytes: bytes.0.clone() });
            }
            Source::File(path) => &path.0,
        };
        let name = format!("the file {}", path.display());
        if name.contains("-----BEGIN") {
            return Err(format!("the path of the {role} is PEM text: use the setting for text instead"));
        }
        let bytes = if path.is_dir() { read_directory(path) } else { read_file(path) };
        // A path that leads nowhere and has no dot could be a key in Base64.
        let name =
            if bytes.is_err() && !name.contains('.') { format!("the file of the {role}") } else { name };
        Ok(Self { bytes: bytes.map_err(|error| format!("cannot read {name}: {error}"))?, name })
    }

    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let Some(pem) = self.pem()? else { return Ok(vec![self.bytes.clone().into()]) };
        pem.certificates().map_err(|fault| self.error(fault))
    }

    /// The first private key.
    pub(super) fn private_key(&self, password: Option<&str>) -> Result<PrivateKeyDer<'static>, String> {
        let mut der = match self.pem()?.map(|pem| pem.key_der()) {
            Some(Err(PemError::EncryptedKey)) => return Err(self.error(OLD_ENCRYPTION)),
            Some(der) => der.map_err(|fault| self.error(fault))?,
            None => self.bytes.clone(),
        };
        if let Ok(encrypted) = EncryptedPrivateKeyInfoRef::try_from(&der[..]) {
            der = decrypt(&encrypted, password).map_err(|fault| self.error(fault))?;
        }
        let fault = if password.is_some() { OLD_ENCRYPTION } else { "the private key is invalid" };
        der.try_into().map_err(|_| self.error(fault))
    }

    /// The message for a fault of this source.
    pub(super) fn error(&self, fault: impl fmt::Display) -> String {
        format!("{}: {fault}", self.name)
    }

    /// `None` if the bytes are DER.
    fn pem(&self) -> Result<Option<Pem>, String> {
        match (Pem::from_bytes(&self.bytes), Encoding::of(&self.bytes)) {
            (_, Encoding::Der) => Ok(None),
            // The files of a directory can begin with a store.
            (Ok(pem), _) if !pem.is_empty() => Ok(Some(pem)),
            (pem, Encoding::Pem) => pem.map(Some).map_err(|fault| self.error(fault)),
            (_, Encoding::Jks) => Err(self.error(JKS)),
            (_, Encoding::Pkcs12) => Err(self.error(PKCS12)),
        }
    }
}

fn decrypt(key: &EncryptedPrivateKeyInfoRef<'_>, password: Option<&str>) -> Result<Vec<u8>, &'static str> {
    key.encryption_algorithm.pbes2().ok_or(OLD_ENCRYPTION)?;
    let decrypted = key.decrypt(password.ok_or("the key is encrypted: set ssl.key.password")?);
    Ok(decrypted.map_err(|_| "ssl.key.password does not decrypt the key")?.as_bytes().to_vec())
}

/// Joins the readable files of a directory.
fn read_directory(path: &Path) -> io::Result<Vec<u8>> {
    Ok(fs::read_dir(path)?.flatten().filter_map(|entry| read_file(&entry.path()).ok()).flatten().collect())
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = path.metadata()?;
    // A pipe would wait for a writer.
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it must be a regular file of at most {FILE_BYTES_MAX} bytes")));
    }
    fs::read(path)
}
