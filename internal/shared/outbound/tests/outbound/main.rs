//! The tests of outgoing connections.

mod chain;
#[path = "../../../../../tests/fuzz-checks/src/keystores.rs"]
mod checks;
#[path = "../../../../../tests/fuzz-checks/src/corpus.rs"]
mod corpus;
mod http;
mod keystore;
mod tls;
mod verify;
