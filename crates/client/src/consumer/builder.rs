//! Settings of a [`Consumer`].

use std::{sync::Arc, time::Duration};

use super::reader::Consumer;
use crate::{
    config::{ConsumerConfig, IsolationLevel, OffsetReset},
    error::Error,
    kafka::Kafka,
};

/// Settings of a [`Consumer`], a [`GroupConsumer`](super::GroupConsumer) or a [`ShareConsumer`](super::ShareConsumer). All have
/// defaults. Create it with [`Kafka::consumer`].
#[derive(Clone, Debug)]
#[must_use = "it does nothing until it is built"]
pub struct ConsumerBuilder {
    pub(super) kafka: Kafka,
    pub(super) config: ConsumerConfig,
    pub(super) max_acquired_records: usize,
    pub(super) max_unfinished_records: Option<usize>,
}

impl ConsumerBuilder {
    pub(crate) fn new(kafka: Kafka, config: ConsumerConfig) -> Self {
        Self { kafka, config, max_acquired_records: 500, max_unfinished_records: None }
    }

    /// Which records of transactions to read (`isolation.level`). Default: only committed ones, so an open
    /// transaction holds back the later records of its partitions.
    pub fn isolation_level(mut self, level: IsolationLevel) -> Self {
        self.config.isolation_level = level;
        self
    }

    /// How many bytes a broker waits for before it responds (`fetch.min.bytes`), at most 2^31 - 1. Default:
    /// 1.
    pub fn fetch_min_bytes(mut self, bytes: usize) -> Self {
        self.config.fetch_min_bytes = bytes;
        self
    }

    /// The maximum bytes of records in one response (`fetch.max.bytes`). A larger first batch is still
    /// returned. From 1 to 2^31 - 1, and at most [`memory_budget`](crate::KafkaBuilder::memory_budget).
    /// Default: 8 MiB.
    pub fn fetch_max_bytes(mut self, bytes: usize) -> Self {
        self.config.fetch_max_bytes = bytes;
        self
    }

    /// How long a broker waits for [`fetch_min_bytes`](Self::fetch_min_bytes) (`fetch.max.wait.ms`). Default:
    /// 500 ms.
    pub fn fetch_max_wait(mut self, wait: Duration) -> Self {
        self.config.fetch_max_wait = wait;
        self
    }

    /// Lets an idle fetch of many partitions wait up to four times as long. Records still end the wait, but a new assignment
    /// does not. It is for the mirror, and no part of the stable API.
    #[doc(hidden)]
    pub fn wait_longer_when_idle(mut self) -> Self {
        self.config.waits_longer_when_idle = true;
        self
    }

    /// The maximum bytes of records per partition in one response (`max.partition.fetch.bytes`). A larger
    /// first batch is still returned. From 1 to 2^31 - 1. While this much data of a partition waits to be
    /// read, no more is fetched. Default: 1 MiB.
    pub fn max_partition_fetch_bytes(mut self, bytes: usize) -> Self {
        self.config.max_partition_fetch_bytes = bytes;
        self
    }

    /// The maximum records that [`recv_batch`](Consumer::recv_batch) returns at a time (`max.poll.records`), at least 1.
    /// Default: only [the limits in bytes](crate::guide::consuming#batches) apply.
    pub fn max_batch_records(mut self, records: usize) -> Self {
        self.config.max_batch_records = i32::try_from(records).unwrap_or(i32::MAX);
        self
    }

    /// Where to continue if the position is no longer in the log (`auto.offset.reset`). Default: the caller
    /// gets an error of kind [`OffsetOutOfRange`](crate::ErrorKind::OffsetOutOfRange).
    ///
    /// A group without a committed offset starts at the end with `Latest`, and otherwise at the first record.
    pub fn offset_reset(mut self, rule: OffsetReset) -> Self {
        self.config.offset_reset = rule;
        self
    }

    /// Whether to check the CRC of each batch (`check.crcs`). Messages of the formats 0 and 1 are always
    /// checked. Default: yes.
    pub fn check_crcs(mut self, check: bool) -> Self {
        self.config.check_crcs = check;
        self
    }

    /// Whether `next_event` returns [`Event::EndOfPartition`](super::Event::EndOfPartition) (`enable.partition.eof`).
    /// Default: no.
    pub fn report_partition_ends(mut self, report: bool) -> Self {
        self.config.report_partition_ends = report;
        self
    }

    /// Builds the consumer. It reads nothing before [`Consumer::assign`], and this call opens no connection.
    ///
    /// # Errors
    /// - `Config`: a setting is out of range, or conflicts with another.
    /// - `Retriable`: the system refused to start a thread for the client.
    /// - `Closed`: the runtime that the client ran on has ended.
    pub fn build(self) -> Result<Consumer, Error> {
        self.config.validate(self.kafka.config())?;
        Consumer::new(self.kafka, Arc::new(self.config))
    }
}

impl Kafka {
    /// A builder for a consumer. It starts with this client's defaults for consumers.
    pub fn consumer(&self) -> ConsumerBuilder {
        ConsumerBuilder::new(self.clone(), self.consumer_defaults())
    }
}
