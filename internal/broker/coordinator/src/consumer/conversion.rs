//! Changes the protocol of a group that has members.
//!
//! A classic group of consumers changes to KIP-848 when the first member with that protocol joins. It changes
//! back when the last such member is gone. Members own their partitions until they report that they have
//! revoked them.

use std::{collections::HashSet, time::Duration};

use super::{
    classic_members::PROTOCOL_TYPE,
    embedded::{EmbeddedProtocol, identified},
    group::{ConsumerGroup, Member},
    settings::ConsumerSettings,
    stored::{ClassicMember, CurrentRow, GroupRow, MemberRow, Stored},
    topics::{Topics, sorted},
};
use crate::{
    Generation, GroupEpoch, MemberEpoch, MemberId,
    assignor::{Assignment, Partitions, TopicPartition},
    classic,
};

impl ConsumerGroup {
    /// Converts a classic group of consumers to KIP-848. The members' epoch is their generation. They own the
    /// partitions they were assigned, and those they reported: a cooperative member may still own partitions
    /// that its last assignment took away.
    ///
    /// A new target is always due. Members may have left since the last assignment, and a restarted static
    /// member would not cause a new one.
    ///
    /// Returns `None` if the group has another protocol type or too many members, or if a member's data
    /// cannot be read.
    pub fn from_classic(
        group: &classic::Stored,
        embedded: &EmbeddedProtocol,
        topics: &dyn Topics,
        settings: ConsumerSettings,
        now: Duration,
    ) -> Option<Self> {
        if group.protocol_type.as_deref() != Some(PROTOCOL_TYPE) || group.members.len() > settings.max_size {
            return None;
        }
        let epoch = GroupEpoch(group.generation.0);
        let mut stored =
            Stored { group: GroupRow { epoch, topics_hash: 0 }, assigned: epoch, ..Stored::default() };
        let mut owned = Vec::with_capacity(group.members.len());
        let mut taken = HashSet::new();
        let mut take = |partitions: &Assignment| -> Assignment {
            partitions.iter().filter(|partition| taken.insert(*partition)).collect()
        };
        for member in &group.members {
            let subscription = (embedded.subscription)(&member.protocols.first()?.metadata)?;
            let assigned = match member.assignment.is_empty() {
                true => Assignment::new(),
                false => take(&embedded.assigned(&member.assignment, topics)?),
            };
            let row = MemberRow {
                instance_id: member.instance_id.clone(),
                rack: subscription.rack,
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                topics: sorted(subscription.topics),
                pattern: None,
                assignor: None,
                rebalance_timeout: member.rebalance_timeout,
                classic: Some(ClassicMember {
                    session_timeout: member.session_timeout,
                    protocols: member.protocols.clone(),
                }),
            };
            stored.members.insert(member.member_id.clone(), row);
            stored.targets.insert(member.member_id.clone(), assigned);
            owned.push((&member.member_id, identified(&subscription.owned, topics)));
        }
        // Assigned partitions come first, because the partitions that a member reported may be outdated.
        for (id, owned) in owned {
            let target = stored.targets.get(id).cloned().unwrap_or_default();
            let held = target.with(take(&owned).entries());
            let epoch = MemberEpoch(epoch.0);
            let assigned: Partitions<_> = held.iter().map(|partition| (partition, epoch)).collect();
            let current = CurrentRow { epoch, previous_epoch: epoch, assigned, ..CurrentRow::default() };
            stored.currents.insert(id.clone(), current);
        }
        let mut group = Self::restore(stored, settings, now);
        // The caller stores the whole group, so this single change is not needed.
        group.bump(topics, &mut Vec::new());
        Some(group)
    }

    /// Whether the group has members and all of them use the classic protocol.
    pub fn is_classic(&self) -> bool {
        !self.members.is_empty() && self.classic_members == self.members.len()
    }

    /// Converts the group to a classic group. Call it when [`is_classic`](Self::is_classic) is true. A
    /// rebalance is due in the new group, because the partitions of the members that left are unassigned. Its
    /// generation is the latest epoch of a member, so that members can continue and commit until they join
    /// again.
    pub fn to_classic(&self, embedded: &EmbeddedProtocol, topics: &dyn Topics) -> classic::Stored {
        let mut members: Vec<_> =
            self.members.iter().filter_map(|(id, member)| member.to_classic(id, embedded, topics)).collect();
        members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
        let epochs = self.members.values().map(|member| member.current.epoch.0);
        classic::Stored {
            generation: Generation(epochs.max().unwrap_or_default().max(0)),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol: classic::shared_protocol(&members),
            leader: members.first().map(|member| member.member_id.clone()),
            members,
            rebalance_due: true,
        }
    }
}

impl Member {
    fn to_classic(
        &self,
        id: &MemberId,
        embedded: &EmbeddedProtocol,
        topics: &dyn Topics,
    ) -> Option<classic::StoredMember> {
        let classic = self.row.classic.as_ref()?;
        let held: Assignment = self.current.held().collect::<Vec<TopicPartition>>().into_iter().collect();
        Some(classic::StoredMember {
            member_id: id.clone(),
            instance_id: self.row.instance_id.clone(),
            client_id: self.row.client_id.clone(),
            client_host: self.row.client_host.clone(),
            session_timeout: classic.session_timeout,
            rebalance_timeout: self.row.rebalance_timeout,
            protocols: classic.protocols.clone(),
            assignment: embedded.assignment(&classic.protocol()?.metadata, &held, topics),
        })
    }
}
