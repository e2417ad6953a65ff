//! The broker's HTTP server: health, metrics, a JSON API, and the console on top of that API.
//!
//! | module | contents |
//! |---|---|
//! | `server`, `connection`, `long_poll`, `peer` | the thread, its listener and its connections |
//! | `service` | the way of a request: health, admission, endpoint or file |
//! | `guard`, `login`, `sessions` | the checks of host, origin, password and token; the sessions of the console |
//! | `error_page` | a refusal as a page for browsers |
//! | `endpoints` | the table of endpoints |
//! | `request`, `reply` | what a handler gets and returns |
//! | `body`, `memory` | read a body, and take memory from the budget |
//! | `services` | the state that all requests share, with that of reports (`observed`) and of `searches` |
//! | `observe` | metrics, memory, history, findings and connections |
//! | `alerts`, `alerting` | what the operator hears of conditions; the tasks that send it |
//! | `api`, `lag` | topics, records, groups and settings; snapshots of the engine's consumer lag |
//! | `cluster`, `missing` | the parts of an answer that other brokers have, and its gaps |
//! | `forward`, `peer_service` | pass a client's request to other brokers, and answer their calls |
//! | `partitions` | the partitions that a request selects, and those that this broker leads |
//! | `workers`, `record_view` | the way to the workers of queues; a record for searches and for JSON |
//! | `registry` | the way to the schema registry |
//! | `console`, `bootstrap` | the files of the console; the address in the commands that it suggests |
//! | `front` | the address of a temporary server with faults, in front of its brokers |
//!
//! Architecture invariants: everything runs on one thread of its own, so no request holds up a network thread. This crate calls
//! the engine, and knows no Kafka requests.

mod alerting;
mod alerts;
mod api;
mod body;
mod bootstrap;
mod causes;
mod cluster;
mod connection;
mod console;
mod endpoints;
mod error_page;
mod forward;
mod front;
mod guard;
mod lag;
mod login;
mod long_poll;
mod memory;
mod missing;
mod observe;
mod observed;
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
mod status;
mod workers;

pub use alerting::StopCause;
pub use alerts::{AlertConfig, check_alert_urls, fault_of_ignored};
pub use bootstrap::Bootstrap;
pub use connection::CertificateSource;
pub use front::{FaultCall, FaultRoutes, Front};
pub use guard::{Access, RemoteAccess};
pub use login::TokenChecks;
#[cfg(feature = "fuzzing")]
pub use login::fuzzing;
pub use observed::process::{files_max, open_files};
pub use peer::Port;
pub use server::{HttpConfig, HttpServer, StartDelay};
