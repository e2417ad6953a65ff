//! The MQTT server. Every message becomes a record first. Subscriptions, queues and retained messages follow the log.
//!
//! | module | contents |
//! |---|---|
//! | `start`, `run` | open the server, and start its tasks |
//! | `server` | the configuration, and the state that all tasks share |
//! | `standby`, `home`, `term` | in a cluster: when this broker runs the server, and until when that may write |
//! | `connection` | one client: from packets to calls of the hub, and back |
//! | `access`, `permissions` | check passwords and permissions; find the permissions that are filters |
//! | `wills` | publishes the wills that are due |
//! | `routes`, `record` | convert messages to records, and back |
//! | `route_history` | keeps the records of former routes readable |
//! | `validation` | checks payloads against their schemas |
//! | `refused` | keeps the refused messages of MQTT 3 |
//! | `outbox`, `commit` | gather the messages of all clients into batches, and report when those are durable |
//! | `follower`, `refill` | read new records for everybody, and old ones for sessions that are behind |
//! | `backlog` | positions and spans in the logs |
//! | `awaited` | tells retention which records the sessions wait for |
//! | `hub` | sessions, subscriptions and queues in memory, without I/O |
//! | `index`, `indexer` | a temporary database with the retained messages and the disconnected sessions |
//! | `parking` | moves sessions between the hub and the index |
//! | `removed_users` | ends the sessions of removed users |
//! | `downtime` | how long the stored sessions have been absent, if the clock may be wrong |
//! | `journal` | saves hub and index in a compacted topic, and restores them |
//! | `format`, `session_format` | the journal's records |
//! | `operator`, `figures`, `events` | answers for operators, the topics below `$SYS/`, and records of connects |
//! | `memory`, `limits` | the limits of memory, and those of the stored state |
//!
//! Architecture invariant: all of this runs on one network thread, so only the index has a lock. No task holds a borrow
//! while it waits.

mod access;
mod awaited;
mod backlog;
mod commit;
mod connection;
mod downtime;
mod events;
mod figures;
mod follower;
mod format;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod home;
mod hub;
mod index;
mod indexer;
mod journal;
mod limits;
mod memory;
mod operator;
mod outbox;
mod parking;
mod permissions;
mod record;
mod refill;
mod refused;
mod removed_users;
mod route_history;
mod routes;
mod run;
mod server;
mod session_format;
mod standby;
mod start;
mod term;
mod validation;
mod wills;

pub use home::home_note;
pub use journal::imported_logs;
pub use routes::{Route, RouteError, Routes};
pub use server::{ListenerSecurity, MqttConfig, StartError};
pub use standby::Handover;
pub use start::{Listener, Mqtt};
