//! The settings of classic groups.

use std::time::Duration;

/// The settings of classic groups, shared by all groups. The defaults are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicSettings {
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members after the first has
    /// joined. The delay is extended while members join, up to their rebalance timeout. With zero, the wait
    /// ends at the next [`tick`](super::ClassicGroup::tick).
    pub initial_rebalance_delay: Duration,
    /// `group.min.session.timeout.ms`: joins with a shorter session timeout are refused.
    pub session_timeout_min: Duration,
    /// `group.max.session.timeout.ms`: joins with a longer session timeout are refused.
    pub session_timeout_max: Duration,
    /// `group.max.size`: the maximum number of members.
    pub group_size_max: usize,
    /// How long the join of a new member may wait for the rebalance to complete. A new member cannot send
    /// heartbeats until its join is answered, and it must not stay forever if its client has gone. Kafka uses
    /// a fixed five minutes.
    pub new_member_join_timeout: Duration,
    /// The maximum number of reserved member ids (KIP-394) that no client has joined with yet. Kafka has no
    /// such limit. Without it, a client could fill the memory with ids.
    pub pending_members_max: usize,
    /// No new generation is lower.
    pub generation_min: i32,
}

impl Default for ClassicSettings {
    fn default() -> Self {
        Self {
            initial_rebalance_delay: Duration::from_secs(3),
            session_timeout_min: Duration::from_secs(6),
            session_timeout_max: Duration::from_secs(1800),
            group_size_max: i32::MAX as usize,
            new_member_join_timeout: Duration::from_secs(300),
            pending_members_max: 10_000,
            generation_min: 0,
        }
    }
}
