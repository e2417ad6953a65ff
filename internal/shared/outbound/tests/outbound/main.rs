//! The tests of outgoing connections.

mod chain;
mod http;
mod keystore;
mod tls;
mod verify;
