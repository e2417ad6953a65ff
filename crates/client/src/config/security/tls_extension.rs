//! Lets Ottla's commands read keystores, so that this crate needs no libraries for them, and trust the broker of their
//! container. This is not a stable API.

use std::{fmt, sync::Arc};

use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::SigningKey,
};

use crate::config::Config;

/// Reads the files that the client cannot read. The client adds the name of the file to an error.
pub trait TlsExtension: fmt::Debug + Send + Sync {
    /// The certificates to trust.
    fn authorities(&self, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String>;

    /// The client's key. `password` is the value of `ssl.key.password`.
    fn private_key(&self, bytes: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, String>;

    /// The certificate of that key, and its issuers.
    fn chain(&self, bytes: &[u8], key: &dyn SigningKey) -> Result<Vec<CertificateDer<'static>>, String>;

    /// More certificates to trust: that of the container's own broker, which is valid for every name, and then its authorities.
    fn own_broker(&self) -> &[CertificateDer<'static>];
}

/// Adds an extension to a configuration. It has an effect only if the configuration has TLS.
pub fn extend(mut config: Config, extension: Arc<dyn TlsExtension>) -> Config {
    config.client.security.tls_extension = Some(extension);
    config
}
