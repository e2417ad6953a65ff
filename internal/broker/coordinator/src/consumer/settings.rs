//! The settings of consumer groups.

use std::time::Duration;

use crate::assignor::Assignor;

/// The settings of consumer groups, with Kafka's defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerSettings {
    /// The time without a heartbeat after which a member is removed (`group.consumer.session.timeout.ms`).
    pub session_timeout: Duration,
    /// The interval at which members send heartbeats (`group.consumer.heartbeat.interval.ms`).
    pub heartbeat_interval: Duration,
    /// The maximum number of members (`group.consumer.max.size`).
    pub max_size: usize,
    /// The assignors that members may request (`group.consumer.assignors`). The first is used if no member
    /// requests one. If the list is empty, [`Assignor::Uniform`] is used.
    pub assignors: Vec<Assignor>,
    /// The minimum time between two target assignments (`group.consumer.assignment.interval.ms`, KIP-1263). So
    /// members that join shortly after one another get one common assignment. A group that was empty gets its
    /// first assignment at once.
    pub assignment_interval: Duration,
    /// No new group epoch is lower.
    pub epoch_min: i32,
}

impl Default for ConsumerSettings {
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(5),
            max_size: i32::MAX as usize,
            assignors: Assignor::ALL.to_vec(),
            assignment_interval: Duration::from_secs(1),
            epoch_min: 0,
        }
    }
}

impl ConsumerSettings {
    /// The assignor for a group whose members request none.
    pub fn default_assignor(&self) -> Assignor {
        self.assignors.first().copied().unwrap_or(Assignor::Uniform)
    }

    /// The assignor with this name, if members may request it.
    pub(super) fn assignor(&self, name: &str) -> Option<Assignor> {
        Assignor::named(name).filter(|assignor| self.assignors.contains(assignor))
    }
}
