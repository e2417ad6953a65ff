//! Checks whether a member may commit or fetch offsets.

use thiserror::Error;

use super::group::{ConsumerGroup, Member};
use crate::{InstanceId, MemberEpoch, MemberId, assignor::TopicPartition};

/// The reasons why offsets are not committed or fetched.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum OffsetRefusal {
    /// The group has no member with this id (UNKNOWN_MEMBER_ID).
    #[error("{member_id} is not a member of the group")]
    UnknownMember { member_id: MemberId },
    /// The member is in another epoch (STALE_MEMBER_EPOCH).
    #[error("the member sent epoch {received}, but its epoch is {current}")]
    StaleEpoch {
        /// The epoch in the request.
        received: MemberEpoch,
        current: MemberEpoch,
    },
    /// The member has left that epoch, and it either did not own the partition then or no longer owns it
    /// (STALE_MEMBER_EPOCH).
    #[error("the member has not owned one of these partitions since epoch {received}")]
    StalePartition {
        /// The epoch in the request.
        received: MemberEpoch,
    },
    /// The member uses the classic protocol and is in another generation (ILLEGAL_GENERATION).
    #[error("the member sent generation {received}, but its generation is {current}")]
    IllegalGeneration {
        /// The generation in the request.
        received: MemberEpoch,
        /// The member's current generation.
        current: MemberEpoch,
    },
    /// A member of this protocol must commit with OffsetCommit version 9 or later (UNSUPPORTED_VERSION).
    #[error("members of a consumer group must use OffsetCommit version 9 or later")]
    OldVersion,
}

/// The kind of request that commits offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CommitVia {
    /// OffsetCommit from version 9, which contains member epochs.
    Commit,
    /// OffsetCommit before version 9.
    OldCommit,
    /// TxnOffsetCommit.
    Transaction,
}

/// The sender may commit. Each partition must still be checked.
#[derive(Debug)]
pub struct Commits<'a> {
    /// Set if the member has left the epoch in the request: the member, and the epoch in the request.
    lagging: Option<(&'a Member, MemberEpoch)>,
}

impl Commits<'_> {
    /// Checks whether an offset of this partition may be committed. If one partition is refused, so is the whole
    /// commit.
    ///
    /// # Errors
    /// [`OffsetRefusal::StalePartition`] if the member may have sent the commit before another member owned the
    /// partition (KIP-1251).
    pub fn check(&self, partition: TopicPartition) -> Result<(), OffsetRefusal> {
        let Some((member, received)) = self.lagging else { return Ok(()) };
        let current = &member.current;
        let since = current.assigned.get(partition).or_else(|| current.pending.get(partition));
        match since.is_some_and(|since| since <= received) {
            true => Ok(()),
            false => Err(OffsetRefusal::StalePartition { received }),
        }
    }
}

impl ConsumerGroup {
    /// Checks whether a member may commit offsets in the epoch it sent. A client that is not a member sends a
    /// negative epoch, and may commit only while the group is empty. A transaction may also come without
    /// member id, instance id and epoch.
    ///
    /// # Errors
    /// If the group has no such member, if its epoch does not match, or if the request's version is too old.
    pub fn may_commit(
        &self,
        member_id: &MemberId,
        instance_id: Option<&InstanceId>,
        member_epoch: MemberEpoch,
        via: CommitVia,
    ) -> Result<Commits<'_>, OffsetRefusal> {
        let anonymous = member_id.as_str().is_empty() && instance_id.is_none() && member_epoch.0 == -1;
        let outside = member_epoch.0 < 0 && self.members.is_empty();
        if outside || (via == CommitVia::Transaction && anonymous) {
            return Ok(Commits { lagging: None });
        }
        let member = self.member(member_id)?;
        let current = member.current.epoch;
        if member.row.classic.is_some() {
            return member.check_generation(member_epoch).map(|()| Commits { lagging: None });
        }
        if via == CommitVia::OldCommit {
            return Err(OffsetRefusal::OldVersion);
        }
        match member_epoch.cmp(&current) {
            std::cmp::Ordering::Equal => Ok(Commits { lagging: None }),
            std::cmp::Ordering::Greater => Err(OffsetRefusal::StaleEpoch { received: member_epoch, current }),
            std::cmp::Ordering::Less => Ok(Commits { lagging: Some((member, member_epoch)) }),
        }
    }

    /// Checks whether a member may fetch offsets in the epoch it sent. Clients that send no member id and a
    /// negative epoch may always fetch them.
    ///
    /// # Errors
    /// If the group has no such member, or if its epoch does not match.
    pub fn may_fetch_offsets(
        &self,
        member_id: Option<&MemberId>,
        member_epoch: MemberEpoch,
    ) -> Result<(), OffsetRefusal> {
        let nobody = MemberId::from("");
        let member_id = match member_id {
            None if member_epoch.0 < 0 => return Ok(()),
            None => &nobody,
            Some(member_id) => member_id,
        };
        let member = self.member(member_id)?;
        if member.row.classic.is_some() {
            return member.check_generation(member_epoch);
        }
        let current = member.current.epoch;
        match member_epoch == current {
            true => Ok(()),
            false => Err(OffsetRefusal::StaleEpoch { received: member_epoch, current }),
        }
    }

    fn member(&self, id: &MemberId) -> Result<&Member, OffsetRefusal> {
        self.members.get(id).ok_or_else(|| OffsetRefusal::UnknownMember { member_id: id.clone() })
    }
}

impl Member {
    /// Checks the generation that a member of the classic protocol sent.
    fn check_generation(&self, received: MemberEpoch) -> Result<(), OffsetRefusal> {
        let current = self.current.epoch;
        match received == current {
            true => Ok(()),
            false => Err(OffsetRefusal::IllegalGeneration { received, current }),
        }
    }
}
