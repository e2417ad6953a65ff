//! The settings of [`ConsumerBuilder`] that concern groups.

use std::time::Duration;

use super::{reader::GroupConsumer, subscription::Subscription};
use crate::{
    config::{Assignor, GroupProtocol},
    consumer::ConsumerBuilder,
    error::Error,
};

/// # Groups
impl ConsumerBuilder {
    /// The name of the consumer group (`group.id`).
    pub fn group_id(mut self, id: impl Into<String>) -> Self {
        self.config.group.id = Some(id.into());
        self
    }

    /// Makes the member static (`group.instance.id`, KIP-345). A static member keeps its partitions when it
    /// closes, and gets them back if it returns within its session. Each member needs its own name.
    pub fn group_instance_id(mut self, id: impl Into<String>) -> Self {
        self.config.group.instance_id = Some(id.into());
        self
    }

    /// The protocol of the group (`group.protocol`). Default: classic.
    pub fn group_protocol(mut self, protocol: GroupProtocol) -> Self {
        self.config.group.protocol = protocol;
        self
    }

    /// The assignors for the classic protocol, by preference (`partition.assignment.strategy`). Default:
    /// range, then cooperative-sticky.
    pub fn assignors(mut self, assignors: impl IntoIterator<Item = Assignor>) -> Self {
        self.config.group.assignors = assignors.into_iter().map(|it| it.name().into()).collect();
        self
    }

    /// The broker's assignor with KIP-848 (`group.remote.assignor`). Default: the broker chooses.
    pub fn remote_assignor(mut self, name: impl Into<String>) -> Self {
        self.config.group.remote_assignor = Some(name.into());
        self
    }

    /// How long the member keeps its partitions without a heartbeat (`session.timeout.ms`). With KIP-848, the
    /// broker has its own limit, and this is only the client's. Default: 45 s.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.config.group.session_timeout = timeout;
        self
    }

    /// The time between heartbeats in the classic protocol (`heartbeat.interval.ms`). Default: 1 s.
    pub fn heartbeat_interval(mut self, interval: Duration) -> Self {
        self.config.group.heartbeat_interval = interval;
        self
    }

    /// How long the program may go without receiving (`max.poll.interval.ms`). After that, the member leaves
    /// its group until the program receives again. Default: 5 minutes.
    pub fn max_poll_interval(mut self, interval: Duration) -> Self {
        self.config.group.max_poll_interval = interval;
        self
    }

    /// Whether acknowledged records are committed in the background, on revocation and on close
    /// (`enable.auto.commit`). Otherwise only [`GroupConsumer::commit`] does it. Default: yes.
    pub fn auto_commit(mut self, commit: bool) -> Self {
        self.config.group.auto_commit = commit;
        self
    }

    /// The time between commits in the background (`auto.commit.interval.ms`). Default: 1 s.
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.config.group.commit_interval = interval;
        self
    }

    /// Whether receiving a record acknowledges it (`enable.auto.offset.store`). A crash can then lose the
    /// records that were being processed. Default: no.
    pub fn auto_ack(mut self, ack: bool) -> Self {
        self.config.group.auto_ack = ack;
        self
    }

    /// Builds a member of the group that reads these topics. It joins in the background.
    ///
    /// # Errors
    /// The same as [`build`](Self::build), and `Config` without a [`group_id`](Self::group_id) or a topic.
    pub fn subscribe<N: AsRef<str>>(
        self,
        topics: impl IntoIterator<Item = N>,
    ) -> Result<GroupConsumer, Error> {
        GroupConsumer::start(self.build()?, Subscription::topics(topics)?)
    }

    /// Like [`subscribe`](Self::subscribe), for all topics whose whole name matches a regular expression, such as
    /// `orders\..*`. Internal topics never match.
    ///
    /// # Errors
    /// The same as [`subscribe`](Self::subscribe), and `Config` if the pattern is invalid.
    pub fn subscribe_pattern(self, pattern: &str) -> Result<GroupConsumer, Error> {
        GroupConsumer::start(self.build()?, Subscription::pattern(pattern)?)
    }
}
