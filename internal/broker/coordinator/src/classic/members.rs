//! The members of a classic group, with counters over them.
//!
//! Invariants:
//! - `statics` holds exactly the instance ids of the members.
//! - `supported` counts the members that support each protocol.
//! - `awaiting_joins` counts the members with a waiting join, and `owing_syncs` those that have not synced.
//! - If there are members, they all support at least one common protocol. Callers ensure this with
//!   [`Members::share_one_of`] before a member joins or changes its protocols.
//! - All loops run in the order of member ids, so that the same inputs give the same effects.
//!
//! A member costs one allocation and an entry in a tree. So ten thousand groups of two members are small, and
//! joining and leaving stay cheap in a group of ten thousand.

use std::{collections::BTreeMap, ops::Bound::Included, sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    Protocol,
    member::{Expiry, Member},
};
use crate::{InstanceId, MemberId, Token};

#[derive(Debug, Default)]
pub(super) struct Members {
    by_id: BTreeMap<MemberId, Box<Member>>,
    statics: BTreeMap<InstanceId, MemberId>,
    supported: BTreeMap<Arc<str>, usize>,
    awaiting_joins: usize,
    owing_syncs: usize,
}

/// Waiting requests of a member that is gone.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AbandonedRequests {
    pub(super) join: Option<Token>,
    pub(super) sync: Option<Token>,
}

impl Members {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    pub(super) fn get(&self, id: &str) -> Option<&Member> {
        self.by_id.get(id).map(Box::as_ref)
    }

    /// The session expiry of a member, and the member's id.
    pub(super) fn expiry_mut(&mut self, id: &str) -> Option<(&MemberId, &mut Expiry)> {
        let mut range = self.by_id.range_mut::<str, _>((Included(id), Included(id)));
        range.next().map(|(id, member)| (id, &mut member.expiry))
    }

    /// All members with their session timeouts and session expiries.
    pub(super) fn expiries_mut(&mut self) -> impl Iterator<Item = (&MemberId, Duration, &mut Expiry)> {
        self.by_id.iter_mut().map(|(id, member)| (id, member.session_timeout, &mut member.expiry))
    }

    /// The member with this instance id.
    pub(super) fn static_id(&self, instance: &str) -> Option<&MemberId> {
        self.statics.get(instance)
    }

