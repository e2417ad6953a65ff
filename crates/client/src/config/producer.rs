//! Settings of a producer.

use std::time::Duration;

use super::{
    ClientConfig, Fault,
    field::{Field, Word},
    table::{self, I32_MAX, I32_MAX_BYTES, Section, Setting},
};
use crate::{error::Error, partitioner::Partitioning};

/// Which acknowledgement a record waits for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Acks {
    /// The leader's, after all in-sync replicas have the record.
    All,
    /// The leader's only. The record is lost if the leader fails before another replica has it.
    Leader,
    /// None. The outcome and the offset of the record are unknown.
    None,
}

/// How record batches are compressed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Compression {
    /// No compression.
    None,
    /// Gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard. Requires brokers of Kafka 2.1 or later (KIP-110).
    Zstd,
}

/// Settings of a producer.
#[derive(Clone, Debug)]
pub(crate) struct ProducerConfig {
    /// How long a batch waits for more records.
    pub(crate) linger: Duration,
    /// The size, before compression, at which a batch is full. A larger record gets its own batch.
    pub(crate) batch_size: usize,
    /// The maximum size of one record before compression, and of all batches in one request.
    pub(crate) max_request_size: usize,
    /// How batches are compressed.
    pub(crate) compression: Compression,
    /// Compression level of gzip: 1 to 9, or -1 for gzip's default (KIP-390).
    pub(crate) gzip_level: i32,
    /// Compression level of lz4: 1 to 17.
    pub(crate) lz4_level: i32,
    /// Compression level of zstd: -131072 to 22.
    pub(crate) zstd_level: i32,
    /// Which acknowledgement a record waits for.
    pub(crate) acks: Acks,
    /// Whether brokers detect records that are sent twice, so that each is written once and in order
    /// (KIP-98).
    pub(crate) idempotence: bool,
    /// The time limit for delivering a record, from `send` on.
    pub(crate) delivery_timeout: Duration,
    /// How long a send may wait for metadata and for space in the memory budget.
    pub(crate) max_wait: Duration,
    /// How long a dropped producer keeps sending the records that it has accepted.
    pub(crate) drop_grace: Duration,
    /// Chooses the partition of records that do not name one.
    pub(crate) partitioner: Partitioning,
    /// The name of a transactional producer.
    pub(crate) transactional_id: Option<String>,
    /// After this time, the coordinator aborts a transaction.
    pub(crate) transaction_timeout: Duration,
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            linger: Duration::from_millis(5),
            batch_size: 64 << 10,
            max_request_size: 1 << 20,
            compression: Compression::None,
            gzip_level: -1,
            lz4_level: 9,
            zstd_level: 3,
            acks: Acks::All,
            idempotence: true,
            delivery_timeout: Duration::from_secs(120),
            max_wait: Duration::from_secs(60),
            drop_grace: Duration::from_secs(5),
            partitioner: Partitioning::java(),
            transactional_id: None,
            transaction_timeout: Duration::from_secs(60),
        }
    }
}

impl ProducerConfig {
    /// Checks each setting, and the combinations, including those with the client's settings.
    ///
    /// # Errors
    /// `Config`, with all faults.
    pub(crate) fn validate(&self, client: &ClientConfig) -> Result<(), Error> {
        Fault::all(self.faults(client))
    }

    /// The level for the chosen codec, if it has levels.
    pub(crate) fn compression_level(&self) -> Option<i32> {
        match self.compression {
            Compression::None | Compression::Snappy => None,
            Compression::Gzip => Some(self.gzip_level),
            Compression::Lz4 => Some(self.lz4_level),
            Compression::Zstd => Some(self.zstd_level),
        }
    }

    pub(super) fn faults(&self, client: &ClientConfig) -> Vec<Fault> {
        let mut faults = table::out_of_range(self);
        if self.idempotence && self.acks != Acks::All {
            faults.push(Fault(format!(
                "acks={} cannot be combined with idempotence: set acks to all, or set idempotence \
                 (enable.idempotence) to false, which allows duplicates after retries",
                self.acks.word(),
            )));
        }
        if self.transactional_id.is_some() && !self.idempotence {
            let what =
                "transactional_id (transactional.id) needs acks=all and idempotence (enable.idempotence)";
            faults.push(Fault(what.into()));
        }
        let first_answer = self.linger.saturating_add(client.request_timeout);
        if first_answer > self.delivery_timeout {
            faults.push(Fault(format!(
                "delivery_timeout (delivery.timeout.ms), {:?}, must be at least the sum of linger \
                 (linger.ms) and request_timeout (request.timeout.ms), {first_answer:?}",
                self.delivery_timeout,
            )));
        }
        if self.batch_size > self.max_request_size {
            faults.push(Fault(format!(
                "batch_size (batch.size), {} bytes, must be at most max_request_size (max.request.size), {} bytes",
                self.batch_size, self.max_request_size,
            )));
        }
        if self.max_request_size > client.memory_budget {
            faults.push(Fault(format!(
                "max_request_size (max.request.size), {} bytes, must be at most memory_budget (buffer.memory), {} bytes",
                self.max_request_size, client.memory_budget,
            )));
        }
        faults
    }
}

