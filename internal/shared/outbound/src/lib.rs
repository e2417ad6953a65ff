//! The shared parts of the connections that the broker and the commands open to other servers.
//!
//! | module | contents |
//! |---|---|
//! | `keystore` | reads certificates and keys, also those of the broker's listeners |
//! | `expiry` | the warning before a certificate expires |
//! | `chain` | picks the certificates to present, if a file has old and new ones |
//! | `presented` | reads the certificates of a server for a report |
//! | `tls` | the trusted authorities, and the TLS configuration of a client |
//! | `http` | HTTP requests with small responses |
//! | `proxy` | the variables for proxies |
//!
//! Kafka connections are not here. `ottla-client` is published, so it cannot depend on this crate. Both take the
//! reader of PEM and the verifiers from `ottla-tls`.

mod chain;
mod expiry;
mod http;
mod keystore;
mod presented;
mod proxy;
mod tls;

pub use ::http::{Uri, header};
pub use expiry::{Expiry, RENEWAL_DAYS, RENEWED_NAME};
pub use http::{HttpClient, HttpError, Response, UrlError, check_url, client_builder};
pub use keystore::{Keystore, KeystoreError, Passwords};
pub use ottla_tls::{CertificateFault, ClientVerifier, Pem, PemError, ServerVerifier, read_file, to_pem};
pub use presented::presented_certificates;
pub use proxy::{InvalidProxy, Proxies};
pub use rustls::pki_types::{CertificateDer, UnixTime};
pub use tls::{TrustError, tls_builder, tls_config, trusted, trusted_certificates};