    /// All members, sorted by id.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&MemberId, &Member)> {
        self.by_id.iter().map(|(id, member)| (id, member.as_ref()))
    }

    pub(super) fn first(&self) -> Option<&MemberId> {
        self.by_id.keys().next()
    }

    /// The first member with a waiting join.
    pub(super) fn first_awaiting_join(&self) -> Option<&MemberId> {
        self.iter().find(|(_, member)| member.awaiting_join.is_some()).map(|(id, _)| id)
    }

    /// How many joins are waiting.
    pub(super) fn awaiting_joins(&self) -> usize {
        self.awaiting_joins
    }

    /// Whether any member of the current generation has not synced.
    pub(super) fn any_owes_sync(&self) -> bool {
        self.owing_syncs > 0
    }

    /// The ids of the members for which `wanted` is true.
    pub(super) fn ids_where(&self, wanted: impl Fn(&Member) -> bool) -> Vec<MemberId> {
        self.iter().filter(|(_, member)| wanted(member)).map(|(id, _)| id.clone()).collect()
    }

    /// The longest rebalance timeout, or zero if there are no members.
    pub(super) fn rebalance_timeout(&self) -> Duration {
        self.iter().map(|(_, member)| member.rebalance_timeout).max().unwrap_or_default()
    }

    /// Adds a member. Its member id and instance id must be new.
    pub(super) fn add(&mut self, id: MemberId, member: Member) {
        if let Some(instance) = &member.instance_id {
            self.statics.insert(instance.clone(), id.clone());
        }
        self.count_in(&member.protocols);
        self.awaiting_joins += usize::from(member.awaiting_join.is_some());
        self.owing_syncs += usize::from(member.owes_sync);
        self.by_id.insert(id, Box::new(member));
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<Box<Member>> {
        let member = self.by_id.remove(id)?;
        if let Some(instance) = &member.instance_id {
            self.statics.remove(instance);
        }
        self.count_out(&member.protocols);
        self.awaiting_joins -= usize::from(member.awaiting_join.is_some());
        self.owing_syncs -= usize::from(member.owes_sync);
        Some(member)
    }

    /// Gives a static member a new member id. The caller must schedule its session and answer the returned
    /// requests, which waited under the old id. If the old id had not synced, the new one still has to.
    pub(super) fn rename(&mut self, id: &str, new_id: MemberId) -> AbandonedRequests {
        let Some(mut member) = self.remove(id) else { return AbandonedRequests::default() };
        let abandoned =
            AbandonedRequests { join: member.awaiting_join.take(), sync: member.awaiting_sync.take() };
        member.is_new = false;
        member.expiry = Expiry::default();
        self.add(new_id, *member);
        abandoned
    }

    /// Updates a member with the values of its latest join.
    pub(super) fn update(
        &mut self,
        id: &str,
        protocols: Arc<[Protocol]>,
        session: Duration,
        rebalance: Duration,
    ) {
        let Some(member) = self.by_id.get_mut(id) else { return };
        let before = std::mem::replace(&mut member.protocols, protocols.clone());
        member.session_timeout = session;
        member.rebalance_timeout = rebalance;
        self.count_out(&before);
        self.count_in(&protocols);
    }

    /// Stores a member's waiting join and returns the one that waited before.
    pub(super) fn await_join(&mut self, id: &str, token: Token) -> Option<Token> {
        let before = self.by_id.get_mut(id)?.awaiting_join.replace(token);
        self.awaiting_joins += usize::from(before.is_none());
        before
    }

    /// Stores a member's waiting sync and returns the one that waited before.
    pub(super) fn await_sync(&mut self, id: &str, token: Token) -> Option<Token> {
        self.by_id.get_mut(id)?.awaiting_sync.replace(token)
    }

    /// A member has synced.
    pub(super) fn settle_sync(&mut self, id: &str) {
        if let Some(member) = self.by_id.get_mut(id) {
            self.owing_syncs -= usize::from(std::mem::take(&mut member.owes_sync));
        }
    }

    /// No longer expects any member to sync.
    pub(super) fn expect_no_syncs(&mut self) {
        self.by_id.values_mut().for_each(|member| member.owes_sync = false);
        self.owing_syncs = 0;
    }

    /// Moves all members into a new generation: each has to sync and is no longer new. Returns the waiting
    /// joins.
    pub(super) fn enter_generation(&mut self) -> Vec<(MemberId, Token)> {
        let mut joins = Vec::with_capacity(self.awaiting_joins);
        for (id, member) in &mut self.by_id {
            member.owes_sync = true;
            member.is_new = false;
            joins.extend(member.awaiting_join.take().map(|token| (id.clone(), token)));
        }
        self.awaiting_joins = 0;
        self.owing_syncs = self.by_id.len();
        joins
    }

    /// Removes and returns all waiting joins.
    pub(super) fn take_joins(&mut self) -> Vec<Token> {
        self.awaiting_joins = 0;
        self.by_id.values_mut().filter_map(|member| member.awaiting_join.take()).collect()
    }

    /// Removes and returns all waiting syncs.
    pub(super) fn take_syncs(&mut self) -> Vec<(MemberId, Token)> {
        let syncs = self.by_id.iter_mut();
        syncs.filter_map(|(id, member)| Some((id.clone(), member.awaiting_sync.take()?))).collect()
    }

    pub(super) fn clear_assignments(&mut self) {
        self.by_id.values_mut().for_each(|member| member.assignment = Bytes::new());
    }

    /// Sets the assignments of all members. Members that are not named get an empty one.
    pub(super) fn assign(&mut self, assignments: &[(MemberId, Bytes)]) {
        self.clear_assignments();
        for (id, assignment) in assignments {
            if let Some(member) = self.by_id.get_mut(id) {
                // Copied, because the received bytes may keep the whole request in memory.
                member.assignment = Bytes::copy_from_slice(assignment);
            }
        }
    }

    /// Returns the stored copy of a protocol's name, so that each name is in memory once.
    pub(super) fn name_of(&self, name: &Arc<str>) -> Arc<str> {
        self.supported.get_key_value(name).map_or_else(|| name.clone(), |(known, _)| known.clone())
    }

    /// How many different protocol names the members have.
    pub(super) fn protocol_names(&self) -> usize {
        self.supported.len()
    }

    /// Whether all members support one of these protocols.
    pub(super) fn share_one_of(&self, protocols: &[Protocol]) -> bool {
        self.is_empty() && !protocols.is_empty() || protocols.iter().any(|own| self.all_support(&own.name))
    }

    /// Chooses the protocol. Each member votes for its preferred one among those that all members support.
    /// The protocol with the most votes wins; of several, the first by name. `None` if there are no members.
    pub(super) fn elect_protocol(&self) -> Option<Arc<str>> {
        let mut votes = BTreeMap::<&Arc<str>, usize>::new();
        for (_, member) in self.iter() {
            if let Some(vote) = member.protocols.iter().find(|own| self.all_support(&own.name)) {
                *votes.entry(&vote.name).or_default() += 1;
            }
        }
        // `max_by_key` returns the last of equal elements.
        votes.into_iter().rev().max_by_key(|(_, count)| *count).map(|(name, _)| name.clone())
    }

    fn all_support(&self, name: &str) -> bool {
        self.supported.get(name).is_some_and(|count| *count == self.by_id.len())
    }

    fn count_in(&mut self, protocols: &[Protocol]) {
        for protocol in protocols {
            *self.supported.entry(protocol.name.clone()).or_default() += 1;
        }
    }

    fn count_out(&mut self, protocols: &[Protocol]) {
        for protocol in protocols {
            if let Some(count) = self.supported.get_mut(&protocol.name) {
                *count -= 1;
                if *count == 0 {
                    self.supported.remove(&protocol.name);
                }
            }
        }
    }
}

#[cfg(test)]
impl Members {
    /// Panics if a counter does not match the members.
    pub(super) fn check(&self) {
        let statics = self.iter().filter_map(|(id, member)| Some((member.instance_id.clone()?, id.clone())));
        assert_eq!(self.statics, statics.collect(), "instance ids");
        let mut supported = BTreeMap::new();
        for name in self.iter().flat_map(|(_, member)| member.protocols.iter().map(|own| own.name.clone())) {
            *supported.entry(name).or_default() += 1;
        }
        assert_eq!(self.supported, supported, "protocols");
        assert_eq!(
            self.awaiting_joins,
            self.ids_where(|member| member.awaiting_join.is_some()).len(),
            "joins"
        );
        assert_eq!(self.owing_syncs, self.ids_where(|member| member.owes_sync).len(), "syncs");
        assert!(self.is_empty() || self.elect_protocol().is_some(), "no protocol that all support");
    }
}
