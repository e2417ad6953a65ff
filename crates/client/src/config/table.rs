//! The table of all settings, with their names in the Java client and librdkafka.
//!
//! The defaults are not here, but in the structs that hold the values.

use super::{
    ClientConfig, ConsumerConfig, Fault, ProducerConfig,
    field::{Field, Word},
};

/// One setting, whose value is stored in `C`.
pub(super) struct Setting<C> {
    /// The builder method that sets it.
    pub(super) name: &'static str,
    /// The property of the Java client.
    pub(super) java: Option<&'static str>,
    /// The properties of librdkafka whose names differ from Java's.
    pub(super) librdkafka: &'static [&'static str],
    pub(super) field: Field<C>,
    /// The description for users.
    #[cfg_attr(not(test), expect(dead_code, reason = "it is for the page of settings"))]
    pub(super) what: &'static str,
    /// The reason for the default.
    #[cfg_attr(not(test), expect(dead_code, reason = "it is for the page of settings"))]
    pub(super) why: &'static str,
}

impl<C> Setting<C> {
    /// All properties that set it.
    pub(super) fn properties(&self) -> impl Iterator<Item = &'static str> + use<C> {
        self.java.into_iter().chain(self.librdkafka.iter().copied())
    }
}

/// A struct whose fields are settings.
pub(super) trait Section: Clone + Default + 'static {
    fn settings() -> &'static [Setting<Self>];
}

/// The faults of individual settings. Combinations are checked elsewhere.
pub(super) fn out_of_range<C: Section>(config: &C) -> Vec<Fault> {
    let mut config = config.clone();
    let wrong = C::settings().iter().filter_map(|setting| {
        if setting.field.is_valid(&mut config) {
            return None;
        }
        let (name, value) = (setting.name, setting.field.show(&mut config));
        Some(Fault(format!("{name} is {value:?}: it must be {}", setting.field.demand(1))))
    });
    wrong.collect()
}

pub(super) const I32_MAX: u64 = i32::MAX as u64;
const I32_MAX_BYTES: usize = i32::MAX as usize;

pub(super) static CLIENT: &[Setting<ClientConfig>] = &[
    Setting {
        name: "seeds",
        java: Some("bootstrap.servers"),
        librdkafka: &["metadata.broker.list"],
        field: Field::List { at: |it| &mut it.seeds },
        what: "The brokers to contact first, as `host:port`. The client finds the others through any one \
               that responds.",
        why: "There is no useful default.",
    },
    Setting {
        name: "client_id",
        java: Some("client.id"),
        librdkafka: &[],
        field: Field::Text { at: |it| &mut it.client_id },
        what: "The name of the client in the logs and quotas of brokers.",
        why: "It tells an operator at least which library connects.",
    },
    Setting {
        name: "client_rack",
        java: Some("client.rack"),
        librdkafka: &[],
        field: Field::MaybeText { at: |it| &mut it.client_rack },
        what: "The rack of the client. Consumers read from replicas in the same rack (KIP-392).",
        why: "Without a rack, consumers read from leaders, which always works.",
    },
    Setting {
        name: "memory_budget",
        java: Some("buffer.memory"),
        librdkafka: &["queue.buffering.max.kbytes", "queued.max.messages.kbytes"],
        field: Field::Bytes { at: |it| &mut it.memory_budget, range: 1 << 20..=usize::MAX },
        what: "Maximum bytes of records, responses and decompressed data in memory, for all producers and \
               consumers of the client together.",
        why: "It fits into a small container, and holds half a second of records at 100 MB/s.",
    },
    Setting {
        name: "request_timeout",
        java: Some("request.timeout.ms"),
        librdkafka: &["socket.timeout.ms"],
        field: Field::Time { at: |it| &mut it.request_timeout, ms: 1..=I32_MAX },
        what: "How long to wait for a response before the connection counts as dead.",
        why: "Same as Java. Brokers may delay the response to a produce request while replicas lag.",
    },
    Setting {
        name: "call_timeout",
        java: Some("default.api.timeout.ms"),
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.call_timeout, ms: 1..=I32_MAX },
        what: "How long a call, for example of `Admin`, may take in total, with all retries.",
        why: "Same as Java. It leaves time for a second attempt after a request has timed out.",
    },
    Setting {
        name: "connect_timeout",
        java: Some("socket.connection.setup.timeout.ms"),
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.connect_timeout, ms: 1..=I32_MAX },
        what: "How long establishing a connection may take.",
        why: "Same as Java. The connection succeeds even if the first packets are lost three times.",
    },
    Setting {
        name: "connections_max_idle",
        java: Some("connections.max.idle.ms"),
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.connections_max_idle, ms: 1..=i64::MAX as u64 },
        what: "How long a connection may stay idle before it is closed.",
        why: "Same as Java. Brokers close idle connections after ten minutes, and the client should close \
              them first.",
    },
    Setting {
        name: "retry_backoff",
        java: Some("retry.backoff.ms"),
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.retry_backoff, ms: 1..=I32_MAX },
        what: "The wait before the first retry, also when reconnecting. It doubles with each failure \
               (KIP-580) and varies randomly by up to a fifth.",
        why: "The client finds a new leader quickly, and waits longer if failures continue.",
    },
    Setting {
        name: "retry_backoff_max",
        java: Some("retry.backoff.max.ms"),
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.retry_backoff_max, ms: 1..=I32_MAX },
        what: "The longest wait between two attempts.",
        why: "The client finds a broker within a second of its return, and sends at most one attempt a \
              second until then.",
    },
    Setting {
        name: "metadata_max_age",
        java: Some("metadata.max.age.ms"),
        librdkafka: &["topic.metadata.refresh.interval.ms"],
        field: Field::Time { at: |it| &mut it.metadata_max_age, ms: 1..=I32_MAX },
        what: "After what time the metadata of topics in use is refreshed, even without a reason.",
        why: "Same as Java. Errors refresh metadata at once, so this only serves to find new partitions.",
    },
    Setting {
        name: "allow_auto_create_topics",
        java: Some("allow.auto.create.topics"),
        librdkafka: &[],
        field: Field::Flag { at: |it| &mut it.allow_auto_create_topics },
        what: "Whether brokers may create a missing topic when the client asks for it.",
        why: "A topic that is created by accident has the cluster's defaults, often with a single replica.",
    },
];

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
            words: super::Compression::words,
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
            words: super::Acks::words,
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
            words: crate::partitioner::Partitioning::words,
        },
        what: "Chooses the [partition](crate::producer::partitioner) of records that do not name one.",
        why: "Same as Java. Most existing records with keys were placed by this partitioner.",
    },
];

pub(super) static CONSUMER: &[Setting<ConsumerConfig>] = &[
    Setting {
        name: "isolation_level",
        java: Some("isolation.level"),
        librdkafka: &[],
        field: Field::Word {
            read: |it, text| it.isolation_level.read(text),
            show: |it| it.isolation_level.word(),
            words: super::IsolationLevel::words,
        },
        what: "Whether to read the records of open and aborted transactions. librdkafka's default is \
               `read_committed`.",
        why: "Same as Java. Reading does not wait for open transactions.",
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
        name: "offset_reset",
        java: Some("auto.offset.reset"),
        librdkafka: &[],
        field: Field::Word {
            read: |it, text| it.offset_reset.read(text),
            show: |it| it.offset_reset.word(),
            words: super::OffsetReset::words,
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
