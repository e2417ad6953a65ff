//! The MQTT server. Every message becomes a record first. Subscriptions, queues and retained messages follow the log.
//!
//! | module | contents |
//! |---|---|
//! | `server` | the start, and the state that all tasks share |
//! | `connection` | one client: from packets to calls of the hub, and back |
//! | `access` | passwords and permissions |
//! | `routes`, `record` | convert messages to records, and back |
//! | `outbox`, `commit` | gather the messages of all clients into batches, and report when those are durable |
//! | `follower`, `refill`, `page` | read new records for everybody, and old ones for sessions that are behind |
//! | `hub` | sessions, subscriptions, queues and retained messages, without I/O |
//! | `journal` | saves the hub in a compacted topic, and restores it |
//! | `memory` | the limits of memory |
//!
//! Architecture invariant: all of this runs on one network thread, so nothing here has a lock. No task holds a borrow
//! while it waits.

mod access;
mod commit;
mod connection;
mod follower;
mod hub;
mod journal;
mod memory;
mod outbox;
mod page;
mod record;
mod refill;
mod routes;
mod server;

pub use routes::{Route, RouteError, Routes};
pub use server::{Listener, ListenerSecurity, Mqtt, MqttConfig, StartError};
