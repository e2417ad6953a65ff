//! The members of a group with the protocol of KIP-848. This module reads no clock.
//!
//! Invariant: a member gets a partition only after its previous owner has given it up or was removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ottla_protocol::{
    ErrorCode, Str, Uuid,
    messages::consumer_group_heartbeat::{
        Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
    },
};
use tokio::time::Instant;

use super::{GroupMember, MEMBERS_MAX, PartitionId, millis, require};

/// The epoch with which a static member leaves and keeps its partitions.
const AWAY: i32 = -2;

type Partitions = BTreeSet<PartitionId>;
/// The id and the number of partitions of each topic.
type Topics = BTreeMap<Str, (Uuid, i32)>;

/// The times that the broker sets for members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub(crate) heartbeat_interval: Duration,
    pub(crate) session_timeout: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct ConsumerGroup {
    epoch: i32,
    members: BTreeMap<Str, Member>,
    /// The subscriptions from which the targets of this epoch were computed.
    planned_for: Vec<(Str, Topics)>,
    last_id: u64,
}

#[derive(Debug, Default)]
struct Member {
    client_id: Str,
    instance: Option<Str>,
    topics: Vec<Str>,
    epoch: i32,
    previous_epoch: i32,
    /// The partitions that it should have in the end.
    target: Partitions,
    assigned: Partitions,
    /// The partitions that it must give up, and the deadline.
    revoking: Option<(Partitions, Instant)>,
    rebalance_timeout: Duration,
    session_timeout: Duration,
    seen_at: Option<Instant>,
}

impl ConsumerGroup {
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = GroupMember> {
        self.members.iter().map(|(id, member)| GroupMember {
            id: id.to_string(),
            client_id: member.client_id.to_string(),
            generation: member.epoch,
        })
    }

    pub(crate) fn heartbeat(
        &mut self,
        request: ConsumerGroupHeartbeatRequest,
        client_id: Str,
        topics: &Topics,
        timing: Timing,
        now: Instant,
    ) -> Result<ConsumerGroupHeartbeatResponse, ErrorCode> {
        let epoch = request.member_epoch;
        let id = if epoch == 0 { self.admit(&request, client_id)? } else { request.member_id };
        require(
            self.id_of(request.instance_id.as_ref()).is_none_or(|owner| owner == id),
            ErrorCode::FENCED_INSTANCE_ID,
        )?;
        let response = ConsumerGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: epoch,
            ..Default::default()
        };
        let member = self.member(&id)?;
        if epoch < 0 {
            member.epoch = AWAY;
            member.revoking = None;
            if epoch != AWAY {
                self.remove(&id);
            }
            return Ok(response);
        }
        let owned = request.topic_partitions.as_deref().map(from_wire);
        let missed_response =
            epoch == member.previous_epoch && owned.as_ref().is_some_and(|it| it.is_subset(&member.assigned));
        require(
            epoch == 0 || epoch == member.epoch || (missed_response && member.epoch != AWAY),
            ErrorCode::FENCED_MEMBER_EPOCH,
        )?;

