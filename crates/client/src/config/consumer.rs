//! Settings of a consumer.

use std::time::Duration;

use super::{
    ClientConfig, Fault, GroupConfig,
    field::{Field, Word},
    table::{self, I32_MAX, I32_MAX_BYTES, Section, Setting},
};
use crate::error::Error;

/// Which records of transactions a consumer reads.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum IsolationLevel {
    /// All records up to the high watermark, including those of open and aborted transactions.
    ReadUncommitted,
    /// Records up to the last stable offset, except those of aborted transactions (KIP-98).
    ReadCommitted,
}

/// Where a consumer continues if its position is not in the log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OffsetReset {
    /// It does not: the caller gets an error of kind
    /// [`OffsetOutOfRange`](crate::ErrorKind::OffsetOutOfRange).
    None,
    /// At the first record in the log.
    Earliest,
    /// At the end of the log.
    Latest,
}

/// Settings of a consumer.
#[derive(Clone, Debug)]
pub(crate) struct ConsumerConfig {
    /// Which records of transactions are read.
    pub(crate) isolation_level: IsolationLevel,
    /// How many bytes a broker waits for before it responds. At most 2^31 - 1.
    pub(crate) fetch_min_bytes: usize,
    /// Maximum bytes of records in one response, except that a larger first batch is still returned. At most
    /// 2^31 - 1.
    pub(crate) fetch_max_bytes: usize,
    /// How long a broker waits for `fetch_min_bytes`.
    pub(crate) fetch_max_wait: Duration,
    /// Whether a repeated fetch of many partitions may wait longer than `fetch_max_wait`.
    pub(crate) waits_longer_when_idle: bool,
    /// Maximum bytes of records per partition in one response, except that a larger first batch is still
    /// returned. At most 2^31 - 1.
    pub(crate) max_partition_fetch_bytes: usize,
    /// Maximum records that `recv_batch` returns at a time.
    pub(crate) max_batch_records: i32,
    /// Where to continue if the position is not in the log.
    pub(crate) offset_reset: OffsetReset,
    /// Whether to check the CRC of each batch.
    pub(crate) check_crcs: bool,
    /// Whether the reader is told when it has reached the end of a partition.
    pub(crate) report_partition_ends: bool,
    pub(crate) group: GroupConfig,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            isolation_level: IsolationLevel::ReadCommitted,
            fetch_min_bytes: 1,
            fetch_max_bytes: 8 << 20,
            fetch_max_wait: Duration::from_millis(500),
            waits_longer_when_idle: false,
            max_partition_fetch_bytes: 1 << 20,
            max_batch_records: i32::MAX,
            offset_reset: OffsetReset::None,
            check_crcs: true,
            report_partition_ends: false,
            group: GroupConfig::default(),
        }
    }
}

impl ConsumerConfig {
    /// Checks each setting, and the combinations, including those with the client's settings.
    ///
    /// # Errors
    /// `Config`, with all faults.
    pub(crate) fn validate(&self, client: &ClientConfig) -> Result<(), Error> {
        Fault::all(self.faults(client))
    }

    pub(super) fn faults(&self, client: &ClientConfig) -> Vec<Fault> {
        let mut faults = table::out_of_range(self);
        faults.extend(self.group.faults());
        if self.fetch_min_bytes > self.fetch_max_bytes {
            faults.push(Fault(format!(
                "fetch_min_bytes (fetch.min.bytes), {}, must be at most fetch_max_bytes (fetch.max.bytes), {}",
                self.fetch_min_bytes, self.fetch_max_bytes,
            )));
        }
        if self.fetch_max_bytes > client.memory_budget {
            faults.push(Fault(format!(
                "fetch_max_bytes (fetch.max.bytes), {}, must be at most memory_budget (buffer.memory), {} bytes",
                self.fetch_max_bytes, client.memory_budget,
            )));
        }
        if self.fetch_max_wait >= client.request_timeout {
            faults.push(Fault(format!(
                "fetch_max_wait (fetch.max.wait.ms), {:?}, must be less than request_timeout \
                 (request.timeout.ms), {:?}; otherwise a broker that waits for records would count as dead",
                self.fetch_max_wait, client.request_timeout,
            )));
        }
        faults
    }
}

impl Section for ConsumerConfig {
    fn settings() -> &'static [Setting<Self>] {
        CONSUMER
    }
}

impl Word for IsolationLevel {
    const WORDS: &'static [(&'static str, Self)] =
        &[("read_uncommitted", Self::ReadUncommitted), ("read_committed", Self::ReadCommitted)];
}

impl Word for OffsetReset {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("none", Self::None),
        ("earliest", Self::Earliest),
        ("latest", Self::Latest),
        ("error", Self::None),
        ("smallest", Self::Earliest),
        ("beginning", Self::Earliest),
        ("largest", Self::Latest),
        ("end", Self::Latest),
    ];
}

