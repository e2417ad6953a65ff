//! The Ottla broker as a library. It is the same broker as `ottla serve`, and speaks Kafka's protocol, MQTT and HTTP.
//!
//! This starts a broker for a test, with a directory of its own and a free port. Any Kafka client works in place of `ottla-client`.
//!
//! ```
//! use ottla_client::{Kafka, Record, consumer::StartAt};
//! use ottla_server::Server;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let broker = Server::temporary().await?;
//!
//! let kafka = Kafka::builder(broker.bootstrap().split(',')).allow_auto_create_topics(true).build()?;
//! kafka.producer().build()?.send(Record::new("orders").value("one tea")).await?;
//!
//! let mut consumer = kafka.consumer().build()?;
//! consumer.assign_topic("orders", StartAt::Earliest).await?;
//! assert_eq!(consumer.recv().await?.value().unwrap(), "one tea".as_bytes());
//! # Ok(())
//! # }
//! ```
//!
//! [`Builder`] configures a server that keeps its data, or a temporary cluster with [`Faults`].
//! A program can run several servers. Each has its own threads, and its own memory budget
//! (`memory.budget`, 256 MiB by default, or less on a small host).
//!
//! # The process belongs to the program
//!
//! A server prints nothing, and writes its log through `tracing`. It installs no signal handler, logger or allocator option, and
//! does not raise the limit of open files. A program that keeps a server for long should consider what `ottla serve` does:
//!
//! | `ottla serve` | reason |
//! |---|---|
//! | raises the limit of open files | A server shares the limit out between segment files and connections, as if it were alone. |
//! | lowers glibc's `M_MMAP_THRESHOLD` to 2 MiB | Otherwise glibc keeps freed buffers, and the process can exceed the budget. |
//! | calls [`handle_bus_errors`] | Otherwise a full disk that copies on write, such as btrfs, can end the process. |

// Modules:
// - A start goes through `builder` and `server`. `running` has the order of a start and of a shutdown.
// - `config` reads files, flags and variables, and fits the budget into the host's limits.
// - `storage`, `bucket`, `cluster`, `listen`, `http` and `mqtt` each start one part. `temporary` runs brokers for tests.
// - `monitor` reaches the monitor, on the thread of HTTP or on its own.
// - `listener_security`, `certificates`, `certificate_hosts`, `renewal` and `tokens` secure the listeners. `secured_data` refuses an open
//   start.

// The hidden items are for the binary and the tests. They may change in any release.

mod admin;
#[doc(hidden)]
pub mod authority;
#[doc(hidden)]
pub mod bucket;
mod builder;
#[doc(hidden)]
pub mod certificate_hosts;
mod certificates;
#[doc(hidden)]
pub mod cluster;
mod cluster_address;
mod cluster_listeners;
mod commit_directory;
#[doc(hidden)]
pub mod config;
mod declared_topics;
mod error;
#[doc(hidden)]
pub mod exit;
#[doc(hidden)]
pub mod http;
#[doc(hidden)]
pub mod listen;
#[doc(hidden)]
pub mod listener_security;
mod measured;
mod monitor;
mod mqtt;
mod parts;
#[doc(hidden)]
pub mod renewal;
mod restored;
mod running;
mod secured_data;
#[cfg(test)]
mod send_futures;
mod server;
mod storage;
mod temporary;
mod tokens;
mod user_names;

pub use builder::Builder;
pub use error::Error;
#[doc(hidden)]
pub use http::Http;
#[doc(hidden)]
pub use listener_security::Secured;
#[doc(hidden)]
pub use mqtt::MqttAddress;
#[doc(hidden)]
pub use ottla_engine::credentials;
pub use ottla_faults::{InvalidRule, Rule, RuleState};
#[doc(hidden)]
pub use ottla_mqtt::{home_note, imported_logs};
pub use ottla_storage_local::handle_bus_errors;
#[doc(hidden)]
pub use parts::{Listeners, Parts};
#[doc(hidden)]
pub use running::Description;
pub use server::Server;
#[doc(hidden)]
pub use storage::Kept;
#[doc(hidden)]
pub use temporary::directory::Directory;
pub use temporary::{FaultError, Faults, Temporary, TemporaryBuilder};
