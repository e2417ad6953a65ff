//! The parts that the commands share: `ottla-cli`, `ottla-mirror` and `ottla-kafka-scripts` import them. No command lives here.
//!
//! Modules:
//! - `context` connects to a cluster, with a `profile` or a `properties_file`, `tls` and `oauth`. In a container, the default is its `own_broker`.
//! - `lookup`, `position`, `open_transactions`, `operator` and `registry` ask that cluster.
//! - `table`, `terminal` and `failure` print results and errors. `acl_warnings` and `slow_transfers` word warnings.
//! - `text` reads the user's files, and `interrupt` waits for Ctrl-C.

#![allow(clippy::disallowed_methods, reason = "commands use the real time, and tests run them as processes")]

pub mod acl_warnings;
mod client_properties;
pub mod context;
pub mod failure;
pub mod interrupt;
pub mod lookup;
mod oauth;
pub mod open_transactions;
pub mod operator;
pub mod own_broker;
pub mod position;
mod profile;
pub mod profile_file;
pub mod properties_file;
pub mod registry;
pub mod slow_transfers;
pub mod table;
pub mod terminal;
pub mod text;
mod tls;
pub use ottla_text::{home, properties, units};
