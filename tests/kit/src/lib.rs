//! The test kit of the workspace. Brokers, certificates and disks need the default feature `broker`.
//!
//! - [`TestBroker`] is a complete broker in the test's own process.
//! - [`Security`] starts one with TLS or SASL.
//! - [`TestClient`] connects to this or any other broker.
//! - An [`Authority`] signs certificates, and connects with TLS.
//! - [`mqtt`] has a client and a device for MQTT.
//! - [`SimDisk`] is a disk in memory that records all operations.
//! - [`PowerCut`] uses such a record to compute what a disk may contain after a power failure.
//! - [`SimMachine`] does the same for a whole broker, including its state database.
//! - [`SimBucket`] is a bucket in memory, with faults.
//! - [`FailingDisk`] fails at a chosen operation.
//! - [`Process`] is a child process that ends with its test.
//! - [`scratch_dir`] is a directory with quick syncs, and [`refusing_address`] a port without a server.
//! - [`servers`] starts Postgres and an S3 server.
//! - [`eventually`] and [`within`] wait for a condition, and [`await_sealing`] for unsorted records.
//! - [`time_limit`] checks a promise of speed only on an idle machine.

#[cfg(feature = "broker")]
mod allowance;
#[cfg(feature = "broker")]
mod broker;
mod client;
#[cfg(feature = "broker")]
mod conditions;
#[cfg(feature = "broker")]
mod failing_disk;
mod host;
pub mod mqtt;
#[cfg(feature = "broker")]
mod power_cut;
mod process;
#[cfg(feature = "broker")]
pub mod schemas;
#[cfg(feature = "broker")]
mod sealing;
#[cfg(feature = "broker")]
mod security;
pub mod servers;
#[cfg(feature = "broker")]
mod sim_bucket;
#[cfg(feature = "broker")]
mod sim_disk;
#[cfg(feature = "broker")]
mod sim_machine;
mod times;
#[cfg(feature = "broker")]
mod tls;

pub use client::{Sent, TestClient, request_frame};
pub use host::{raise_file_limit, refusing_address, scratch_dir};
pub use process::{Process, Signal, listening_addresses};
pub use times::{PATIENCE, checks_times, eventually, time_limit, within};

#[cfg(feature = "broker")]
pub use self::{
    broker::{Setup, TestBroker},
    failing_disk::{FailingDisk, Failure},
    power_cut::{Forgets, NOTHING, PowerCut, Recording},
    sealing::await_sealing,
    security::Security,
    sim_bucket::SimBucket,
    sim_disk::{Data, Image, Op, SimDisk},
    sim_machine::{MachineImage, MachineRecording, SimMachine},
    tls::Authority,
};
