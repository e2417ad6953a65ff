//! A proxy that lets Kafka clients from 0.8 on use a cluster of Kafka 4. `docs/internals/gateway.md` explains it.
//!
//! | module | contents |
//! |---|---|
//! | `server` | the configuration, and accepting clients |
//! | `shared` | the state that all connections share |
//! | `session` | serves one client, from its first request to its end |
//! | `connection` | a client with its broker, and the steps that all APIs share |
//! | `addresses`, `fetch_history` | the gateway's addresses for a client, and the state between its fetches |
//! | `apis` | what happens to each API and version |
//! | `peer` | frames on a socket |
//! | `cluster`, `ports` | connecting to brokers, and the port of each |
//! | `memory`, `translation` | the budget, and running translations within it |
//! | `error`, `notices` | why connections end, and the bounded log |
//!
//! Architecture invariants: a connection handles one request at a time, as Apache Kafka does. The gateway never repeats a
//! write, and never acknowledges one itself. If either side of a connection ends, it closes the other.

mod addresses;
mod apis;
mod cluster;
mod connection;
mod error;
mod fetch_history;
mod memory;
mod notices;
mod peer;
#[doc(hidden)]
pub mod ports;
mod server;
mod session;
mod shared;
mod translation;

pub use ottla_client::link::Links;
pub use server::{Config, Gateway};
pub use shared::{LoginRule, TlsSource};
