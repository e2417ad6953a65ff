//! The tests of outgoing connections.

mod http;
mod tls;
