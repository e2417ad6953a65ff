//! Settings of a member of a consumer group.

use std::time::Duration;

use super::{
    Fault,
    field::{Field, Word},
    table::{self, I32_MAX, Section, Setting},
};
use crate::error::{Error, ErrorKind};

/// The protocol with which the members of a group share partitions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// One of the members assigns the partitions. Every broker supports this.
    Classic,
    /// The broker assigns the partitions, and members do not wait for each other (KIP-848).
    Consumer,
}

/// How a classic group divides its partitions. All members need one assignor in common.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Assignor {
    /// Each member gets a range of each topic. So it has the same partition numbers in topics of equal size.
    Range,
    /// The members take the partitions of all topics in turn.
    RoundRobin,
    /// The members get equal shares, and as few partitions as possible move. If this is a member's only assignor, it
    /// keeps reading its other partitions during a rebalance (KIP-429).
    CooperativeSticky,
}

impl Assignor {
    /// Its name in the protocol.
    pub(crate) fn name(self) -> &'static str {
        self.word()
    }

    /// The assignor with this name, or with this class in Java.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let mut assignor = Self::Range;
        assignor.read(name.trim_start_matches("org.apache.kafka.clients.consumer.")).then_some(assignor)
    }
}

/// Settings of a member. [`GROUP`] describes them.
#[derive(Clone, Debug)]
pub(crate) struct GroupConfig {
    pub(crate) id: Option<String>,
    pub(crate) instance_id: Option<String>,
    pub(crate) protocol: GroupProtocol,
    pub(crate) assignors: Vec<String>,
    pub(crate) remote_assignor: Option<String>,
    pub(crate) session_timeout: Duration,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) max_poll_interval: Duration,
    pub(crate) auto_commit: bool,
    pub(crate) commit_interval: Duration,
    pub(crate) auto_ack: bool,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            id: None,
            instance_id: None,
            protocol: GroupProtocol::Classic,
            assignors: [Assignor::Range, Assignor::CooperativeSticky].map(|it| it.name().into()).into(),
            remote_assignor: None,
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(1),
            max_poll_interval: Duration::from_secs(300),
            auto_commit: true,
            commit_interval: Duration::from_secs(1),
            auto_ack: false,
        }
    }
}

impl GroupConfig {
    /// The id, for a call that needs a group.
    pub(crate) fn required_id(&self) -> Result<&str, Error> {
        let id = self.id.as_deref().filter(|id| !id.is_empty());
        id.ok_or_else(|| Error::new(ErrorKind::Config, "the consumer has no group: set group_id (group.id)"))
    }

    /// The assignors, by preference.
    pub(crate) fn assignors(&self) -> impl Iterator<Item = Assignor> {
        self.assignors.iter().filter_map(|name| Assignor::named(name))
    }

    pub(super) fn faults(&self) -> Vec<Fault> {
        let mut faults = table::out_of_range(self);
        if self.assignors.is_empty() || self.assignors().count() < self.assignors.len() {
            faults.push(Fault(format!(
                "assignors (partition.assignment.strategy) is {:?}: it must be one or more of range, roundrobin and \
                 cooperative-sticky",
                self.assignors.join(","),
            )));
        }
        if self.protocol == GroupProtocol::Classic && self.heartbeat_interval >= self.session_timeout {
            faults.push(Fault(format!(
                "heartbeat_interval (heartbeat.interval.ms), {:?}, must be less than session_timeout \
                 (session.timeout.ms), {:?}",
                self.heartbeat_interval, self.session_timeout,
            )));
        }
        faults
    }
}

impl Section for GroupConfig {
    fn settings() -> &'static [Setting<Self>] {
        GROUP
    }
}

impl Word for GroupProtocol {
    const WORDS: &'static [(&'static str, Self)] =
        &[("classic", Self::Classic), ("consumer", Self::Consumer)];
}

impl Word for Assignor {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("range", Self::Range),
        ("roundrobin", Self::RoundRobin),
        ("cooperative-sticky", Self::CooperativeSticky),
        ("RangeAssignor", Self::Range),
        ("RoundRobinAssignor", Self::RoundRobin),
        ("CooperativeStickyAssignor", Self::CooperativeSticky),
    ];
}

