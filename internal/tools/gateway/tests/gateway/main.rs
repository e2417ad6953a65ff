//! Old requests through a gateway. Like Kafka 4, the cluster of `ottla-testing` refuses the removed versions.

#![allow(clippy::disallowed_methods, reason = "the tests wait for other threads")]

mod brokers;
mod limits;
mod records;
mod requests;
mod running;
mod security;
mod versions;
