//! [`Tls`]: whom the client trusts, and its own certificate.

use std::path::PathBuf;

use super::Hidden;

/// The settings of TLS, for [`KafkaBuilder::tls`](crate::KafkaBuilder::tls). TLS needs the feature `tls`.
///
/// Certificates and keys are in PEM or DER. The client reads their files again for each new connection, so
/// they can change without a restart. While changed files are unusable, it keeps their last valid content.
#[derive(Clone, Debug, Default)]
#[must_use = "it does nothing until a builder gets it"]
pub struct Tls {
    pub(crate) authorities: Option<Source>,
    /// The client's certificate chain and its key.
    pub(crate) identity: Option<(Source, Source)>,
    pub(crate) key_password: Option<Hidden<String>>,
    pub(crate) server_name: Option<String>,
    pub(crate) verify_server_name: Option<bool>,
    pub(crate) allow_tls12: Option<bool>,
}

/// Where certificates or a key come from.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Source {
    /// The path is hidden because people give the key itself by mistake.
    File(Hidden<PathBuf>),
    Memory(Hidden<Vec<u8>>),
}

impl Source {
    pub(super) fn file(path: impl Into<PathBuf>) -> Self {
        Self::File(Hidden(path.into()))
    }

    pub(super) fn memory(content: impl AsRef<[u8]>) -> Self {
        Self::Memory(Hidden(content.as_ref().to_vec()))
    }
}

impl Tls {
    /// TLS 1.2 or 1.3 that trusts the certificate authorities of the system, without a client certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts only the authorities in this file, or in the files of this directory (`ssl.ca.location`).
    pub fn authorities_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.authorities = Some(Source::file(path));
        self
    }

    /// Trusts only these authorities (`ssl.ca.pem`).
    pub fn authorities_pem(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.authorities = Some(Source::memory(pem));
        self
    }

    /// The files with the client's certificate chain and private key (`ssl.certificate.location`,
    /// `ssl.key.location`). They can be the same file.
    pub fn certificate_files(mut self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.identity = Some((Source::file(chain), Source::file(key)));
        self
    }

    /// The client's certificate chain and private key (`ssl.certificate.pem`, `ssl.key.pem`).
    pub fn certificate_pem(mut self, chain: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        self.identity = Some((Source::memory(chain), Source::memory(key)));
        self
    }

    /// The password of a private key in encrypted PKCS #8 (`ssl.key.password`).
    pub fn key_password(mut self, password: impl Into<String>) -> Self {
        self.key_password = Some(Hidden(password.into()));
        self
    }

    /// The name that the client asks for (SNI) and expects in the certificates of all brokers. Default: the
    /// host of each broker.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Whether a broker's certificate must contain its name (`ssl.endpoint.identification.algorithm`). Without
    /// this check, everyone with a certificate of a trusted authority can pose as a broker. Default: yes.
    pub fn verify_server_name(mut self, verify: bool) -> Self {
        self.verify_server_name = Some(verify);
        self
    }

    /// Whether brokers may choose TLS 1.2 instead of 1.3 (`ssl.enabled.protocols`). Default: yes.
    pub fn allow_tls12(mut self, allow: bool) -> Self {
        self.allow_tls12 = Some(allow);
        self
    }

    /// Takes the settings that were not given from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            authorities: self.authorities.or(other.authorities),
            identity: self.identity.or(other.identity),
            key_password: self.key_password.or(other.key_password),
            server_name: self.server_name.or(other.server_name),
            verify_server_name: self.verify_server_name.or(other.verify_server_name),
            allow_tls12: self.allow_tls12.or(other.allow_tls12),
        }
    }
}
