//! The broker's HTTP server: health, metrics, a JSON API, and the console on top of that API.
//!
//! | module | contents |
//! |---|---|
//! | `server`, `connection`, `long_poll`, `peer` | the thread, its listener and its connections |
//! | `service` | the way of a request: health, admission, endpoint or file |
//! | `guard`, `login`, `sessions` | the checks of host, origin, password and token; the sessions of the console |
//! | `error_page` | a refusal as a page for browsers |
//! | `endpoints` | the table of endpoints, and how each is forwarded |
//! | `request`, `reply` | what a handler gets and returns |
//! | `body`, `memory` | read a body, and take memory from the budget |
//! | `services` | the state that all requests share, with the monitor and the `searches` |
//! | `kept_batches` | the decompressed batches for the next page of a search |
//! | `api` | the handlers: topics, records, groups, settings, and the monitor's reports |
//! | `cluster` | the parts of an answer that other brokers have |
//! | `forward`, `peer_service` | pass a client's request to other brokers, and answer their calls |
//! | `partitions` | the partitions that a request selects, and those that this broker leads |
//! | `workers`, `record_view` | the way to the workers of queues; a record for searches and for JSON |
//! | `registry` | the way to the schema registry |
//! | `console`, `bootstrap` | the files of the console; the address in the commands that it suggests |
//! | `front` | the address of a temporary server with faults, in front of its brokers |
//!
//! Architecture invariants: everything runs on one thread of its own, so no request holds up a network thread. This crate calls
//! the engine and the monitor, and knows no Kafka requests.

mod api;
mod body;
mod bootstrap;
mod cluster;
mod connection;
mod console;
mod endpoints;
mod error_page;
mod forward;
mod front;
mod guard;
mod kept_batches;
mod login;
mod long_poll;
mod memory;
mod partitions;
mod peer;
mod peer_service;
mod record_view;
mod registry;
#[cfg(test)]
mod released;
mod reply;
mod request;
mod searches;
mod server;
mod service;
mod services;
mod sessions;
mod socket;
mod workers;

pub use bootstrap::Bootstrap;
pub use connection::CertificateSource;
pub use front::{FaultCall, FaultRoutes, Front};
pub use guard::{Access, RemoteAccess};
pub use login::TokenChecks;
#[cfg(feature = "fuzzing")]
pub use login::fuzzing;
pub use peer::Port;
pub use server::{HttpConfig, HttpServer, StartDelay};
