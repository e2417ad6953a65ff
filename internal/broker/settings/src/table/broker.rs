//! The settings of the broker.

use super::{
    COMPRESSIONS, FOREVER, GZIP_LEVELS, LZ4_LEVELS, MIB, POLICIES, SEGMENT_SIZES, Setting, TIMESTAMP_TYPES,
    ZSTD_LEVELS,
};
use crate::{
    BUDGET_BYTES_MIN,
    value::{Kind, Valid},
};

const AUTHORIZERS: Valid = Valid::OneOf(&[
    "",
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
]);
const MECHANISMS: Valid = Valid::OneOf(&["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]);
const ASSIGNORS: Valid = Valid::OneOf(&["uniform", "range"]);
/// At least 1, or -1 for no limit.
const UNLIMITED_INT: Valid = Valid::BetweenOr(1, i32::MAX as i64, -1);
/// The same for long numbers.
const UNLIMITED_LONG: Valid = Valid::BetweenOr(1, i64::MAX, -1);

const fn broker(name: &'static str, kind: Kind, default: &'static str) -> Setting {
    Setting::new(name, kind, Some(default))
}

/// A setting that Kafka's tools and scripts change while a broker runs, and that has no meaning here.
const fn meaningless(name: &'static str, kind: Kind) -> Setting {
    Setting::new(name, kind, None)
        .dynamic()
        .stored_only()
        .internal()
        .doc("Kafka uses it for its own threads, caches and files. It has no meaning here.")
}

/// A limit for the copying of replicas, which `kafka-reassign-partitions` sets.
const fn throttle(name: &'static str) -> Setting {
    broker(name, Kind::Long, FOREVER).valid(Valid::AtLeast(0)).dynamic().stored_only().internal().doc(
        "The maximum rate at which replicas are copied, in bytes per second. A single broker copies none.",
    )
}

/// The settings of the broker: those of Kafka that have a meaning here, sorted by name, then Ottla's own.
pub static BROKER: &[Setting] = &[
    broker("allow.everyone.if.no.acl.found", Kind::Boolean, "false").doc(
        "Whether an operation is allowed on a resource that no permission names. It only counts if permissions are \
         checked.",
    ),
    broker("authorizer.class.name", Kind::String, "").valid(AUTHORIZERS).doc(
        "Whether permissions (ACLs) are checked: one of Kafka's authorizers turns this on. It is always on if clients \
         authenticate. What is not permitted is denied.",
    ),
    broker("auto.create.topics.enable", Kind::Boolean, "true")
        .dynamic().doc("Whether a topic is created when a producer or consumer requests it and it does not exist."),
    Setting::new("broker.rack", Kind::String, None).doc("The zone of this broker, which clients see as its rack. `--zone` sets it too."),
    broker("compression.gzip.level", Kind::Int, "-1")
        .valid(GZIP_LEVELS)
        .dynamic()
        .doc("The `compression.gzip.level` of topics that do not set it."),
    broker("compression.lz4.level", Kind::Int, "9")
        .valid(LZ4_LEVELS)
        .dynamic()
        .doc("The `compression.lz4.level` of topics that do not set it."),
    broker("compression.type", Kind::String, "producer")
        .valid(COMPRESSIONS)
        .dynamic()
        .doc("The `compression.type` of topics that do not set it."),
    broker("compression.zstd.level", Kind::Int, "3")
        .valid(ZSTD_LEVELS)
        .dynamic()
        .doc("The `compression.zstd.level` of topics that do not set it."),
    broker("connection.failed.authentication.delay.ms", Kind::Int, "100").valid(Valid::AtLeast(0)).doc(
        "How long the broker waits before it answers a failed authentication, in milliseconds.",
    ),
    broker("connections.max.idle.ms", Kind::Long, "600000").doc(
        "The time after which a connection without requests is closed, in milliseconds. A negative value \
         keeps such connections open.",
    ),
    broker("connections.max.reauth.ms", Kind::Long, "0").doc(
        "The time after which clients must authenticate again, in milliseconds. With 0, they need not, except that a \
         session with OAUTHBEARER ends with its token.",
    ),
    broker("controller.quota.window.num", Kind::Int, "11").valid(Valid::AtLeast(1)).doc(
        "The same as `quota.window.num` for `controller_mutation_rate`. Here, an idle client can use all windows at once.",
    ),
    broker("controller.quota.window.size.seconds", Kind::Int, "1")
        .valid(Valid::AtLeast(1))
        .doc("The length of a window for `controller_mutation_rate`."),
    broker("default.replication.factor", Kind::Int, "1").valid(Valid::Between(1, 32_767)).dynamic().doc(
        "The replication factor of topics that are created without one. Values above the number of \
         brokers are reduced to that number, unless `strict.replication` is set. In a cluster, the default is 3.",
    ),
    broker("delete.topic.enable", Kind::Boolean, "true").dynamic().doc("Whether topics can be deleted."),
    broker("errors.deadletterqueue.auto.create.topics.enable", Kind::Boolean, "false").dynamic().doc("Whether the broker creates a missing topic for dead letters."),
    broker("errors.deadletterqueue.topic.name.prefix", Kind::String, "dlq.").dynamic().doc("The name of a topic for dead letters must begin with this."),
    broker("fetch.max.bytes", Kind::Int, "57671680").valid(Valid::AtLeast(1024)).dynamic().doc(
        "The maximum size of the records in the answer to one fetch, in bytes, whatever the client \
             requests.",
    ),
    throttle("follower.replication.throttled.rate"),
    broker("group.consumer.assignment.interval.ms", Kind::Int, "1000")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc(
            "The minimum time between two target assignments of a KIP-848 group, in milliseconds. Members \
         that join shortly after one another then get one common assignment. A group that was empty gets \
         its first assignment at once.",
        ),
    broker("group.consumer.assignors", Kind::List, "uniform,range").valid(ASSIGNORS).dynamic().doc(
        "The assignors that members of KIP-848 groups can request. The first one is used if no member \
         requests any.",
    ),
    broker("group.consumer.heartbeat.interval.ms", Kind::Int, "5000")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The interval at which members of KIP-848 groups send heartbeats, in milliseconds."),
    broker("group.consumer.max.assignment.interval.ms", Kind::Int, "15000")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The maximum `consumer.assignment.interval.ms` that a client can give to a group."),
    broker("group.consumer.max.heartbeat.interval.ms", Kind::Int, "15000")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The maximum `consumer.heartbeat.interval.ms` that a client can give to a group."),
    broker("group.consumer.max.session.timeout.ms", Kind::Int, "60000")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The maximum `consumer.session.timeout.ms` that a client can give to a group."),
    broker("group.consumer.max.size", Kind::Int, "2147483647")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The maximum number of members of a KIP-848 group."),
    broker("group.consumer.min.assignment.interval.ms", Kind::Int, "0")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The minimum `consumer.assignment.interval.ms` that a client can give to a group."),
    broker("group.consumer.min.heartbeat.interval.ms", Kind::Int, "5000")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The minimum `consumer.heartbeat.interval.ms` that a client can give to a group."),
    broker("group.consumer.min.session.timeout.ms", Kind::Int, "45000")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The minimum `consumer.session.timeout.ms` that a client can give to a group."),
    broker("group.consumer.session.timeout.ms", Kind::Int, "45000").valid(Valid::AtLeast(1)).dynamic().doc(
        "The time without a heartbeat after which a member of a KIP-848 group is removed, in \
         milliseconds. More than twice `group.consumer.heartbeat.interval.ms` tolerates one lost \
         heartbeat.",
    ),
    broker("group.initial.rebalance.delay.ms", Kind::Int, "0").valid(Valid::AtLeast(0)).dynamic().doc(
        "How long a classic group that was empty waits for more members after the first one has joined, in \
         milliseconds. Kafka's default is 3000, which saves a large service some rebalances when it starts, \
         but delays every other consumer by three seconds. In Ottla, a rebalance takes only milliseconds, \
         so the default is 0. Use 3000 if hundreds of members start together.",
    ),
    broker("group.max.session.timeout.ms", Kind::Int, "1800000")
        .valid(Valid::AtLeast(0))
        .dynamic().doc("The maximum session timeout that a member of a classic group can request, in milliseconds."),
    broker("group.max.size", Kind::Int, "2147483647")
        .valid(Valid::AtLeast(1))
        .dynamic().doc("The maximum number of members of a classic group."),
    broker("group.min.session.timeout.ms", Kind::Int, "6000")
        .valid(Valid::AtLeast(0))
        .dynamic().doc("The minimum session timeout that a member of a classic group can request, in milliseconds."),
    broker("group.share.delivery.count.limit", Kind::Int, "5").valid(Valid::Between(2, 10)).dynamic().doc("How often a share group gets a record before it gives up."),
    broker("group.share.heartbeat.interval.ms", Kind::Int, "5000").valid(Valid::AtLeast(1)).dynamic().doc("The interval at which members of share groups send heartbeats."),
    broker("group.share.max.delivery.count.limit", Kind::Int, "10").valid(Valid::Between(5, 25)).dynamic().doc("The maximum `share.delivery.count.limit` that a client can give to a group."),
    broker("group.share.max.heartbeat.interval.ms", Kind::Int, "15000").valid(Valid::AtLeast(1)).dynamic().doc("The maximum `share.heartbeat.interval.ms` that a client can give to a group."),
    broker("group.share.max.partition.max.record.locks", Kind::Int, "4000").valid(Valid::Between(2000, 10_000)).dynamic().doc("The maximum `share.partition.max.record.locks` that a client can give to a group."),
    broker("group.share.max.record.lock.duration.ms", Kind::Int, "60000").valid(Valid::Between(30_000, 3_600_000)).dynamic().doc("The maximum `share.record.lock.duration.ms` that a client can give to a group."),
    broker("group.share.max.session.timeout.ms", Kind::Int, "60000").valid(Valid::AtLeast(1)).dynamic().doc("The maximum `share.session.timeout.ms` that a client can give to a group."),
    broker("group.share.max.share.sessions", Kind::Int, "2000").valid(Valid::AtLeast(1)).dynamic().doc("How many members of share groups may fetch from this broker."),
    broker("group.share.max.size", Kind::Int, "200").valid(Valid::Between(1, 1000)).dynamic().doc("The maximum number of members of a share group."),
    broker("group.share.min.delivery.count.limit", Kind::Int, "2").valid(Valid::Between(2, 5)).dynamic().doc("The minimum `share.delivery.count.limit` that a client can give to a group."),
    broker("group.share.min.heartbeat.interval.ms", Kind::Int, "5000").valid(Valid::AtLeast(1)).dynamic().doc("The minimum `share.heartbeat.interval.ms` that a client can give to a group."),
    broker("group.share.min.partition.max.record.locks", Kind::Int, "100").valid(Valid::Between(100, 2000)).dynamic().doc("The minimum `share.partition.max.record.locks` that a client can give to a group."),
    broker("group.share.min.record.lock.duration.ms", Kind::Int, "15000").valid(Valid::Between(1000, 30_000)).dynamic().doc("The minimum `share.record.lock.duration.ms` that a client can give to a group."),
    broker("group.share.min.session.timeout.ms", Kind::Int, "45000").valid(Valid::AtLeast(1)).dynamic().doc("The minimum `share.session.timeout.ms` that a client can give to a group."),
    broker("group.share.partition.max.record.locks", Kind::Int, "2000").valid(Valid::Between(100, 10_000)).dynamic().doc("How many unfinished records a share group may have in a partition."),
    broker("group.share.record.lock.duration.ms", Kind::Int, "30000").valid(Valid::Between(1000, 3_600_000)).dynamic().doc("How long a member of a share group may keep a record."),
    broker("group.share.session.timeout.ms", Kind::Int, "45000").valid(Valid::AtLeast(1)).dynamic().doc("The time without a heartbeat after which a member of a share group is removed."),
    broker("group.streams.assignment.interval.ms", Kind::Int, "1000")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The minimum time between two assignments of a streams group."),
    broker("group.streams.heartbeat.interval.ms", Kind::Int, "5000")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The interval at which the members of a streams group send heartbeats."),
    broker("group.streams.initial.rebalance.delay.ms", Kind::Int, "3000")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("How long an empty streams group waits for more members before it assigns tasks."),
    broker("group.streams.max.assignment.interval.ms", Kind::Int, "15000")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The maximum `streams.assignment.interval.ms` that a client can give to a group."),
    broker("group.streams.max.heartbeat.interval.ms", Kind::Int, "15000")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The maximum `streams.heartbeat.interval.ms` that a client can give to a group."),
    broker("group.streams.max.session.timeout.ms", Kind::Int, "60000")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The maximum `streams.session.timeout.ms` that a client can give to a group."),
    broker("group.streams.max.size", Kind::Int, "2147483647")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The maximum number of members of a streams group."),
    broker("group.streams.max.standby.replicas", Kind::Int, "2")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The maximum `streams.num.standby.replicas` that a client can give to a group."),
    broker("group.streams.min.assignment.interval.ms", Kind::Int, "0")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The minimum `streams.assignment.interval.ms` that a client can give to a group."),
    broker("group.streams.min.heartbeat.interval.ms", Kind::Int, "5000")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The minimum `streams.heartbeat.interval.ms` that a client can give to a group."),
    broker("group.streams.min.session.timeout.ms", Kind::Int, "45000")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The minimum `streams.session.timeout.ms` that a client can give to a group."),
    broker("group.streams.num.standby.replicas", Kind::Int, "0")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("How many standbys each stateful task of a streams group has."),
    broker("group.streams.session.timeout.ms", Kind::Int, "45000")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The time without a heartbeat after which a member of a streams group is removed."),
    throttle("leader.replication.throttled.rate"),
    broker("listener.security.protocol.map", Kind::String, "").doc(
        "The protocols of listeners that are not named after one, such as `INTERNAL:PLAINTEXT,EXTERNAL:SASL_SSL`.",
    ),
    broker("log.cleaner.backoff.ms", Kind::Long, "15000")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("How long [compaction](../use/compaction.md) pauses when no partition needs it, in milliseconds."),
    broker("log.cleaner.delete.retention.ms", Kind::Long, "86400000")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The `delete.retention.ms` of topics that do not set it."),
    broker("log.cleaner.io.max.bytes.per.second", Kind::Double, "1.7976931348623157E308")
        .dynamic()
        .doc("How many bytes compaction may read and write in a second. There is no limit by default."),
    broker("log.cleaner.max.compaction.lag.ms", Kind::Long, FOREVER)
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The `max.compaction.lag.ms` of topics that do not set it."),
    broker("log.cleaner.min.cleanable.ratio", Kind::Double, "0.5")
        .valid(Valid::Between(0, 1))
        .dynamic()
        .doc("The `min.cleanable.dirty.ratio` of topics that do not set it."),
    broker("log.cleaner.min.compaction.lag.ms", Kind::Long, "0")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The `min.compaction.lag.ms` of topics that do not set it."),
    broker("log.cleanup.policy", Kind::List, "delete")
        .valid(POLICIES)
        .dynamic()
        .doc("The `cleanup.policy` of topics that do not set it."),
    broker("log.flush.interval.messages", Kind::Long, FOREVER)
        .valid(Valid::AtLeast(1))
        .dynamic()
        .stored_only()
        .doc("The `flush.messages` of topics that do not set it."),
    Setting::new("log.flush.interval.ms", Kind::Long, None).dynamic().stored_only().doc(
        "The `flush.ms` of topics that do not set it. The default is the value of \
         `log.flush.scheduler.interval.ms`.",
    ),
    broker("log.flush.scheduler.interval.ms", Kind::Long, FOREVER)
        .dynamic()
        .stored_only()
        .doc("The `flush.ms` of topics that do not set it. It is ignored if `log.flush.interval.ms` is set."),
    broker("log.index.interval.bytes", Kind::Int, "4096")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The `index.interval.bytes` of topics that do not set it."),
    broker("log.index.size.max.bytes", Kind::Int, "10485760")
        .valid(Valid::AtLeast(4))
        .dynamic()
        .stored_only()
        .doc("The `segment.index.bytes` of topics that do not set it."),
    broker("log.local.retention.bytes", Kind::Long, "-2")
        .valid(Valid::AtLeast(-2))
        .dynamic()
        .doc("The `local.retention.bytes` of topics that do not set it."),
    broker("log.local.retention.ms", Kind::Long, "-2")
        .valid(Valid::AtLeast(-2))
        .dynamic()
        .doc("The `local.retention.ms` of topics that do not set it."),
    broker("log.message.downconversion.enable", Kind::Boolean, "true")
        .dynamic()
        .doc("The `message.downconversion.enable` of topics that do not set it."),
    broker("log.message.timestamp.after.max.ms", Kind::Long, "3600000")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The `message.timestamp.after.max.ms` of topics that do not set it."),
    broker("log.message.timestamp.before.max.ms", Kind::Long, FOREVER)
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The `message.timestamp.before.max.ms` of topics that do not set it."),
    Setting::new("log.message.timestamp.difference.max.ms", Kind::Long, None)
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc("The `message.timestamp.difference.max.ms` of topics that do not set it."),
    broker("log.message.timestamp.type", Kind::String, "CreateTime")
        .valid(TIMESTAMP_TYPES)
        .dynamic()
        .doc("The `message.timestamp.type` of topics that do not set it."),
    broker("log.preallocate", Kind::Boolean, "false")
        .dynamic()
        .stored_only()
        .doc("The `preallocate` of topics that do not set it."),
    broker("log.retention.bytes", Kind::Long, "-1")
        .dynamic()
        .doc("The `retention.bytes` of topics that do not set it. A negative value keeps all records."),
    broker("log.retention.check.interval.ms", Kind::Long, "300000")
        .valid(Valid::AtLeast(1))
        .doc("The interval between checks for segments that retention can delete, in milliseconds."),
    Setting::new("log.retention.disk.percent", Kind::Int, None).valid(Valid::Between(1, 99)).doc(
        "The most that the disk of the data directory may hold, in percent of its size. When it holds more, the \
         broker [deletes old segments](monitoring.md#when-the-disk-is-full), whatever their `retention.ms` and `retention.bytes` say. \
         The broker also rolls segments before they reach `segment.bytes`, so even the newest records can go. \
         It spares what queues and live groups have not read, and refuses a topic whose backlog fills the disk. \
         Topics without `delete` in their `cleanup.policy` keep their records. New files of other programs count \
         after an hour, or when the disk is almost full. There is no limit by default.",
    ),
    broker("log.retention.hours", Kind::Int, "168").valid(UNLIMITED_INT).dynamic().doc(
        "The `retention.ms` of topics that do not set it, in hours. It is ignored if `log.retention.minutes` or \
         `log.retention.ms` is set. -1 keeps all records.",
    ),
    Setting::new("log.retention.minutes", Kind::Int, None).valid(UNLIMITED_INT).dynamic().doc(
        "The `retention.ms` of topics that do not set it, in minutes. It is ignored if `log.retention.ms` is \
         set. The default is the value of `log.retention.hours`.",
    ),
    Setting::new("log.retention.ms", Kind::Long, None).valid(UNLIMITED_LONG).dynamic().doc(
        "The `retention.ms` of topics that do not set it. The default is the value of `log.retention.minutes`.",
    ),
    broker("log.retention.paused", Kind::Boolean, "false").dynamic().doc(
        "With `true`, no topic deletes records because of its `retention.ms` or `retention.bytes`. A restore with \
         `--at` sets it. Compaction and `log.retention.disk.percent` go on.",
    ),
    broker("log.roll.hours", Kind::Int, "168").valid(Valid::AtLeast(1)).dynamic().doc(
        "The `segment.ms` of topics that do not set it, in hours. It is ignored if `log.roll.ms` is \
             set.",
    ),
    broker("log.roll.jitter.hours", Kind::Int, "0").valid(Valid::AtLeast(0)).dynamic().doc(
        "The `segment.jitter.ms` of topics that do not set it, in hours. It is ignored if `log.roll.jitter.ms` \
         is set.",
    ),
    Setting::new("log.roll.jitter.ms", Kind::Long, None).valid(Valid::AtLeast(0)).dynamic().doc(
        "The `segment.jitter.ms` of topics that do not set it. The default is the value of \
         `log.roll.jitter.hours`.",
    ),
    Setting::new("log.roll.ms", Kind::Long, None)
        .valid(Valid::AtLeast(1))
        .dynamic()
        .doc("The `segment.ms` of topics that do not set it. The default is the value of `log.roll.hours`."),
    broker("log.segment.bytes", Kind::Int, "1073741824")
        .valid(SEGMENT_SIZES)
        .dynamic()
        .doc("The `segment.bytes` of topics that do not set it."),
    broker("log.segment.delete.delay.ms", Kind::Long, "60000")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .stored_only()
        .doc("The `file.delete.delay.ms` of topics that do not set it."),
    broker("max.connection.creation.rate", Kind::Int, "2147483647").valid(Valid::AtLeast(0)).dynamic().doc(
        "How many connections per second the broker accepts. Above this rate, new connections wait, each up to \
         `quota.window.size.seconds`.",
    ),
    broker("max.connections", Kind::Int, "2147483647")
        .valid(Valid::AtLeast(0))
        .dynamic()
        .doc(
        "The maximum number of open connections. At least 10 are always allowed, so that the setting can change again.",
    ),
    broker("max.connections.per.ip", Kind::Int, "2147483647").valid(Valid::AtLeast(0)).dynamic().doc(
        "The maximum number of open connections from one address. 0 admits only the addresses in \
         `max.connections.per.ip.overrides`. If there are none, each address may have one connection. Loopback \
         addresses may always have five.",
    ),
    broker("max.connections.per.ip.overrides", Kind::String, "").valid(Valid::CountByAddress).dynamic().doc(
        "Other limits for single addresses: `127.0.0.1:200,10.0.0.7:5`. Names of hosts are refused.",
    ),
    broker("max.incremental.fetch.session.cache.slots", Kind::Int, "1000")
        .valid(Valid::AtLeast(0))
        .doc("The maximum number of incremental fetch sessions (KIP-227) that the broker keeps."),
    broker("message.max.bytes", Kind::Int, "1048588").valid(Valid::AtLeast(0)).dynamic().doc(
        "The `max.message.bytes` of topics that do not set it. Values above the [limit for batches](limits.md#requests) \
         count as that limit.",
    ),
    broker("min.insync.replicas", Kind::Int, "1")
        .valid(Valid::AtLeast(1))
        .dynamic()
        .stored_only()
        .doc("The `min.insync.replicas` of topics that do not set it."),
    broker("node.id", Kind::Int, "0")
        .valid(Valid::AtLeast(0))
        .aliases(&["broker.id"])
        .doc("The id by which clients know this broker. In a cluster, a broker without one takes the lowest free id. `--node-id` sets it too."),
    Setting::new("num.network.threads", Kind::Int, None).valid(Valid::AtLeast(1)).doc(
        "The number of threads that serve connections, at most 62. The default is one fewer than the \
         number of cores, but at least one. If a listener has TLS, it is the number of cores. \
         With one thread per core, many small requests are up to a \
         quarter faster if the clients run on other machines, and slower if they run on the same one.",
    ),
    broker("num.partitions", Kind::Int, "1")
        // One request creates no more partitions.
        .valid(Valid::Between(1, 10_000))
        .dynamic().doc("The number of partitions of a new topic if the client does not give one."),
    broker("offset.metadata.max.bytes", Kind::Int, "4096")
        .valid(Valid::AtLeast(0))
        .dynamic().doc("The maximum size of the metadata that a client commits with an offset, in bytes."),
    broker("offsets.retention.check.interval.ms", Kind::Long, "600000")
        .valid(Valid::AtLeast(1))
        .doc("The interval between checks for expired offsets, in milliseconds."),
    broker("offsets.retention.minutes", Kind::Int, "10080").valid(Valid::AtLeast(1)).doc(
        "How long unused offsets are kept, in minutes (KIP-211). They stay while records wait for their group. \
         Unless you set this, they also stay afterwards, in up to 1,000 groups per broker. For a group without members, the time \
         starts when the last member leaves. In a group with members, the time of a topic that no \
         member subscribes to starts with its commit.",
    ),
    broker("producer.id.expiration.ms", Kind::Int, "86400000").valid(Valid::AtLeast(1)).dynamic().doc(
        "How long the broker remembers the last batches of an idempotent producer that has stopped \
         sending, in milliseconds.",
    ),
    throttle("replica.alter.log.dirs.io.max.bytes.per.second"),
    broker("quota.window.num", Kind::Int, "11").valid(Valid::AtLeast(1)).doc(
        "The number of windows for the [quotas](../run/quotas.md) of clients. A client that was idle can use its quota for all \
         windows but one at once.",
    ),
    broker("quota.window.size.seconds", Kind::Int, "1")
        .valid(Valid::AtLeast(1))
        .doc("The length of a window for the quotas of clients."),
    broker("sasl.enabled.mechanisms", Kind::List, "SCRAM-SHA-256,SCRAM-SHA-512").valid(MECHANISMS).doc(
        "The mechanisms with which clients of listeners with SASL can authenticate.",
    ),
    broker("sasl.oauthbearer.clock.skew.seconds", Kind::Int, "30")
        .valid(Valid::AtLeast(0))
        .doc("How far the clock of the identity provider may differ from the broker's, in seconds."),
    broker("sasl.oauthbearer.expected.audience", Kind::List, "").doc(
        "The recipients of tokens. The claim `aud` of a token must name one of them. Without this setting, a token \
         must not have that claim.",
    ),
    Setting::new("sasl.oauthbearer.expected.issuer", Kind::String, None)
        .doc("The claim `iss` that each token must have. `*` accepts every issuer. Keys from a server need this setting. \
              Without it, a token must not have that claim."),
    broker("sasl.oauthbearer.jwks.endpoint.refresh.ms", Kind::Long, "3600000").valid(Valid::AtLeast(0)).doc(
        "The interval at which the broker reads the keys of the identity provider, in milliseconds. It also reads \
         them when a token names an unknown key.",
    ),
    broker("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Kind::Long, "10000")
        .valid(Valid::AtLeast(0))
        .doc("The upper limit of `sasl.oauthbearer.jwks.endpoint.retry.backoff.ms` after doubling, in milliseconds."),
    broker("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Kind::Long, "100").valid(Valid::AtLeast(0)).doc(
        "The minimum time between two attempts to read the keys, in milliseconds. It doubles after each attempt that \
         finds no new keys.",
    ),
    Setting::new("sasl.oauthbearer.jwks.endpoint.url", Kind::String, None).doc(
        "The address of the identity provider's public keys, a JWKS document of at most 1 MiB: `https://HOST/PATH`, \
         or `file:///PATH`. Clients can use OAUTHBEARER only if it is set. The algorithms are RS256, RS384, RS512, \
         PS256, PS384, PS512, ES256, ES384 and EdDSA. For HTTPS, the broker trusts the certificate authorities of \
         the system, or those in the file that the variable `SSL_CERT_FILE` names.",
    ),
    broker("sasl.oauthbearer.scope.claim.name", Kind::String, "scope")
        .doc("It has no effect, because the scopes of a token give no permissions."),
    broker("sasl.oauthbearer.sub.claim.name", Kind::String, "sub")
        .doc("The claim with the name of the user."),
    Setting::new("sasl.oauthbearer.user.prefix", Kind::String, None).doc(
        "A text that the broker puts before the user name of each token, so that [no token names another user](security.md#keep-user-names-apart). Without it, the broker refuses such a token. An empty text lets it log in as that user.",
    ),
    broker("socket.request.max.bytes", Kind::Int, "104857600").valid(Valid::AtLeast(1)).doc(
        "The maximum size of a request, in bytes. It is at most 100 MiB.",
    ),
    broker("ssl.cipher.suites", Kind::List, "").doc(
        "The cipher suites that clients may use, by their IANA names. By default, these are all that Ottla has: \
         AES-GCM and ChaCha20-Poly1305, with forward secrecy.",
    ),
    broker("ssl.client.auth", Kind::String, "none").valid(Valid::OneOf(&["required", "requested", "none"])).doc(
        "Whether clients of listeners with TLS need a certificate. Its subject becomes the name of the user. As in \
         Kafka, a listener with SASL reads only its own `listener.name.NAME.ssl.client.auth`, and SASL names the user.",
    ),
    broker("ssl.enabled.protocols", Kind::List, "TLSv1.2,TLSv1.3")
        .doc("The versions of TLS that clients may use. Ottla has none before TLSv1.2."),
    Setting::new("ssl.key.password", Kind::Password, None)
        .doc("The password of the broker's private key, if it differs from `ssl.keystore.password`."),
    Setting::new("ssl.keystore.certificate.chain", Kind::Password, None)
        .doc("The broker's certificates in PEM, instead of `ssl.keystore.location`."),
    Setting::new("ssl.keystore.key", Kind::Password, None)
        .doc("The broker's private key in PEM, instead of `ssl.keystore.location`."),
    Setting::new("ssl.keystore.location", Kind::String, None).doc(
        "The file with the broker's private key and certificates, in PEM, JKS or PKCS #12. If the file changes, new \
         connections use the new certificates.",
    ),
    Setting::new("ssl.keystore.password", Kind::Password, None).doc("The password of `ssl.keystore.location`."),
    broker("ssl.keystore.type", Kind::String, "PEM")
        .doc("It has no effect: Ottla recognises the format of a keystore by its content."),
    broker("ssl.principal.mapping.rules", Kind::String, "DEFAULT").doc(
        "How the name of a user follows from the name in its certificate, by Kafka's rules.",
    ),
    broker("ssl.principal.shared.names", Kind::Boolean, "false").doc(
        "Whether a certificate and a password with the same name belong to the same user. Otherwise the broker \
         [refuses a certificate](security.md#keep-user-names-apart) that the mapping rules name like a super user, or like a user with a password.",
    ),
    Setting::new("ssl.truststore.certificates", Kind::Password, None)
        .doc("The certificates of the authorities that sign those of clients, in PEM, instead of `ssl.truststore.location`."),
    Setting::new("ssl.truststore.location", Kind::String, None)
        .doc("The file with the certificates of the authorities that sign those of clients, in PEM, JKS or PKCS #12."),
    Setting::new("ssl.truststore.password", Kind::Password, None).doc("The password of `ssl.truststore.location`."),
    broker("ssl.truststore.type", Kind::String, "PEM")
        .doc("It has no effect: Ottla recognises the format of a truststore by its content."),
    broker("super.users", Kind::String, "").doc(
        "Users who may do everything, separated by semicolons: `User:admin;User:operator`.",
    ),
    broker("transaction.max.timeout.ms", Kind::Int, "900000").valid(Valid::AtLeast(1)).doc(
        "The highest `transaction.timeout.ms` that a producer may ask for. An open [transaction](../use/transactions.md) \
         holds back consumers of committed records for at most this long.",
    ),
    broker("transaction.remove.expired.transaction.cleanup.interval.ms", Kind::Int, "3600000")
        .valid(Valid::AtLeast(1))
        .doc("How often the broker deletes expired transactional ids, in milliseconds."),
    broker("transactional.id.expiration.ms", Kind::Int, "604800000")
        .valid(Valid::AtLeast(1))
        .doc("How long the broker remembers a transactional id that is not used, in milliseconds."),
    broker("unclean.leader.election.enable", Kind::Boolean, "false")
        .dynamic()
        .stored_only()
        .doc("The `unclean.leader.election.enable` of topics that do not set it."),
    meaningless("background.threads", Kind::Int),
    meaningless("cordoned.log.dirs", Kind::List),
    meaningless("follower.fetch.last.tiered.offset.enable", Kind::Boolean),
    meaningless("group.coordinator.cached.buffer.max.bytes", Kind::Int),
    meaningless("log.cleaner.dedupe.buffer.size", Kind::Long),
    meaningless("log.cleaner.io.buffer.load.factor", Kind::Double),
    meaningless("log.cleaner.io.buffer.size", Kind::Int),
    meaningless("log.cleaner.threads", Kind::Int),
    meaningless("metric.reporters", Kind::List),
    meaningless("num.io.threads", Kind::Int),
    meaningless("num.recovery.threads.per.data.dir", Kind::Int),
    meaningless("num.replica.fetchers", Kind::Int),
    meaningless("remote.fetch.max.wait.ms", Kind::Int),
    meaningless("remote.list.offsets.request.timeout.ms", Kind::Long),
    meaningless("remote.log.index.file.cache.total.size.bytes", Kind::Long),
    meaningless("remote.log.manager.copier.thread.pool.size", Kind::Int),
    meaningless("remote.log.manager.copy.max.bytes.per.second", Kind::Long),
    meaningless("remote.log.manager.expiration.thread.pool.size", Kind::Int),
    meaningless("remote.log.manager.fetch.max.bytes.per.second", Kind::Long),
    meaningless("remote.log.manager.follower.thread.pool.size", Kind::Int),
    meaningless("remote.log.reader.threads", Kind::Int),
    meaningless("share.coordinator.cached.buffer.max.bytes", Kind::Int),
    meaningless("transaction.partition.verification.enable", Kind::Boolean),
    Setting::new("admin.password", Kind::Password, None).doc(
        "The first password of the user `admin`. The broker creates this user only once, so a removed `admin` stays removed. \
         It never changes an existing password. While this is set, `admin` is a super user. `OTTLA_ADMIN_PASSWORD` sets it too.",
    ),
    broker("alert.format", Kind::String, "auto").valid(Valid::OneOf(&["auto", "json", "slack", "discord", "ntfy", "teams", "google-chat"])).doc(
        "The format of [alerts](monitoring.md#formats-of-alerts). `auto` knows the hosts of Slack, Discord, ntfy.sh, Teams and Google Chat, and sends JSON to others.",
    ),
    broker("alert.group.stuck.ms", Kind::Long, "300000").valid(Valid::AtLeast(1000))
        .doc("How long records may wait for a group that makes no progress, before it [counts as stuck](../run/unread-records.md)."),
    Setting::new("alert.heartbeat.url", Kind::Password, None)
        .doc("A URL that the broker [calls every minute](../run/alerts.md#notice-a-dead-server) while it serves, and its alerts arrive."),
    broker("alert.ignore", Kind::List, "")
        .doc("The [conditions](conditions.md) that cause no alert, each as `CODE` or `CODE:SUBJECT`."),
    Setting::new("alert.name", Kind::String, None).doc("The name of this server or cluster in alerts. The default is the host's name."),
    Setting::new("alert.url", Kind::Password, None)
        .doc("The URL to which the broker posts an [alert](../run/alerts.md) when a condition begins or ends."),
    broker("bucket.failover", Kind::Boolean, "false").doc(
        "Whether a single broker with an empty data directory [replaces](../run/failover.md) the owner of its bucket when that has \
         died. The broker then refuses records while it cannot reach its bucket. `--failover` sets it too.",
    ),
    broker("bucket.history.ms", Kind::Long, "86400000").valid(Valid::AtLeast(0))
        .doc("How far a restore can [go back](../run/backup.md#go-back-in-time). The bucket keeps deleted records for this long, plus [up to 42 hours](backup.md#deleted-records)."),
    broker("bucket.instance.role", Kind::Boolean, "false")
        .doc("Whether the broker gets its credentials for `bucket.url` from the metadata service of its machine in AWS, Google Cloud or Azure."),
    broker("bucket.interval.ms", Kind::Int, "5000").valid(Valid::AtLeast(100))
        .doc("How often the broker copies its changes to the bucket. A lost disk usually loses the changes of this time, and of one upload. \
              It loses more under heavy load, or while the copy fails."),
    Setting::new("bucket.key.location", Kind::String, None).aliases(&["cluster.bucket.key.location"]).doc(
        "The file with the keys that [encrypt](../run/encryption.md) the bucket of a single broker or of a cluster. `--bucket-key` \
         sets it too. `off` allows a backup in clear text after an encrypted one.",
    ),
    Setting::new("bucket.max.lag.ms", Kind::Int, None).valid(Valid::AtLeast(1000)).doc(
        "The broker refuses records while the copy in the bucket is further behind than this. It must be at least twice \
         `bucket.interval.ms`. Without it, producers never depend on the bucket.",
    ),
    broker("bucket.restore", Kind::Boolean, "false").doc(
        "Whether a broker with an empty data directory [restores](../run/backup.md#restore-after-a-lost-disk) it from the bucket. It \
         waits while another broker uses the bucket. `--restore` sets it too.",
    ),
    Setting::new("bucket.restore.at", Kind::Long, None).valid(Valid::AtLeast(0))
        .doc("The moment to restore, in milliseconds since 1970. The default is the newest. `--at` sets it too, and takes a date or an age."),
    broker("bucket.stop.timeout.ms", Kind::Int, "100000").valid(Valid::AtLeast(1000)).doc(
        "The longest time that a [stop](../run/backup.md#move-to-another-server) uploads the last changes. It gives up earlier if no \
         bytes move for about 10 s. If the copy stays incomplete, the exit code is 5.",
    ),
    broker("bucket.unfenced", Kind::Boolean, "false").doc(
        "Accepts a bucket without conditional uploads. Two brokers that start at the same moment can then both write to it, and \
         damage the copy.",
    ),
    Setting::new("bucket.url", Kind::String, None).doc(
        "Where a single broker keeps its [continuous backup](../run/backup.md): `s3://BUCKET/PREFIX`, `gs://…`, `az://…` or \
         `file:///FOLDER`. Without `--cluster`, `--bucket` sets it too.",
    ),
    Setting::new("clock.confirmed.at", Kind::Long, None).valid(Valid::AtLeast(0)).dynamic().doc(
        "Confirms the broker's clock after [a jump](../run/clock.md). Set it to the present time, in seconds since 1970. \
         It acts only if the broker's clock is within five minutes of it, so an old value does no harm.",
    ),
    broker("cluster.address.check.enable", Kind::Boolean, "true")
        .doc("Whether a starting broker takes partitions only when its [advertised address works](../run/balance.md#new-brokers)."),
    broker("cluster.balance.enable", Kind::Boolean, "true")
        .doc("With `false`, partitions [move](../run/balance.md#turn-balancing-off) only when a broker starts or stops. Give all brokers the same value."),
    broker("cluster.balance.interval.ms", Kind::Int, "60000").valid(Valid::AtLeast(100)).doc(
        "How often brokers measure their traffic and check the [balance](cluster.md#balancing). Give all brokers the same value.",
    ),
    Setting::new("cluster.bucket", Kind::String, None)
        .doc("The bucket of a [cluster](../run/cluster.md), as `s3://BUCKET/PREFIX`, `gs://…` or `az://…`. `--bucket` sets it too. Without it, the database keeps the records, and [three defaults differ](cluster.md#defaults-without-a-bucket)."),
    broker("cluster.bucket.instance.role", Kind::Boolean, "false")
        .doc("Whether the broker gets its credentials for the bucket from the metadata service of its machine in AWS, Google Cloud or Azure."),
    Setting::new("cluster.bucket.takeover", Kind::String, None).dynamic()
        .doc("The code with which a broker on a [restored or moved database](../run/cluster-backup.md) takes over the bucket. A refused broker prints it, and needs it at its start. The condition `takeover-unconfirmed` names one too, which needs no restart. Each code works once."),
    Setting::new("cluster.database", Kind::Password, None).doc(
        "The database of a [cluster](../run/cluster.md), as `postgres://USER:PASSWORD@HOST/DATABASE`. With it, the broker uses no \
         data directory. `--cluster` sets it too.",
    ),
    broker("cluster.deletion.delay.ms", Kind::Long, "172800000").valid(Valid::AtLeast(1000)).doc(
        "How long an object stays in the bucket after it was merged or has expired. A [backup](../run/cluster-backup.md) of the \
         database is usable for this long. If brokers differ, the longest delay counts.",
    ),
    broker("cluster.inline.bytes.per.second", Kind::Size, "33554432").valid(Valid::AtLeast(0)).doc(
        "The most bytes of small batches that a broker writes into the database each second. They are acknowledged \
         sooner than those that go to the bucket. The broker writes less while commits are slow.",
    ),
    broker("cluster.unclean.failover.enable", Kind::Boolean, "false").doc(
        "Lets a broker start although `cluster.database` has several hosts, and Postgres has no [synchronous standby](cluster.md#the-database). \
         A failover can then lose acknowledged records.",
    ),
    broker("cluster.upload.interval.ms", Kind::Long, "250").valid(Valid::AtLeast(1)).doc(
        "How long a broker gathers batches for one object. A shorter time lowers the latency, and costs more requests.",
    ),
    broker("cluster.zone.client.ids", Kind::Boolean, "false").dynamic()
        .doc("Whether a client can name its [zone](../run/zones.md) in its client id. Give all brokers the same value."),
    Setting::new("cluster.zone.networks", Kind::String, None).valid(Valid::ZoneNetworks).dynamic().doc(
        "The [zones](cluster.md#relaying) of clients whose client ids name none, such as `10.0.0.0/20=a`. Give all brokers the same value.",
    ),
    broker("cluster.zone.reads", Kind::Boolean, "false").dynamic().doc(
        "Whether leaders send consumers with `client.rack` to a replica in [their zone](../run/zones.md). Give all brokers the same value.",
    ),
    broker("cluster.zone.replicas", Kind::Boolean, "false").dynamic().doc(
        "Whether each partition shows a replica in every zone, even if its replication factor is lower. Give all brokers the same value.",
    ),
    Setting::new("compaction.threads", Kind::Int, None).valid(Valid::Between(1, 64)).doc(
        "The number of threads that compact partitions. They share the memory for keys. The default is one for every four cores, \
         but at most one for every 256 MiB of `memory.budget`. The broker starts fewer than you set if each would have less than 8 MiB \
         of that memory, which is an eighth of the budget. A cluster does not use it.",
    ),
    Setting::new("disk.read.threads", Kind::Int, None).valid(Valid::Between(1, 256)).doc(
        "The number of threads that read records which are not in memory. The default is the number of cores and at least two, \
         but at most one for every 32 MiB of `memory.budget`. Each may take 3 MiB beyond the budget. A cluster does not use it.",
    ),
    Setting::new("disk.write.threads", Kind::Int, None).valid(Valid::Between(1, 64)).doc(
        "The number of threads that move records from the write-ahead log into segments. Twice as many write the records that \
         bypass it. The default is half the number of cores and at least two, but at most one for every 128 MiB of \
         `memory.budget`. Each of all these threads may take 1 MiB beyond the budget. A cluster does not use it.",
    ),
    Setting::new("durability", Kind::String, None).valid(Valid::OneOf(&["bucket", "fsync", "os"])).doc(
        "When a record is acknowledged. `bucket`: when [the bucket has it](backup.md#acknowledging-from-the-bucket), so that it \
         survives the loss of the machine. `fsync`: when it is on disk, so that it survives a power failure. `os`: when it is in \
         the page cache, as in Kafka. It then survives a crash of the broker, but not one of the machine. The default is `bucket` \
         with `bucket.failover`, and otherwise `fsync`.",
    ),
    broker("http.hosts", Kind::List, "").doc(
        "More host names under which [HTTP](../run/http.md) answers. IP addresses, `localhost` and the advertised names \
         always work.",
    ),
    broker("http.listen", Kind::String, "127.0.0.1:9080").doc(
        "The IP address and port of the console, the metrics and the health checks, or `off`. If the port is taken, \
         the broker says so and runs without them.",
    ),
    broker("http.security", Kind::String, "tls").valid(Valid::OneOf(&["tls", "password", "encrypted", "none"])).doc(
        "What HTTP clients on other machines need. `tls`: a user and TLS. `password`: a user. `encrypted`: TLS. `none`: neither. \
         If a listener asks for authentication, they always need a user, and only `password` allows logins without TLS.",
    ),
    broker("memory.budget", Kind::Size, "268435456").valid(Valid::AtLeast(BUDGET_BYTES_MIN as i64)).doc(
        "The maximum memory for requests, responses, buffers and the state that clients create in the \
         broker. When it is used up, the broker stops reading from its connections. \
         With less than 512 MiB for the process, the default is [lower](operating.md#memory).",
    ),
    Setting::new("metrics.security", Kind::String, None).valid(Valid::OneOf(&["tls", "password", "encrypted", "none"])).doc(
        "Replaces `http.security` for `/metrics`, which then also answers to [service names](http.md#open-only-the-metrics-or-the-registry).",
    ),
    broker("mqtt.events.topic", Kind::String, "").doc(
        "The topic that gets a record for each [connect and disconnect](../use/mqtt-devices.md#record-connects-and-disconnects) of an MQTT client.",
    ),
    broker("mqtt.listen", Kind::String, "off").doc(
        "The addresses for [MQTT](../use/mqtt.md) clients, separated by commas, or `off`. With `SASL_SSL://` before it, an \
         address has TLS and passwords. MQTT takes a quarter of `memory.budget`. `--mqtt` sets it too.",
    ),
    broker("mqtt.max.packet.bytes", Kind::Size, "2097152").valid(Valid::Between(1024, 255 * MIB)).doc(
        "The maximum size of a packet from an MQTT client. It is also limited to `memory.budget` divided by 32. A \
         topic's own `max.message.bytes` limits its messages too, and so does `message.max.bytes` if only that is given.",
    ),
    Setting::new("mqtt.max.retained.messages", Kind::Long, None).valid(Valid::AtLeast(0)).doc(
        "The most retained MQTT messages. At the limit, the broker stores and delivers a message for a further MQTT topic, but does not retain it.",
    ),
    broker("mqtt.max.session.expiry.ms", Kind::Long, "604800000").valid(Valid::AtLeast(0)).doc(
        "The longest time for which an MQTT session outlives its connection. It counts in whole seconds.",
    ),
    Setting::new("mqtt.max.sessions", Kind::Long, None).valid(Valid::AtLeast(0)).doc(
        "The number of MQTT sessions, with or without a connection, at which the broker refuses new persistent sessions.",
    ),
    broker("mqtt.topic", Kind::String, "mqtt").doc("The topic for the MQTT messages that match no route."),
    broker("mqtt.websocket.origins", Kind::String, "").doc(
        "The sites whose pages may [connect over WebSocket](mqtt.md#browsers) without a password, such as \
         `https://panel.example`, separated by commas. `*` allows all.",
    ),
    broker("registry.listen", Kind::String, "off").doc(
        "Further IP addresses and ports for the [schema registry](../use/schemas.md), separated by commas, or `off`. The registry is always below \
         `/registry` on the port of `http.listen`. `--registry` sets this to `127.0.0.1:8081`. `auto` takes a free port if that one is in use.",
    ),
    Setting::new("registry.security", Kind::String, None).valid(Valid::OneOf(&["tls", "password", "encrypted", "none"])).doc(
        "Replaces `http.security` on the ports of `registry.listen`, which then also answer to \
         [service names](http.md#open-only-the-metrics-or-the-registry).",
    ),
    Setting::new("schema.registry.url", Kind::Password, None).doc(
        "Another schema registry, through which the console decodes records instead of the broker's own. The URL may \
         contain `user:password@`, so it is treated as a secret.",
    ),
    broker("restore.from.snapshot", Kind::Boolean, "false").doc(
        "Whether this start treats the data directory as [a snapshot](../run/operating.md#backup-and-restore), and takes the \
         precautions of a restore. Set it for one start only. `--from-snapshot` sets it too.",
    ),
    broker("scrub.interval.ms", Kind::Long, "604800000").valid(UNLIMITED_LONG).doc(
        "The time in which the scrubber reads all stored data once to find damage, in milliseconds. -1 turns these rounds \
         off; reads still detect damage. A cluster then only looks for missing objects.",
    ),
    broker("secured.data", Kind::String, "protect").valid(Valid::OneOf(&["protect", "open", "forget"])).doc(
        "What a start without authentication does with [secured data](security.md#secured-data-stays-secured). \
         `protect`: it fails. `open`: it serves the data, as with `--insecure`. `forget`: later starts do so too.",
    ),
    Setting::new("ssl.key.location", Kind::String, None)
        .doc("The file with the broker's private key in PEM, if `ssl.keystore.location` has only the certificates."),
    broker("strict.replication", Kind::Boolean, "false").dynamic().doc(
        "Whether a topic with more replicas than there are brokers is refused, as in Kafka. Otherwise it \
         is created with fewer replicas.",
    ),
    Setting::new("wal.bypass.bytes", Kind::Size, None).valid(Valid::AtLeast(4096)).doc(
        "If this many bytes wait for one partition, they go straight to their segment, and not to the write-ahead \
         log. That costs one more sync. Durability is the same. The default is 256 KiB.",
    ),
    Setting::new("wal.max", Kind::Size, None).valid(Valid::AtLeast(16 * MIB)).doc(
        "The maximum size of the write-ahead log on disk. Its ring of reused files gets up to 1 GiB of this. Sealed \
         files, which keep records unsorted under heavy load, get the rest. With 1 GiB or less, the broker therefore \
         sorts every record into its segment at once, which lowers the highest throughput. A host with less than \
         512 MiB for the page cache always does so. By default, the ring has 5 % of the file system, from 32 MiB to \
         1 GiB, and sealed files come on top.",
    ),
    broker("queue.max.dead.letter.topics", Kind::Int, "1000").valid(Valid::AtLeast(0)).dynamic().doc("How many [dead-letter topics](queues.md#the-default-dead-letter-topic) the broker creates for share groups that name none. The letters of further groups wait."),
    broker("queue.waiting.bytes", Kind::Size, "4294967296").valid(Valid::AtLeast(1)).dynamic().doc("How much the scheduled records and dead letters may take in the database while they wait."),
];
