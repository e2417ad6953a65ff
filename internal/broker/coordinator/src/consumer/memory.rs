//! Estimates how much memory a consumer group holds.

use std::{sync::Arc, time::Duration};

use super::{
    group::{ConsumerGroup, Member},
    stored::{ClassicMember, CurrentRow, MemberRow},
};
use crate::{
    InstanceId, MemberEpoch, MemberId,
    assignor::TopicPartition,
    classic::{Joining, memory::protocols_bytes},
    memory::{shared_bytes, sorted_bytes, table_bytes},
};

impl ConsumerGroup {
    /// Approximately how many bytes the group holds, for the memory budget. Takes time proportional to the
    /// number of members.
    pub fn held_bytes(&self) -> usize {
        let members = self.members.iter().map(|(id, member)| shared_bytes(id.as_str()) + member.held_bytes());
        let deadlines = table_bytes::<MemberId, Duration>(self.members.len())
            + sorted_bytes::<(Duration, MemberId), ()>(self.members.len());
        let named = self.subscribed_topics().map(|name| shared_bytes(name)).sum::<usize>();
        let matched = self.stored_patterns().map(|(_, topics)| size_of_val(topics)).sum::<usize>();
        size_of::<Self>()
            + members.sum::<usize>()
            + table_bytes::<MemberId, Member>(self.members.len())
            + table_bytes::<InstanceId, MemberId>(self.instances.len())
            + table_bytes::<TopicPartition, ()>(self.held.len())
            + deadlines
            + sorted_bytes::<Arc<str>, usize>(self.subscribed_topics().count())
            + named
            + matched
    }

    /// Approximately how many bytes a member grows by when it joins again with the classic protocol. `None`
    /// if the join comes from no member.
    pub fn growth_by_rejoin(&self, joining: &Joining) -> Option<usize> {
        let by_instance = || self.instances.get(joining.instance_id.as_ref()?);
        let member = self.members.get(joining.member_id.as_ref().or_else(by_instance)?)?;
        let held = member.row.classic.as_ref().map_or(0, ClassicMember::held_bytes);
        Some(protocols_bytes(&joining.protocols).saturating_sub(held))
    }
}

impl Member {
    fn held_bytes(&self) -> usize {
        self.row.held_bytes() + self.target.len() * size_of::<TopicPartition>() + self.current.held_bytes()
    }
}

impl MemberRow {
    /// Does not count the names of topics, which belong to the group.
    fn held_bytes(&self) -> usize {
        let texts =
            [self.rack.as_deref(), self.pattern.as_deref(), Some(&*self.client_id), Some(&*self.client_host)];
        texts.into_iter().flatten().map(shared_bytes).sum::<usize>()
            + self.instance_id.as_ref().map_or(0, |instance| shared_bytes(instance.as_str()))
            + self.topics.len() * size_of::<Arc<str>>()
            + self.classic.as_ref().map_or(0, ClassicMember::held_bytes)
    }
}

impl ClassicMember {
    fn held_bytes(&self) -> usize {
        protocols_bytes(&self.protocols)
    }
}

impl CurrentRow {
    fn held_bytes(&self) -> usize {
        (self.assigned.len() + self.pending.len()) * size_of::<(TopicPartition, MemberEpoch)>()
    }
}
