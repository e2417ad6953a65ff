//! Lets Ottla's commands read more kinds of files and accept more certificates than this crate does, so that the crate
//! needs no libraries for them. This is not a stable API.

use std::{fmt, sync::Arc};

use rustls::{
    client::danger::ServerCertVerifier,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::SigningKey,
};

use crate::config::Config;

/// The outcome of reading a file. `None` if the extension does not know its format.
pub type Outcome<T> = Option<Result<T, String>>;

/// Reads the files that the client cannot read, and verifies brokers in the client's place.
pub trait TlsExtension: fmt::Debug + Send + Sync {
    /// The certificates to trust.
    fn authorities(&self, bytes: &[u8]) -> Outcome<Vec<CertificateDer<'static>>>;

    /// The client's key. `password` is the value of `ssl.key.password`.
    fn private_key(&self, bytes: &[u8], password: Option<&str>) -> Outcome<PrivateKeyDer<'static>>;

    /// The certificate of that key, and its issuers.
    fn chain(&self, bytes: &[u8], key: &dyn SigningKey) -> Outcome<Vec<CertificateDer<'static>>>;

    /// The verifier of the brokers' certificates.
    fn verifier(
        &self,
        trusted: Vec<CertificateDer<'static>>,
        verify_name: bool,
    ) -> Arc<dyn ServerCertVerifier>;
}

/// Adds an extension to a configuration. It has an effect only if the configuration has TLS.
pub fn extend(mut config: Config, extension: Arc<dyn TlsExtension>) -> Config {
    config.client.security.tls_extension = Some(extension);
    config
}