pub(super) static GROUP: &[Setting<GroupConfig>] = &[
    Setting {
        name: "group_id",
        java: Some("group.id"),
        librdkafka: &[],
        field: Field::MaybeText { at: |it| &mut it.id },
        what: "The name of the consumer group.",
        why: "There is no useful default.",
    },
    Setting {
        name: "group_instance_id",
        java: Some("group.instance.id"),
        librdkafka: &[],
        field: Field::MaybeText { at: |it| &mut it.instance_id },
        what: "A name that makes the member static (KIP-345). It then keeps its partitions if it restarts \
               within its session.",
        why: "Only the program knows a name that is unique and stable.",
    },
    Setting {
        name: "group_protocol",
        java: Some("group.protocol"),
        librdkafka: &[],
        field: Field::Word {
            read: |it, text| it.protocol.read(text),
            show: |it| it.protocol.word(),
            words: GroupProtocol::words,
        },
        what: "The protocol of the group. `consumer` is KIP-848, which needs Kafka 4.0 or Ottla.",
        why: "Same as Java and librdkafka. Every broker has it.",
    },
    Setting {
        name: "assignors",
        java: Some("partition.assignment.strategy"),
        librdkafka: &[],
        field: Field::List { at: |it| &mut it.assignors },
        what: "The assignors for the classic protocol, by preference: `range`, `roundrobin`, \
               `cooperative-sticky`, or Java's classes for them. Rebalances are cooperative if \
               `cooperative-sticky` is the only one.",
        why: "Same as Java. Every library has `range`, and one rolling restart changes to cooperative \
               rebalances.",
    },
    Setting {
        name: "remote_assignor",
        java: Some("group.remote.assignor"),
        librdkafka: &[],
        field: Field::MaybeText { at: |it| &mut it.remote_assignor },
        what: "The broker's assignor with KIP-848, such as `uniform` or `range`.",
        why: "The broker chooses.",
    },
    Setting {
        name: "session_timeout",
        java: Some("session.timeout.ms"),
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.session_timeout, ms: 1..=I32_MAX },
        what: "How long a member keeps its partitions without a heartbeat. With KIP-848, the broker has its \
               own limit, and this is only the client's.",
        why: "Same as Java and librdkafka. A short outage causes no rebalance.",
    },
    Setting {
        name: "heartbeat_interval",
        java: Some("heartbeat.interval.ms"),
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.heartbeat_interval, ms: 1..=I32_MAX },
        what: "The time between heartbeats in the classic protocol.",
        why: "A third of Java's and librdkafka's. Members learn of a rebalance from a heartbeat, so \
               rebalances end sooner.",
    },
    Setting {
        name: "max_poll_interval",
        java: Some("max.poll.interval.ms"),
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.max_poll_interval, ms: 1..=I32_MAX },
        what: "How long the program may go without receiving. After that, the member leaves its group.",
        why: "Same as Java and librdkafka.",
    },
    Setting {
        name: "auto_commit",
        java: Some("enable.auto.commit"),
        librdkafka: &["auto.commit.enable"],
        field: Field::Flag { at: |it| &mut it.auto_commit },
        what: "Whether acknowledged records are committed in the background, on revocation and on close. \
               Otherwise only `commit` does it.",
        why: "It is safe, because only acknowledged records count.",
    },
    Setting {
        name: "commit_interval",
        java: Some("auto.commit.interval.ms"),
        librdkafka: &[],
        field: Field::Time { at: |it| &mut it.commit_interval, ms: 1..=I32_MAX },
        what: "The time between commits in the background.",
        why: "Same as sarama. After a crash, about a second of records is read again.",
    },
    Setting {
        name: "auto_ack",
        java: None,
        librdkafka: &["enable.auto.offset.store"],
        field: Field::Flag { at: |it| &mut it.auto_ack },
        what: "Whether receiving a record acknowledges it. librdkafka's default is `true`.",
        why: "Otherwise a crash loses the records that were being processed.",
    },
];
