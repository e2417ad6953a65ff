//! The settings that a group can have for itself.

use super::Setting;
use crate::{
    DEAD_LETTERS_TOPIC,
    value::{Kind, Valid},
};

const fn group(name: &'static str, kind: Kind, default: &'static str) -> Setting {
    Setting::new(name, kind, Some(default)).dynamic()
}

const fn offload(name: &'static str) -> Setting {
    group(name, Kind::Boolean, "true")
        .stored_only()
        .internal()
        .doc("Ottla has no separate threads for assignors.")
}

const fn warm_up(name: &'static str, kind: Kind, default: &'static str) -> Setting {
    group(name, kind, default).stored_only().internal().doc("Ottla assigns no warm-up tasks.")
}

/// The settings of groups, sorted by name: all those of Kafka 4.4.0, and Ottla's back-off.
pub static GROUP: &[Setting] = &[
    group("consumer.assignment.interval.ms", Kind::Int, "1000")
        .valid(Valid::AtLeast(0))
        .broker(&["group.consumer.assignment.interval.ms"])
        .doc("The `group.consumer.assignment.interval.ms` of this KIP-848 group."),
    offload("consumer.assignor.offload.enable"),
    group("consumer.heartbeat.interval.ms", Kind::Int, "5000")
        .valid(Valid::AtLeast(1))
        .broker(&["group.consumer.heartbeat.interval.ms"])
        .doc("The `group.consumer.heartbeat.interval.ms` of this KIP-848 group."),
    group("consumer.session.timeout.ms", Kind::Int, "45000")
        .valid(Valid::AtLeast(1))
        .broker(&["group.consumer.session.timeout.ms"])
        .doc("The `group.consumer.session.timeout.ms` of this KIP-848 group."),
    Setting::new("errors.deadletterqueue.copy.record.enable", Kind::Boolean, None)
        .dynamic()
        .doc("Whether dead letters have the keys and values of their records. By default, they do unless the group names its dead-letter topic."),
    Setting::new(DEAD_LETTERS_TOPIC, Kind::String, None)
        .dynamic()
        .valid(Valid::TopicName)
        .doc("The topic for the [dead letters](../use/queues.md#dead-letters) of this share group. By default, the broker [creates one](queues.md#the-default-dead-letter-topic). With an empty name, the group drops its failed jobs, as in Kafka."),
    group("share.assignment.interval.ms", Kind::Int, "1000")
        .valid(Valid::AtLeast(0))
        .stored_only()
        .doc("Ottla assigns the partitions of a share group at once."),
    offload("share.assignor.offload.enable"),
    group("share.auto.offset.reset", Kind::String, "latest")
        .valid(Valid::Start)
        .doc("Where a share group starts in a topic that it has not read before."),
    group("share.delivery.count.limit", Kind::Int, "5")
        .valid(Valid::AtLeast(1))
        .broker(&["group.share.delivery.count.limit"])
        .doc("The `group.share.delivery.count.limit` of this share group. A work queue can also have 1."),
    group("share.delivery.paused", Kind::Boolean, "false")
        .doc("Whether the group's workers get no jobs. `ottla queue pause` sets it."),
    group("share.heartbeat.interval.ms", Kind::Int, "5000")
        .valid(Valid::AtLeast(1))
        .broker(&["group.share.heartbeat.interval.ms"])
        .doc("The `group.share.heartbeat.interval.ms` of this share group."),
    group("share.isolation.level", Kind::String, "read_committed")
        .valid(Valid::OneOf(&["read_committed", "read_uncommitted"]))
        .doc("Whether a share group gets the records of open and aborted transactions. Kafka's default is `read_uncommitted`."),
    group("share.partition.max.record.locks", Kind::Int, "2000")
        .valid(Valid::AtLeast(100))
        .broker(&["group.share.partition.max.record.locks"])
        .doc("The `group.share.partition.max.record.locks` of this share group."),
    group("share.record.lock.duration.ms", Kind::Int, "30000")
        .valid(Valid::AtLeast(1000))
        .broker(&["group.share.record.lock.duration.ms"])
        .doc("The `group.share.record.lock.duration.ms` of this share group."),
    group("share.renew.acknowledge.enable", Kind::Boolean, "true")
        .doc("Whether members may renew the locks of their records."),
    group("share.retry.backoff.max.ms", Kind::Int, "300000")
        .valid(Valid::AtLeast(0))
        .doc("The longest wait of a record between two deliveries."),
    group("share.retry.backoff.ms", Kind::Int, "0")
        .valid(Valid::AtLeast(0))
        .doc("How long a record waits after its first failed delivery. The wait doubles each time."),
    group("share.session.timeout.ms", Kind::Int, "45000")
        .valid(Valid::AtLeast(1))
        .broker(&["group.share.session.timeout.ms"])
        .doc("The `group.share.session.timeout.ms` of this share group."),
    group("share.work.queue.enable", Kind::Boolean, "false")
        .doc("Whether the group departs from Kafka to suit jobs: a worker gets only as many as it can finish, late answers count, and with a back-off, deliveries pause in an outage."),
    warm_up("streams.acceptable.recovery.lag", Kind::Long, "10000").valid(Valid::AtLeast(0)),
    group("streams.assignment.interval.ms", Kind::Int, "1000")
        .valid(Valid::AtLeast(0))
        .broker(&["group.streams.assignment.interval.ms"])
        .doc("The `group.streams.assignment.interval.ms` of this streams group."),
    Setting::new("streams.assignor.name", Kind::String, None)
        .dynamic()
        .valid(Valid::OneOf(&["sticky"]))
        .doc("The assignor of this streams group. Ottla has only one."),
    offload("streams.assignor.offload.enable"),
    group("streams.heartbeat.interval.ms", Kind::Int, "5000")
        .valid(Valid::AtLeast(1))
        .broker(&["group.streams.heartbeat.interval.ms"])
        .doc("The `group.streams.heartbeat.interval.ms` of this streams group."),
    group("streams.initial.rebalance.delay.ms", Kind::Int, "3000")
        .valid(Valid::AtLeast(0))
        .broker(&["group.streams.initial.rebalance.delay.ms"])
        .doc("The `group.streams.initial.rebalance.delay.ms` of this streams group."),
    group("streams.num.standby.replicas", Kind::Int, "0")
        .valid(Valid::AtLeast(0))
        .broker(&["group.streams.num.standby.replicas"])
        .doc("The `group.streams.num.standby.replicas` of this streams group."),
    warm_up("streams.num.warmup.replicas", Kind::Int, "2").valid(Valid::AtLeast(0)),
    group("streams.rack.aware.assignment.tags", Kind::List, "")
        .stored_only()
        .doc("The client tags over which standbys should be spread. The assignor ignores tags."),
    group("streams.session.timeout.ms", Kind::Int, "45000")
        .valid(Valid::AtLeast(1))
        .broker(&["group.streams.session.timeout.ms"])
        .doc("The `group.streams.session.timeout.ms` of this streams group."),
    warm_up("streams.task.offset.interval.ms", Kind::Int, "60000").valid(Valid::AtLeast(1)),
];
