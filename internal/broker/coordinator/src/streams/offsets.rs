//! Checks whether a member may commit or fetch offsets.

use std::sync::Arc;

use super::{MemberRow, Role, StreamsGroup, Task};
use crate::{
    MemberEpoch, MemberId,
    consumer::{CommitVia, OffsetRefusal},
};

impl StreamsGroup {
    /// A client that is no member may commit while the group is empty, or in a transaction.
    ///
    /// # Errors
    /// If the member is unknown, or sent an older epoch and has not run the task of each partition ever since.
    pub fn may_commit<'a>(
        &self,
        id: &MemberId,
        received: MemberEpoch,
        via: CommitVia,
        mut partitions: impl Iterator<Item = (&'a Arc<str>, u32)>,
    ) -> Result<(), OffsetRefusal> {
        if received.0 < 0
            && (self.members.is_empty() || (via == CommitVia::Transaction && id.as_str().is_empty()))
        {
            return Ok(());
        }
        let member = self.present(id)?;
        if via == CommitVia::OldCommit {
            return Err(OffsetRefusal::OldVersion);
        }
        if received.0 >= member.epoch {
            return self.check_epoch(id, received);
        }
        let readers = self.row.topology.readers();
        let has_run_all = partitions.all(|(topic, partition)| {
            let holding =
                readers.get(topic).and_then(|&subtopology| member.held.get(&Task { subtopology, partition }));
            holding.is_some_and(|it| it.role == Role::Active && it.since <= received.0)
        });
        if has_run_all { Ok(()) } else { Err(OffsetRefusal::StalePartition { received }) }
    }

    /// # Errors
    /// If the member is unknown, or is in another epoch.
    pub fn check_epoch(&self, id: &MemberId, received: MemberEpoch) -> Result<(), OffsetRefusal> {
        let current = MemberEpoch(self.present(id)?.epoch);
        if received == current { Ok(()) } else { Err(OffsetRefusal::StaleEpoch { received, current }) }
    }

    fn present(&self, id: &MemberId) -> Result<&MemberRow, OffsetRefusal> {
        let member = self.members.get(id).map(|it| &it.row).filter(|it| !it.is_away());
        member.ok_or_else(|| OffsetRefusal::UnknownMember { member_id: id.clone() })
    }
}
