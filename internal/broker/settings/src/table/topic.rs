//! The settings of topics.

use ottla_storage::{ORDER_TOPIC, ORDER_VIEW};

use super::{
    COMPRESSIONS, FOREVER, GZIP_LEVELS, LZ4_LEVELS, POLICIES, SEGMENT_SIZES, Setting, TIMESTAMP_TYPES,
    ZSTD_LEVELS,
};
use crate::{
    DEAD_LETTERS_ENABLE, LETTER_GROUP, LETTER_SOURCES, SCHEDULE_KEEP_PARTITION, SCHEDULE_TARGET,
    WAIT_FOR_GROUPS, WAIT_FOR_QUEUES, validation,
    value::{Kind, Valid},
};

/// Makes the broker refuse to delete a topic or its records on request.
pub const DELETION_PROTECTION: &str = "deletion.protection.enable";
/// Kafka 3's limit for timestamps, which Kafka 4 has only as two settings.
pub const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

const fn topic(name: &'static str, kind: Kind, default: &'static str) -> Setting {
    Setting::new(name, kind, Some(default)).dynamic()
}

/// The settings of topics, sorted by name: all those of Kafka 3.0 to 4.3.1, each with its widest range,
/// and those of ordered topics, queues, schema validation and deletion protection.
pub static TOPIC: &[Setting] = &[
    topic("cleanup.policy", Kind::List, "delete").valid(POLICIES).broker(&["log.cleanup.policy"]).doc(
        "How old records are removed. `delete`: retention deletes the oldest records. `compact`: at least the \
         last record of each key is kept; see [compaction](../use/compaction.md).",
    ),
    topic("compression.gzip.level", Kind::Int, "-1")
        .valid(GZIP_LEVELS)
        .broker(&["compression.gzip.level"])
        .doc("The gzip compression level if `compression.type` is `gzip`. -1 is the library's default."),
    topic("compression.lz4.level", Kind::Int, "9")
        .valid(LZ4_LEVELS)
        .broker(&["compression.lz4.level"])
        .doc("The lz4 compression level if `compression.type` is `lz4`. 9 is the fastest. All others take less space."),
    topic("compression.type", Kind::String, "producer")
        .valid(COMPRESSIONS)
        .broker(&["compression.type"])
        .doc(
            "How batches are compressed on disk. `producer`: as the producer sent them. With a codec or \
             `uncompressed`, the broker changes each batch that arrives in another form. This takes far more \
             time than storing it.",
        ),
    topic("compression.zstd.level", Kind::Int, "3")
        .valid(ZSTD_LEVELS)
        .broker(&["compression.zstd.level"])
        .doc("The zstd compression level if `compression.type` is `zstd`."),
    topic(validation::KEYS, Kind::Boolean, "false")
        .doc("Whether each key must name a schema of the broker's registry; see [validation](../use/schema-validation.md)."),
    topic(validation::KEY_STRATEGY, Kind::String, validation::BY_TOPIC)
        .valid(Valid::OneOf(validation::STRATEGIES))
        .doc("The [subjects](schemas.md#subjects) whose schemas a validated key may have."),
    topic(validation::VALUES, Kind::Boolean, "false")
        .doc("Whether each value must name a schema of the broker's registry; see [validation](../use/schema-validation.md)."),
    topic(validation::VALUE_STRATEGY, Kind::String, validation::BY_TOPIC)
        .valid(Valid::OneOf(validation::STRATEGIES))
        .doc("The [subjects](schemas.md#subjects) whose schemas a validated value may have."),
    topic("delete.retention.ms", Kind::Long, "86400000")
        .valid(Valid::AtLeast(0))
        .broker(&["log.cleaner.delete.retention.ms"])
        .doc("How long a compacted topic keeps a tombstone after its first cleaning, in milliseconds."),
    topic(DELETION_PROTECTION, Kind::Boolean, "false").doc(
        "Whether the broker [refuses requests](../run/security.md#protect-a-topic) to delete the topic or its records. \
         Retention and compaction go on.",
    ),
    topic(DEAD_LETTERS_ENABLE, Kind::Boolean, "false").doc("Whether share groups may send their [dead letters](../use/queues.md#dead-letters) to this topic."),
    Setting::new(LETTER_GROUP, Kind::String, None).dynamic().doc(
        "The share group whose [default dead-letter topic](queues.md#the-default-dead-letter-topic) this is, \
         with percent-encoding. The broker sets it, and it never changes.",
    ),
    Setting::new(LETTER_SOURCES, Kind::List, None).dynamic().doc(
        "The topics whose jobs are in this dead-letter topic. A reader needs `Read` on all of them. The broker \
         extends the list, and nobody can shorten it.",
    ),
    topic("file.delete.delay.ms", Kind::Long, "60000")
        .valid(Valid::AtLeast(0))
        .broker(&["log.segment.delete.delay.ms"])
        .stored_only()
        .doc(
            "How long Kafka keeps the files of a deleted segment, in milliseconds. Ottla deletes them at \
             once. Readers that still use a file keep it open.",
        ),
    topic("flush.messages", Kind::Long, FOREVER)
        .valid(Valid::AtLeast(0))
        .broker(&["log.flush.interval.messages"])
        .stored_only()
        .doc(
            "The number of records after which Kafka forces a log to disk. In Ottla, `durability` decides \
             when records are on disk.",
        ),
    topic("flush.ms", Kind::Long, FOREVER)
        .valid(Valid::AtLeast(0))
        .broker(&["log.flush.interval.ms", "log.flush.scheduler.interval.ms"])
        .stored_only()
        .doc(
            "The time after which Kafka forces a log to disk, in milliseconds. In Ottla, `durability` \
             decides when records are on disk.",
        ),
    topic("follower.replication.throttled.replicas", Kind::List, "")
        .valid(Valid::ThrottledReplicas)
        .stored_only()
        .doc("The follower replicas whose replication is throttled. A single broker has none."),
    topic("index.interval.bytes", Kind::Int, "4096")
        .valid(Valid::AtLeast(0))
        .broker(&["log.index.interval.bytes"])
        .doc(
            "The number of bytes of a segment between two entries of its offset index. A smaller value \
             makes lookups faster and the index larger.",
        ),
    Setting::new("internal.segment.bytes", Kind::Int, None)
        .dynamic()
        .stored_only()
        .internal()
        .doc("Kafka's own tests use this for segments that are smaller than `segment.bytes` allows."),
    topic("leader.replication.throttled.replicas", Kind::List, "")
        .valid(Valid::ThrottledReplicas)
        .stored_only()
        .doc(
            "The leader replicas whose replication to followers is throttled. A single broker has no \
             followers.",
        ),
    topic("local.retention.bytes", Kind::Long, "-2")
        .valid(Valid::AtLeast(-2))
        .broker(&["log.local.retention.bytes"])
        .doc(
            "How many bytes of a tiered partition stay on the disk. With a negative value, segments stay until \
             the disk needs their space.",
        ),
    topic("local.retention.ms", Kind::Long, "-2")
        .valid(Valid::AtLeast(-2))
        .broker(&["log.local.retention.ms"])
        .doc(
            "How long the segments of a tiered partition stay on the disk, in milliseconds. With a negative \
             value, they stay until the disk needs their space.",
        ),
    topic("max.compaction.lag.ms", Kind::Long, FOREVER)
        .valid(Valid::AtLeast(1))
        .broker(&["log.cleaner.max.compaction.lag.ms"])
        .doc("The maximum time before a record of a compacted topic is compacted, in milliseconds."),
    topic("max.decompressed.message.bytes", Kind::Int, "2147483639")
        .valid(Valid::Between(1, 2_147_483_639))
        .stored_only()
        .doc("Kafka's limit for a decompressed record. Ottla does not apply it, so a lower value is refused."),
    topic("max.message.bytes", Kind::Int, "1048588")
        .valid(Valid::AtLeast(0))
        .broker(&["message.max.bytes"])
        .doc(
            "The maximum size of a record batch as the producer sends it, compressed or not, in bytes. \
             Values above the [limit for batches](limits.md#requests) count as that limit.",
        ),
    topic("message.downconversion.enable", Kind::Boolean, "true")
        .broker(&["log.message.downconversion.enable"])
        .doc(
            "Whether records are converted for consumers that read older formats (clients older than \
             Kafka 0.11). If false, these clients get the error UNSUPPORTED_VERSION.",
        ),
    topic("message.format.version", Kind::String, "3.0-IV1")
        .stored_only()
        .doc("The format in which Kafka 2 stores records. Ottla always stores the newest one."),
    topic("message.timestamp.after.max.ms", Kind::Long, "3600000")
        .valid(Valid::AtLeast(0))
        .broker(&["log.message.timestamp.after.max.ms"])
        .doc(
            "How far in the future a record's timestamp may be, in milliseconds, if \
             `message.timestamp.type` is `CreateTime`.",
        ),
    topic("message.timestamp.before.max.ms", Kind::Long, FOREVER)
        .valid(Valid::AtLeast(0))
        .broker(&["log.message.timestamp.before.max.ms"])
        .doc(
            "How far in the past a record's timestamp may be, in milliseconds, if \
             `message.timestamp.type` is `CreateTime`.",
        ),
    Setting::new(TIMESTAMP_DIFFERENCE, Kind::Long, None)
        .dynamic()
        .valid(Valid::AtLeast(0))
        .broker(&["log.message.timestamp.difference.max.ms"])
        .doc(
            "Kafka 3's limit for both directions. It replaces `message.timestamp.after.max.ms` and \
             `message.timestamp.before.max.ms` where these are not set, or are unlimited.",
        ),
    topic("message.timestamp.type", Kind::String, "CreateTime")
        .valid(TIMESTAMP_TYPES)
        .broker(&["log.message.timestamp.type"])
        .doc(
            "Whether records keep the producer's timestamps or get the time at which the broker appends \
             them.",
        ),
    topic("min.cleanable.dirty.ratio", Kind::Double, "0.5")
        .valid(Valid::Between(0, 1))
        .broker(&["log.cleaner.min.cleanable.ratio"])
        .doc("The minimum ratio of new data in a compacted log before it is compacted again."),
    topic("min.compaction.lag.ms", Kind::Long, "0")
        .valid(Valid::AtLeast(0))
        .broker(&["log.cleaner.min.compaction.lag.ms"])
        .doc("The minimum time before a record of a compacted topic is compacted, in milliseconds."),
    topic("min.insync.replicas", Kind::Int, "1")
        .valid(Valid::AtLeast(1))
        .broker(&["min.insync.replicas"])
        .stored_only()
        .doc(
            "The number of replicas that must have a record before it is acknowledged with `acks=all`. \
             Values above the number of replicas count as that number, which is 1 with a single broker.",
        ),
    Setting::new(ORDER_TOPIC, Kind::String, None).dynamic().doc(
        "The [ordered topic](../use/ordered-topics.md) of which this topic is the view. The broker sets it, and it \
         never changes.",
    ),
    Setting::new(ORDER_VIEW, Kind::String, None).dynamic().doc(
        "Makes a new topic [ordered](../use/ordered-topics.md). The broker creates a read-only topic with this name, \
         which has all its records in one order. It can be set only when the topic is created.",
    ),
    topic("preallocate", Kind::Boolean, "false").broker(&["log.preallocate"]).stored_only().doc(
        "Whether Kafka allocates a new segment's full size on disk at once. In Ottla, segments grow \
             as needed.",
    ),
    topic("remote.copy.lag.bytes", Kind::Long, "-1")
        .valid(Valid::AtLeast(-1))
        .stored_only()
        .doc("Kafka delays the upload of segments by this much. Ottla copies all records at once."),
    topic("remote.copy.lag.ms", Kind::Long, "0")
        .valid(Valid::AtLeast(-1))
        .stored_only()
        .doc("Kafka delays the upload of segments by this much. Ottla copies all records at once."),
    topic("remote.log.copy.disable", Kind::Boolean, "false")
        .doc("Whether a tiered topic keeps all further segments on the disk. The bucket still gets its copy."),
    topic("remote.log.delete.on.disable", Kind::Boolean, "false")
        .doc("Whether turning tiering off deletes the records that are only in the bucket, or downloads them."),
    topic("remote.storage.enable", Kind::Boolean, "false")
        .doc("Whether old segments may leave the disk, and stay only in the bucket. Needs `bucket.url`."),
    topic("retention.bytes", Kind::Long, "-1").broker(&["log.retention.bytes"]).doc(
        "The minimum size that each partition keeps, in bytes. Its oldest segments are deleted if the \
         remaining ones still hold this many bytes. A negative value keeps all records, and so does a \
         `cleanup.policy` without `delete`.",
    ),
    topic("retention.ms", Kind::Long, "604800000")
        .valid(Valid::AtLeast(-1))
        .broker(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"])
        .doc(
            "How long records are kept, in milliseconds. A segment is deleted when its newest record is older. \
             -1 keeps all records, and so does a `cleanup.policy` without `delete`.",
        ),
    topic(WAIT_FOR_GROUPS, Kind::List, "").doc(
        "Retention and compaction [keep the records](../use/retention.md#keep-records-until-groups-have-read-them) that \
         one of these groups has not read. `log.retention.disk.percent` then leaves the topic alone.",
    ),
    topic(WAIT_FOR_QUEUES, Kind::Boolean, "false").doc(
        "Whether retention and compaction [keep the records](queues.md#keep-unfinished-jobs) that a share \
         group has not finished. `log.retention.disk.percent` then leaves the topic alone.",
    ),
    Setting::new(SCHEDULE_KEEP_PARTITION, Kind::Boolean, None).dynamic().doc(
        "Whether a scheduled record [keeps the partition](queues.md#partitions) that its producer has chosen. \
         By default, it does if the target has equally many partitions. Otherwise it goes where the target has \
         its key.",
    ),
    Setting::new(SCHEDULE_TARGET, Kind::String, None).dynamic().valid(Valid::TopicName).doc(
        "The broker passes each record on to this topic [at the time](../use/schedules.md) in its header \
         `deliver-at` or `deliver-after`. Setting it needs the permission to write to that topic, and to read this one.",
    ),
    topic(validation::FORMATS, Kind::Boolean, "false").doc(
        "Whether [validated](../use/schema-validation.md) keys and values must also fit each `format` of their JSON \
         Schemas. It implies `schema.validation.payload`.",
    ),
    topic(validation::PAYLOADS, Kind::Boolean, "false").doc(
        "Whether [validated](../use/schema-validation.md) keys and values must also fit their schemas. It has no \
         effect without `confluent.key.schema.validation` or `confluent.value.schema.validation`.",
    ),
    topic("segment.bytes", Kind::Int, "1073741824")
        .valid(SEGMENT_SIZES)
        .broker(&["log.segment.bytes"])
        .doc(
            "The size at which a segment is closed and the next one begins, in bytes. `retention.bytes` \
             deletes whole segments. Values below 1 MiB count as 1 MiB; use `segment.ms` to close segments \
             sooner.",
        ),
    topic("segment.index.bytes", Kind::Int, "10485760")
        .valid(Valid::AtLeast(0))
        .broker(&["log.index.size.max.bytes"])
        .stored_only()
        .doc("The maximum size of a segment's index in Kafka. In Ottla, an index grows with its segment."),
    topic("segment.jitter.ms", Kind::Long, "0")
        .valid(Valid::AtLeast(0))
        .broker(&["log.roll.jitter.ms", "log.roll.jitter.hours"])
        .doc(
            "The maximum time by which a partition begins its segments earlier than `segment.ms` says, in \
             milliseconds. Each partition has its own time, so that not all of them begin a segment at once.",
        ),
    topic("segment.ms", Kind::Long, "604800000")
        .valid(Valid::AtLeast(1))
        .broker(&["log.roll.ms", "log.roll.hours"])
        .doc(
            "How long records are appended to a segment before the next one begins, in milliseconds. \
             After that, retention can delete the segment. With `retention.ms`, a large segment ends \
             after 22 hours.",
        ),
    topic("unclean.leader.election.enable", Kind::Boolean, "false")
        .broker(&["unclean.leader.election.enable"])
        .stored_only()
        .doc(
            "Whether a replica that is not in sync may become the leader. A single broker has no other \
             replicas.",
        ),
];
