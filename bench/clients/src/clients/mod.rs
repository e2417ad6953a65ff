//! The clients, behind the interfaces that the programs use.
//!
//! All clients have the same linger time and batch size, idempotence, no compression, and acks from all
//! replicas. All other settings have the client's defaults.

#[cfg(feature = "krafka")]
pub mod krafka;
pub mod ottla;
pub mod rdkafka;

use std::{future::Future, time::Duration};

use ottla_bench_harness::failure::Result;

use crate::load::Seen;

/// A client, with one of its interfaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    /// ottla-client: `enqueue` and `send`.
    Ottla,
    /// ottla-client: `recv_batch`.
    OttlaBatch,
    /// rdkafka: `FutureProducer`.
    RdkafkaFuture,
    /// rdkafka: `BaseProducer` with a callback for results, polled by the program.
    RdkafkaBase,
    /// rdkafka: `StreamConsumer`.
    RdkafkaStream,
    /// rdkafka: `BaseConsumer`, polled by the program.
    RdkafkaPoll,
    /// krafka: its producer, and its consumer with `recv`.
    Krafka,
    /// krafka: its consumer with `poll`, which returns many records.
    KrafkaBatch,
}

impl Client {
    const NAMES: [(Client, &'static str); 8] = [
        (Client::Ottla, "ottla"),
        (Client::OttlaBatch, "ottla-batch"),
        (Client::RdkafkaFuture, "rdkafka-future"),
        (Client::RdkafkaBase, "rdkafka-base"),
        (Client::RdkafkaStream, "rdkafka-stream"),
        (Client::RdkafkaPoll, "rdkafka-poll"),
        (Client::Krafka, "krafka"),
        (Client::KrafkaBatch, "krafka-batch"),
    ];

    /// The name on the command line and in the raw figures.
    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(client, _)| *client == self).expect("each has a name").1
    }

    /// Whether this build contains the client.
    pub fn is_built(self) -> bool {
        cfg!(feature = "krafka") || !matches!(self, Client::Krafka | Client::KrafkaBatch)
    }

    /// The client with this name.
    pub fn parse(name: &str) -> Option<Client> {
        Self::NAMES.iter().find(|(_, known)| *known == name).map(|(client, _)| *client)
    }
}

/// Where a producer sends, and its linger time.
#[derive(Debug, Clone)]
pub struct Target {
    /// The address of a broker, as `host:port`.
    pub bootstrap: String,
    /// The topic.
    pub topic: String,
    /// How long a batch waits for more records.
    pub linger: Duration,
}

/// A producer that returns a result for each record.
pub trait Producer {
    /// The pending result of a record.
    type Delivery;

    /// Accepts a record. Waits while there is no space for it.
    fn enqueue(&self, value: &bytes::Bytes) -> impl Future<Output = Result<Self::Delivery>> + Send;

    /// Waits for the partition and offset of a record.
    fn delivered(delivery: Self::Delivery) -> impl Future<Output = Result<(i32, i64)>> + Send;

    /// Sends a record, and waits for its partition and offset.
    fn send(&self, value: &bytes::Bytes) -> impl Future<Output = Result<(i32, i64)>> + Send;
}

/// A consumer that reads all partitions of a topic from the beginning.
pub trait Consumer {
    /// Reads the next record, or several if the client returns several at once, and adds them to `seen`.
    fn next(&mut self, seen: &mut Seen) -> impl Future<Output = Result<()>> + Send;
}

/// A member of a classic group with the cooperative-sticky assignor. It commits the records that it has read.
pub trait Member: Consumer + Sized + Send + 'static {
    /// Creates a client, and subscribes to the topic.
    fn join(bootstrap: &str, topic: &str, group: &str) -> Result<Self>;

    /// Reads the next record, and returns its partition and offset.
    fn next_position(&mut self) -> impl Future<Output = Result<(i32, i64)>> + Send;
}