impl Section for ProducerConfig {
    fn settings() -> &'static [Setting<Self>] {
        PRODUCER
    }
}

impl Word for Acks {
    const WORDS: &'static [(&'static str, Self)] =
        &[("all", Self::All), ("-1", Self::All), ("1", Self::Leader), ("0", Self::None)];
}

impl Word for Compression {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("none", Self::None),
        ("gzip", Self::Gzip),
        ("snappy", Self::Snappy),
        ("lz4", Self::Lz4),
        ("zstd", Self::Zstd),
    ];
}

impl Word for Partitioning {
    const WORDS: &'static [(&'static str, Self)] = {
        use crate::partitioner::{KeyHash::*, Keyless::*};
        &[
            ("murmur2_random", Self::ByKey { hash: Murmur2, keyless: Sticky }),
            ("murmur2", Self::ByKey { hash: Murmur2, keyless: AsEmptyKey }),
            ("consistent_random", Self::ByKey { hash: Crc32, keyless: Sticky }),
            ("consistent", Self::ByKey { hash: Crc32, keyless: AsEmptyKey }),
            ("fnv1a_random", Self::ByKey { hash: Fnv1a, keyless: Sticky }),
            ("fnv1a", Self::ByKey { hash: Fnv1a, keyless: AsEmptyKey }),
            ("random", Self::Random),
            ("sticky", Self::Sticky),
            ("round_robin", Self::RoundRobin),
            ("by_hand", Self::ByHand),
            ("DefaultPartitioner", Self::ByKey { hash: Murmur2, keyless: Sticky }),
            ("UniformStickyPartitioner", Self::Sticky),
            ("RoundRobinPartitioner", Self::RoundRobin),
        ]
    };
}