pub(super) static CONSUMER: &[Setting<ConsumerConfig>] = &[
    Setting {
        name: "isolation_level",
        java: Some("isolation.level"),
        librdkafka: &[],
        field: Field::Word {
            read: |it, text| it.isolation_level.read(text),
            show: |it| it.isolation_level.word(),
            words: IsolationLevel::words,
        },
        what: "Whether to read the records of open and aborted transactions. Java's default is \
               `read_uncommitted`.",
        why: "Same as librdkafka. A program never acts on records that their producer has taken back.",
    },
    Setting {
        name: "fetch_min_bytes",
        java: Some("fetch.min.bytes"),
        librdkafka: &[],
        field: Field::Bytes { at: |it| &mut it.fetch_min_bytes, range: 0..=I32_MAX_BYTES },
        what: "How many bytes a broker waits for before it responds.",
        why: "Same as Java and librdkafka. Records arrive as soon as possible.",
    },
    Setting {
        name: "fetch_max_bytes",
        java: Some("fetch.max.bytes"),
        librdkafka: &[],
        field: Field::Bytes { at: |it| &mut it.fetch_max_bytes, range: 1..=I32_MAX_BYTES },
        what: "Maximum bytes of records in one response. A larger first batch is still returned.",
        why: "An eighth of the memory budget, so that it has space for the responses of several brokers.",
    },
    Setting {
        name: "fetch_max_wait",
        java: Some("fetch.max.wait.ms"),
        librdkafka: &["fetch.wait.max.ms"],
        field: Field::Time { at: |it| &mut it.fetch_max_wait, ms: 0..=I32_MAX },
        what: "How long a broker waits for `fetch_min_bytes`.",
        why: "Same as Java and librdkafka. It causes two requests a second while there are no new records.",
    },
    Setting {
        name: "max_partition_fetch_bytes",
        java: Some("max.partition.fetch.bytes"),
        librdkafka: &["fetch.message.max.bytes"],
        field: Field::Bytes { at: |it| &mut it.max_partition_fetch_bytes, range: 1..=I32_MAX_BYTES },
        what: "Maximum bytes of records per partition in one response. A larger first batch is still \
               returned.",
        why: "Same as Java and librdkafka. One partition cannot fill the whole response.",
    },
    Setting {
        name: "max_batch_records",
        java: Some("max.poll.records"),
        librdkafka: &[],
        field: Field::Level { at: |it| &mut it.max_batch_records, range: 1..=i32::MAX, or: None },
        what: "Maximum records that `recv_batch` returns at a time. Java's default is 500.",
        why: "`max_partition_fetch_bytes` already limits a batch. Larger batches let a slow program catch up.",
    },
    Setting {
        name: "offset_reset",
        java: Some("auto.offset.reset"),
        librdkafka: &[],
        field: Field::Word {
            read: |it, text| it.offset_reset.read(text),
            show: |it| it.offset_reset.word(),
            words: OffsetReset::words,
        },
        what: "Where to continue if the position is not in the log. With `none`, the caller gets an error. The \
               default of Java and librdkafka is `latest`. A group without a committed offset starts at the end \
               with `latest`, and otherwise at the first record.",
        why: "The other values silently skip records or read them twice.",
    },
    Setting {
        name: "report_partition_ends",
        java: None,
        librdkafka: &["enable.partition.eof"],
        field: Field::Flag { at: |it| &mut it.report_partition_ends },
        what: "Whether `next_event` reports when the consumer has reached the end of a partition.",
        why: "Same as librdkafka. Most programs only wait for more records.",
    },
    Setting {
        name: "check_crcs",
        java: Some("check.crcs"),
        librdkafka: &[],
        field: Field::Flag { at: |it| &mut it.check_crcs },
        what: "Whether to check the CRC of each batch. librdkafka's default is `false`.",
        why: "Same as Java. It detects records that a disk or a network card has damaged.",
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_contradict_each_other_are_refused() {
        let faults = |change: fn(&mut ConsumerConfig)| {
            let mut consumer = ConsumerConfig::default();
            change(&mut consumer);
            let found = consumer.validate(&ClientConfig::default());
            found.err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(faults(|_| {}), "");
        let found = faults(|consumer| consumer.fetch_min_bytes = (8 << 20) + 1);
        assert!(found.starts_with("fetch_min_bytes (fetch.min.bytes), 8388609, must be at most"), "{found}");
        let found = faults(|consumer| consumer.fetch_max_bytes = (64 << 20) + 1);
        assert!(found.starts_with("fetch_max_bytes (fetch.max.bytes), 67108865, must be at most"), "{found}");
        let found = faults(|consumer| consumer.fetch_max_wait = Duration::from_secs(30));
        assert!(found.starts_with("fetch_max_wait (fetch.max.wait.ms), 30s, must be less than"), "{found}");
    }
}
