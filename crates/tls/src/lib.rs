//! Reads and verifies certificates for the client, the commands and the broker. This crate has no stable API.
//!
//! | module | contents |
//! |---|---|
//! | `pem` | reads certificates and keys in PEM, and tells PEM from the other formats |
//! | `certificate` | the fields of a certificate |
//! | `verify` | verifies the certificates of Kafka's brokers and clients, of Postgres and of web servers |
//!
//! Keystores are in `ottla-outbound`, so that the client needs no libraries for them. That crate also has the tests of this one.

pub mod certificate;
mod pem;
mod verify;

pub use pem::{Encoding, Pem, PemError, read_file, to_pem};
pub use verify::{CertificateFault, ClientVerifier, ServerVerifier};
