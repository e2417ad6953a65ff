//! Consumer groups: their coordinators, members and committed offsets.
//!
//! Groups have no timers. Each access first runs everything that is due. All members of a group use the same protocol.

mod classic;
mod kip848;

use std::{collections::BTreeMap, time::Duration};

use ottla_protocol::{ErrorCode, Str, Uuid};
use tokio::time::Instant;

use self::{classic::ClassicGroup, kip848::ConsumerGroup};
pub(crate) use self::{classic::Reply, kip848::Timing};

/// The maximum number of members in a group.
const MEMBERS_MAX: usize = 1000;

/// A topic id and a partition number. A topic that is created again has a new id, and so no offsets.
pub(crate) type PartitionId = (Uuid, i32);

#[derive(Debug, Default)]
pub(crate) struct Group {
    pub(crate) coordinator: Option<i32>,
    pub(crate) classic: ClassicGroup,
    pub(crate) consumer: ConsumerGroup,
    pub(crate) offsets: BTreeMap<PartitionId, Committed>,
}

#[derive(Clone, Debug)]
pub(crate) struct Committed {
    pub(crate) offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: Str,
}

impl Committed {
    /// How Kafka reports that there is no offset.
    pub(crate) const NONE: Self = Self { offset: -1, leader_epoch: -1, metadata: Str::EMPTY };
}

impl Group {
    /// Runs everything that is due.
    pub(crate) fn advance(&mut self, now: Instant) {
        self.classic.advance(now);
        self.consumer.advance(now);
    }

    /// Checks that a client may commit. A client that is no member may do so only while the group is empty.
    pub(crate) fn check_commit(
        &mut self,
        id: &str,
        instance: Option<&Str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        if !self.consumer.is_empty() {
            self.consumer.check_epoch(id, generation)
        } else if generation < 0 && self.classic.is_empty() {
            Ok(())
        } else {
            self.classic.check_commit(id, instance, generation, Instant::now())
        }
    }

    pub(crate) fn move_to(&mut self, node: Option<i32>, now: Instant) {
        self.coordinator = node;
        self.classic.reload(now);
        self.consumer.reload(now);
    }
}

/// Returns the error unless the condition holds.
pub(crate) fn require(holds: bool, otherwise: ErrorCode) -> Result<(), ErrorCode> {
    holds.then_some(()).ok_or(otherwise)
}

fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// A member of a group.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct GroupMember {
    /// The member id.
    pub id: String,
    /// The `client.id` with which it joined.
    pub client_id: String,
    /// The generation of a classic group, or the member's epoch with KIP-848.
    pub generation: i32,
}