        let is_full =
            owned.is_some() && request.subscribed_topic_names.is_some() && request.rebalance_timeout_ms >= 0;
        member.seen_at = Some(now);
        member.session_timeout = timing.session_timeout;
        member.revoking.take_if(|(revoking, _)| owned.is_some_and(|it| it.is_disjoint(revoking)));
        if let Some(names) = request.subscribed_topic_names {
            member.topics = names;
        }
        if request.rebalance_timeout_ms >= 0 {
            member.rebalance_timeout = millis(request.rebalance_timeout_ms);
        }
        let before = member.assigned.clone();
        self.plan(topics);
        let member = self.reconcile(&id, now)?;
        Ok(ConsumerGroupHeartbeatResponse {
            member_epoch: member.epoch,
            heartbeat_interval_ms: timing.heartbeat_interval.as_millis().try_into().unwrap_or(i32::MAX),
            assignment: (is_full || member.assigned != before).then(|| to_wire(&member.assigned)),
            ..response
        })
    }

    /// Checks the epoch in a request for offsets.
    pub(crate) fn check_epoch(&mut self, id: &str, epoch: i32) -> Result<(), ErrorCode> {
        require(self.member(id)?.epoch == epoch, ErrorCode::STALE_MEMBER_EPOCH)
    }

    pub(crate) fn remove(&mut self, id: &str) -> bool {
        self.members.remove(id).is_some()
    }

    /// Continues on another coordinator.
    pub(super) fn reload(&mut self, now: Instant) {
        self.members.values_mut().for_each(|member| member.seen_at = Some(now));
    }

    /// Removes the members that are late.
    pub(super) fn advance(&mut self, now: Instant) {
        self.members.retain(|_, it| {
            it.seen_at.is_some_and(|at| now - at < it.session_timeout)
                && it.revoking.as_ref().is_none_or(|(_, end)| now < *end)
        });
    }

    /// Adds a member unless it is known. Returns its id.
    fn admit(&mut self, request: &ConsumerGroupHeartbeatRequest, client_id: Str) -> Result<Str, ErrorCode> {
        let mut id = request.member_id.clone();
        if id.is_empty() {
            self.last_id += 1;
            id = format!("member-{}", self.last_id).into();
        }
        let old_id = self.id_of(request.instance_id.as_ref()).unwrap_or_else(|| id.clone());
        require(old_id == id || self.member(&old_id)?.epoch == AWAY, ErrorCode::UNRELEASED_INSTANCE_ID)?;
        let old = self.members.remove(&old_id);
        require(self.members.len() < MEMBERS_MAX, ErrorCode::GROUP_MAX_SIZE_REACHED)?;
        if old.is_none() {
            // An expelled member may return with the same id. It still needs a target and a new epoch.
            self.planned_for.clear();
        }
        let old = old.unwrap_or_default();
        // It has no partitions now, so it has none to give up.
        let member =
            Member { client_id, instance: request.instance_id.clone(), assigned: Partitions::new(), ..old };
        self.members.insert(id.clone(), member);
        Ok(id)
    }

    /// Starts an epoch if members or topics have changed. The subscribers of a topic get equal shares of it, and keep
    /// their partitions where possible.
    fn plan(&mut self, topics: &Topics) {
        let subscribed = |it: &Member| {
            it.topics.iter().filter_map(|name| Some((name.clone(), *topics.get(name)?))).collect()
        };
        let subscriptions: Vec<(Str, Topics)> =
            self.members.iter().map(|(id, it)| (id.clone(), subscribed(it))).collect();
        if subscriptions == self.planned_for {
            return;
        }
        self.epoch = self.epoch.wrapping_add(1);
        self.planned_for = subscriptions;
        let mut members: Vec<_> =
            self.members.values_mut().map(|it| (std::mem::take(&mut it.target), it)).collect();
        for (name, &(topic, count)) in topics {
            let mut free: Partitions = (0..count).map(|index| (topic, index)).collect();
            let mut subscribers: Vec<_> =
                members.iter_mut().filter(|(_, it)| it.topics.contains(name)).collect();
            subscribers.sort_by_key(|(old, it)| (it.target.len(), std::cmp::Reverse(old.len())));
            let turns = (0..subscribers.len()).cycle().take(free.len());
            let mut unserved = Vec::new();
            for turn in turns {
                let (old, member) = &mut *subscribers[turn];
                let kept = old.intersection(&free).next().copied();
                match kept {
                    Some(kept) => member.target.extend(free.take(&kept)),
                    None => unserved.push(turn),
                }
            }
            for (turn, partition) in unserved.into_iter().zip(free) {
                subscribers[turn].1.target.insert(partition);
            }
        }
    }

    /// Moves a member one step towards its target. It enters the group's epoch once it has nothing to give up.
    fn reconcile(&mut self, id: &str, now: Instant) -> Result<&Member, ErrorCode> {
        let held = self
            .members
            .values()
            .flat_map(|it| it.assigned.iter().chain(it.revoking.iter().flat_map(|it| &it.0)));
        let held: Partitions = held.copied().collect();
        let epoch = self.epoch;
        let member = self.member(id)?;
        if member.revoking.is_some() {
            return Ok(member);
        }
        if member.assigned.is_subset(&member.target) {
            member.assigned.extend(member.target.difference(&held));
            if member.epoch != epoch {
                member.previous_epoch = member.epoch;
                member.epoch = epoch;
            }
        } else {
            member.revoking = Some((&member.assigned - &member.target, now + member.rebalance_timeout));
            member.assigned = &member.assigned & &member.target;
        }
        Ok(member)
    }

    fn member(&mut self, id: &str) -> Result<&mut Member, ErrorCode> {
        self.members.get_mut(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)
    }

    fn id_of(&self, instance: Option<&Str>) -> Option<Str> {
        instance?;
        self.members.iter().find(|(_, it)| it.instance.as_ref() == instance).map(|(id, _)| id.clone())
    }
}

fn from_wire(topics: &[TopicPartitions]) -> Partitions {
    topics.iter().flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index))).collect()
}

fn to_wire(partitions: &Partitions) -> Assignment {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    partitions.iter().for_each(|(topic, index)| topics.entry(*topic).or_default().push(*index));
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions, ..Default::default() };
    Assignment { topic_partitions: topics.into_iter().map(topic).collect(), ..Default::default() }
}
