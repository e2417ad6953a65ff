//! Test support for the workspace.
//!
//! - [`TestBroker`] is a complete broker in the test's own process.
//! - [`Security`] starts one with TLS or SASL.
//! - [`TestClient`] connects to this or any other broker.
//! - [`TlsClient`] is one with TLS, and an [`Authority`] signs the certificates.
//! - [`SimDisk`] is a disk in memory that records all operations.
//! - [`PowerCut`] uses such a record to compute what a disk may contain after a power failure.
//! - [`SimMachine`] does the same for a whole broker, including its state database.
//! - [`FailingDisk`] fails at a chosen operation.
//! - [`servers`] starts Postgres and an S3 server.
//! - [`eventually`] and [`within`] wait for a condition.
//! - [`time_limit`] checks a promise of speed only on an idle machine.

mod broker;
mod client;
mod failing_disk;
mod power_cut;
mod security;
pub mod servers;
mod sim_disk;
mod sim_machine;
mod times;
mod tls;

pub use broker::{Setup, TestBroker};
pub use client::{Sent, TestClient, request_frame};
pub use failing_disk::{FailingDisk, Failure};
pub use power_cut::{Forgets, NOTHING, PowerCut, Recording};
pub use security::Security;
pub use sim_disk::{Data, Image, Op, SimDisk};
pub use sim_machine::{MachineImage, MachineRecording, SimMachine};
pub use times::{PATIENCE, checks_times, eventually, time_limit, within};
pub use tls::{Authority, TlsClient};
