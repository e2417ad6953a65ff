//! The authorities that an outgoing connection trusts, and its TLS configuration.

use std::{
    env,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_tls::{PemError, ServerVerifier};
use rustls::{ClientConfig, ConfigBuilder, WantsVerifier, crypto::aws_lc_rs, pki_types::CertificateDer};
use thiserror::Error;

use crate::keystore::{Keystore, KeystoreError};

/// The reason why no authority is trusted.
#[derive(Debug, Error)]
pub enum TrustError {
    #[error("cannot use the CA file {}: {}", .0.display(), .1)]
    File(PathBuf, KeystoreError),
    #[error(
        "the system has no certificates of certificate authorities: install the package ca-certificates, or name a \
         file with certificates in the variable SSL_CERT_FILE"
    )]
    System,
}

/// The authorities in a file, or else in `SSL_CERT_FILE`, or else those of the system.
/// Skips unusable certificates, but needs at least one.
pub fn trusted(file: Option<&Path>) -> Result<Vec<CertificateDer<'static>>, TrustError> {
    trusted_certificates(file, None)
}

/// The same for a file that may be a truststore with a password.
pub fn trusted_certificates(
    file: Option<&Path>,
    password: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, TrustError> {
    // The library skips this file silently if it cannot use it. Only the library reads a directory.
    let variable =
        env::var_os("SSL_CERT_FILE").filter(|it| !it.is_empty() && env::var_os("SSL_CERT_DIR").is_none());
    let file = file.or(variable.as_deref().map(Path::new));
    let fault = |error| file.map_or(TrustError::System, |file| TrustError::File(file.into(), error));
    let mut all = match file {
        Some(file) => Keystore::read(file).and_then(|it| it.intact_trusted(password)).map_err(fault)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    all.retain(|it| webpki::anchor_from_trusted_cert(it).is_ok());
    if all.is_empty() { Err(fault(PemError::NoCertificate.into())) } else { Ok(all) }
}

/// The configuration of a web client that trusts these authorities, and has no certificate.
pub fn tls_config(trusted: Vec<CertificateDer<'static>>) -> ClientConfig {
    let verifier = Arc::new(ServerVerifier::for_web(trusted));
    tls_builder().dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth()
}

/// The start of any other configuration.
pub fn tls_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions")
}
