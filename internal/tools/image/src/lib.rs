//! The start of the image `ottla-kafka`. It turns what people wrote for another image into Ottla's configuration.
//!
//! Modules:
//! - `start` has the order of the steps. Each step reads the `container`, changes the `settings`, and adds `findings`.
//! - `sources` reads files, variables and flags. `bitnami` and `redpanda` have the rules of those images,
//!   and `yaml` and `redpanda_file` read Redpanda's files. `ignored` removes the refused variables that the original image ignores.
//! - `listeners`, `nodes`, `data`, `users` and `security` each decide one matter, for all images.
//! - `server_file` checks and writes the result, and `ports` opens the ports that only health checks use.
//! - `peers` looks for other brokers while the broker runs, with the client of `zookeeper`. That module also stands in for the server.
//! - `scram` and `stored` add users to the data before the first start.
//! - `write_access` explains unwritable directories, also for the image `ottla`.
//!
//! Invariant: a start that `prepare` refuses changes no file.

mod bitnami;
mod container;
mod data;
mod findings;
mod ignored;
mod listeners;
mod nodes;
mod peers;
mod ports;
mod redpanda;
mod redpanda_file;
mod scram;
mod security;
mod server_file;
mod settings;
mod sources;
mod start;
mod stored;
#[cfg(test)]
mod tests;
mod users;
mod write_access;
mod yaml;
mod zookeeper;

pub use container::Container;
pub use findings::Findings;
pub use peers::{Meeting, Peers};
pub use ports::HealthPorts;
pub use redpanda::live_redpanda_setting;
pub use sources::Entry;
pub use start::{Start, add_scram_users, prepare};
pub use write_access::data_advice;
pub use zookeeper::serve_as_zookeeper;

/// The parsers that open no file.
#[doc(hidden)]
pub mod fuzzing {
    pub use crate::{
        scram::parse as scram_users, yaml::parse as redpanda_properties,
        zookeeper::parse_frames as zookeeper_frames,
    };
}
