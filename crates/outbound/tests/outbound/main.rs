//! The tests of outgoing connections.

mod http;
mod keystore;
mod tls;
mod verify;
