//! The shared parts of the connections that the broker and the commands open to other servers.
//!
//! | module | contents |
//! |---|---|
//! | `pem` | reads certificates and keys, also those of the broker's listeners |
//! | `tls` | the trusted authorities, and the TLS configuration of a client |
//! | `http` | HTTP requests for small documents |
//!
//! Kafka connections are not here. `ottla-client` is published, so it cannot depend on this crate.

mod http;
mod pem;
mod tls;

pub use http::{HttpClient, HttpError, Response};
pub use hyper::Uri;
pub use pem::{Pem, PemError};
pub use rustls::RootCertStore;
pub use tls::{TrustError, tls_builder, tls_config, trusted};