pub(super) static PRODUCER: &[Setting<ProducerConfig>] = &[
    Setting {
        name: "linger",
        java: Some("linger.ms"),
        librdkafka: &["queue.buffering.max.ms"],
        field: Field::Time { at: |it| &mut it.linger, ms: 0..=I32_MAX },
        what: "How long a batch waits for more records.",
        why: "Same as Java and librdkafka. Records that are sent shortly after each other share a batch.",
    },
    Setting {
        name: "batch_size",
        java: Some("batch.size"),
        librdkafka: &[],
        field: Field::Bytes { at: |it| &mut it.batch_size, range: 0..=I32_MAX_BYTES },
        what: "The size, before compression, at which a batch is full. A larger record gets its own batch.",
        why: "Four times Java's default, for fewer requests and better compression. The memory budget holds \
              a thousand such batches.",
    },
    Setting {
        name: "max_request_size",
        java: Some("max.request.size"),
        librdkafka: &["message.max.bytes"],
        field: Field::Bytes { at: |it| &mut it.max_request_size, range: 1000..=I32_MAX_BYTES },
        what: "The maximum size of one record before compression, and of all batches in one request.",
        why: "Same as Java. By default, brokers accept batches of up to 1,048,588 bytes \
              (`message.max.bytes`).",
    },
    Setting {
        name: "compression",
        java: Some("compression.type"),
        librdkafka: &["compression.codec"],
        field: Field::Word {
            read: |it, text| it.compression.read(text),
            show: |it| it.compression.word(),
            words: Compression::words,
        },
        what: "How record batches are compressed.",
        why: "Same as Java and librdkafka. Only you know whether CPU or network is scarce.",
    },
    Setting {
        name: "gzip_level",
        java: Some("compression.gzip.level"),
        librdkafka: &[],
        field: Field::Level { at: |it| &mut it.gzip_level, range: 1..=9, or: Some(-1) },
        what: "Compression level of gzip (KIP-390). -1 is gzip's own default.",
        why: "Same as Java.",
    },
    Setting {
        name: "lz4_level",
        java: Some("compression.lz4.level"),
        librdkafka: &[],
        field: Field::Level { at: |it| &mut it.lz4_level, range: 1..=17, or: None },
        what: "Compression level of lz4 (KIP-390).",
        why: "Same as Java.",
    },
    Setting {
        name: "zstd_level",
        java: Some("compression.zstd.level"),
        librdkafka: &[],
        field: Field::Level { at: |it| &mut it.zstd_level, range: -131_072..=22, or: None },
        what: "Compression level of zstd (KIP-390).",
        why: "Same as Java and zstd itself.",
    },
    Setting {
        name: "acks",
        java: Some("acks"),
        librdkafka: &["request.required.acks"],
        field: Field::Word {
            read: |it, text| it.acks.read(text),
            show: |it| it.acks.word(),
            words: Acks::words,
        },
        what: "Which acknowledgement a record waits for: of all in-sync replicas (`all`), of the leader only \
               (`1`), or none (`0`). Values other than `all` require `idempotence` to be off.",
        why: "Same as Java and librdkafka. An acknowledged record survives the failure of its leader.",
    },
    Setting {
        name: "idempotence",
        java: Some("enable.idempotence"),
        librdkafka: &[],
        field: Field::Flag { at: |it| &mut it.idempotence },
        what: "Whether brokers detect records that are sent twice, so that each is written once and in order \
               (KIP-98). librdkafka's default is `false`.",
        why: "Same as Java. Without idempotence, every retry may write a duplicate.",
    },
    Setting {
        name: "delivery_timeout",
        java: Some("delivery.timeout.ms"),
        librdkafka: &["message.timeout.ms"],
        field: Field::Time { at: |it| &mut it.delivery_timeout, ms: 1..=I32_MAX },
        what: "The time limit for delivering a record, from `send` on. Retries are limited by this time, not \
               by number.",
        why: "Same as Java. It is longer than the restart of a broker.",
    },
    Setting {
        name: "max_wait",
        java: Some("max.block.ms"),
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.max_wait, ms: 0..=I32_MAX },
        what: "How long a send may wait for metadata and for space in the memory budget.",
        why: "Same as Java.",
    },
    Setting {
        name: "drop_grace",
        java: None,
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.drop_grace, ms: 0..=I32_MAX },
        what: "How long a dropped producer that was not closed keeps sending the records that it has \
               accepted.",
        why: "Enough for one more attempt, and short enough for the shutdown of a service.",
    },
    Setting {
        name: "transactional_id",
        java: Some("transactional.id"),
        librdkafka: &[],
        field: Field::MaybeText { at: |it| &mut it.transactional_id },
        what: "The name of a transactional producer. A new producer fences earlier ones with the same name.",
        why: "Only the program knows which instances replace each other.",
    },
    Setting {
        name: "transaction_timeout",
        java: Some("transaction.timeout.ms"),
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.transaction_timeout, ms: 0..=I32_MAX },
        what: "After this time, the coordinator aborts a transaction and fences its producer.",
        why: "Same as Java. After a crash, readers of committed records can wait this long.",
    },
    Setting {
        name: "partitioner",
        java: Some("partitioner.class"),
        librdkafka: &["partitioner"],
        field: Field::Word {
            // Java's values are class names with their package.
            read: |it, text| it.partitioner.read(text.rsplit('.').next().unwrap_or(text)),
            show: |it| it.partitioner.word(),
            words: Partitioning::words,
        },
        what: "Chooses the [partition](crate::producer::partitioner) of records that do not name one.",
        why: "Same as Java. Most existing records with keys were placed by this partitioner.",
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the error after a change to the defaults. `expected` is its beginning, or empty for no error.
    fn check(change: impl FnOnce(&mut ProducerConfig, &mut ClientConfig), expected: &str) {
        let mut producer = ProducerConfig::default();
        let mut client = ClientConfig::default();
        change(&mut producer, &mut client);
        let found = producer.validate(&client).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(found.starts_with(expected) && found.is_empty() == expected.is_empty(), "{found}");
    }

    #[test]
    fn settings_that_contradict_each_other_are_refused() {
        check(|_, _| {}, "");
        check(
            |producer, _| producer.acks = Acks::Leader,
            "acks=1 cannot be combined with idempotence: set acks to all",
        );
        check(|producer, _| producer.acks = Acks::None, "acks=0 cannot be combined with idempotence");
        check(|producer, _| (producer.acks, producer.idempotence) = (Acks::Leader, false), "");
        check(|producer, _| producer.idempotence = false, "");
        check(
            |producer, _| producer.linger = Duration::from_millis(90_001),
            "delivery_timeout (delivery.timeout.ms), 120s, must be at least the sum of linger (linger.ms) \
             and request_timeout (request.timeout.ms), 120.001s",
        );
        check(|producer, _| producer.linger = Duration::from_secs(90), "");
        check(|_, client| client.request_timeout = Duration::from_secs(120), "delivery_timeout");
        check(
            |producer, _| producer.batch_size = (1 << 20) + 1,
            "batch_size (batch.size), 1048577 bytes, must be",
        );
        check(|_, client| client.memory_budget = 1 << 20, "");
        check(
            |producer, client| (producer.max_request_size, client.memory_budget) = (2 << 20, 1 << 20),
            "max_request_size",
        );
    }

    #[test]
    fn fields_that_are_set_directly_are_checked_as_well() {
        check(|producer, _| producer.lz4_level = 18, "lz4_level is \"18\": it must be a number from 1 to 17");
        check(
            |producer, _| producer.gzip_level = 0,
            "gzip_level is \"0\": it must be a number from 1 to 9, or -1",
        );
        check(
            |producer, _| producer.max_wait = Duration::MAX,
            "max_wait is \"18446744073709551615.999999999s\": it must be a number of milliseconds from 0 to 2147483647",
        );
    }

    #[test]
    fn each_codec_has_its_own_compression_level() {
        let level = |compression| ProducerConfig { compression, ..Default::default() }.compression_level();
        use Compression::*;
        assert_eq!(
            [None, Gzip, Snappy, Lz4, Zstd].map(level),
            [Option::None, Some(-1), Option::None, Some(9), Some(3)]
        );
    }
}
