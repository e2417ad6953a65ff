//! A client for Apache Kafka 2.1 and later, and for every other broker that speaks its protocol.
//!
//! Memory, task count and log volume stay bounded during outages, and the outcome of every record is
//! reported.
//!
//! | module | contents |
//! |---|---|
//! | [`kafka`] | [`Kafka`]: a cluster, and the entry point to everything else |
//! | [`admin`] | [`Admin`]: topics, groups, settings, users and permissions |
//! | [`config`] | every setting and its default |
//! | [`consumer`] | [`GroupConsumer`], [`ShareConsumer`] and [`Consumer`]: reading as a member of a group, from a queue, or by partition |
//! | [`producer`] | [`Producer`] and [`TransactionalProducer`]: sending records, and [choosing their partition](producer::partitioner) |
//! | [`blocking`] | the producer and the consumers for synchronous code |
//! | [`error`] | [`Error`]: what went wrong, and whether the record may have been written |
//! | [`metrics`] | [`Metrics`]: counters and current state of a client |
//! | [`guide`] | how to produce and consume, what happens in outages, and how to switch from other libraries |
//!
//! Asynchronous functions work with any executor, or with [`block_on`]. The client does its I/O on its own
//! thread, or on a tokio runtime that you choose ([`KafkaBuilder::on_current_runtime`]).
//!
//! ```no_run
//! use ottla_client::{Kafka, Record, consumer::StartAt};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let kafka = Kafka::builder(["localhost:9092"]).build()?;
//!
//! let producer = kafka.producer().build()?;
//! let written = producer.send(Record::new("orders").key("42").value("one tea")).await?;
//! println!("partition {}, offset {:?}", written.partition, written.offset);
//!
//! let mut consumer = kafka.consumer().build()?;
//! consumer.assign_topic("orders", StartAt::Earliest).await?;
//! let record = consumer.recv().await?;
//! println!("{:?} at offset {}", record.value(), record.offset());
//! # Ok(())
//! # }
//! ```
//!
//! # Not supported
//!
//! Kerberos and two-phase commit.
//!
//! # Features
//!
//! `tls` and `scram` add [security](guide::security). `gzip`, `snappy`, `lz4` and `zstd` enable compression and
//! decompression. None is on by default.
//!
//! # Types of other crates
//!
//! The API has `Bytes` of `bytes` 1, `Stream` of `futures-core` 0.3, and for a [`Dialer`](config::Dialer), `AsyncRead`
//! and `AsyncWrite` of `tokio` 1. If you use them, you need compatible versions of these crates.
//!
//! Internal modules: `net` (connections), `metadata` (the known state of the cluster), `runtime` (where the
//! client's tasks run), `partitioner` (the choice of partitions), `forward` (from a fetched record to one to send).

#![deny(missing_docs)]

mod accounts;
pub mod admin;
pub mod blocking;
mod budget;
pub mod config;
pub mod consumer;
mod coordinator;
mod drivers;
pub mod error;
mod forward;
pub mod guide;
mod jitter;
pub mod kafka;
mod logging;
mod metadata;
pub mod metrics;
mod net;
mod partitioner;
pub mod producer;
mod runtime;

pub use admin::Admin;
#[doc(hidden)]
pub use config::security::jaas;
#[cfg(feature = "tls")]
#[doc(hidden)]
pub use config::security::tls_extension;
pub use consumer::{Consumer, GroupConsumer, ShareConsumer};
pub use kafka::{Kafka, KafkaBuilder};
pub use metrics::Metrics;
#[doc(hidden)]
pub use net::{link, window::Window};
pub use producer::{Producer, Record, TransactionalProducer};
pub use runtime::block_on;

pub use error::{Error, ErrorKind, Written};

/// Private parsers, for the fuzz targets. Any release may change them.
#[cfg(feature = "scram")]
#[doc(hidden)]
pub mod fuzzing {
    pub use crate::net::sasl::challenge;

    /// Whether a message is a valid one of DNS.
    pub fn is_dns_answer(message: &[u8]) -> bool {
        ottla_names::fuzzing::names_in(message).is_some()
    }
}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
