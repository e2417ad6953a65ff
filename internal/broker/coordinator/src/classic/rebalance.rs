//! A rebalance, from the join that begins it to the next generation.

use std::{sync::Arc, time::Duration};

use super::{
    Answer, Change, ClassicEffects, ClassicGroup, Joined, Phase, Refusal, RosterEntry, Synced, member::Member,
};
use crate::{Generation, MemberId};

/// If no member has joined by the end of a rebalance, it is retried after the longest rebalance timeout, but
/// not sooner than this. Members may request any timeout, even zero.
const TRY_AGAIN_AFTER_MIN: Duration = Duration::from_millis(100);

/// The maximum length of a stored client reason, in characters. Clients send no more than this.
const REASON_LEN_MAX: usize = 255;

/// Why a rebalance began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalance {
    /// The event that caused it.
    pub cause: Cause,
    /// The reason that the client sent, cut to 255 characters (KIP-800).
    pub client_reason: Option<Arc<str>>,
}

/// The event that makes a group rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    MemberJoined(MemberId),
    /// The leader joined again, as it does to reassign partitions.
    LeaderRejoined(MemberId),
    /// A member joined again with other protocols or metadata.
    MetadataChanged(MemberId),
    /// A static member restarted while the group rebalanced, or its restart changed the chosen protocol.
    StaticMemberReplaced(MemberId),
    /// This many members left.
    MembersLeft(usize),
    /// A member's session timed out.
    SessionEnded(MemberId),
    /// This many members joined but did not fetch their assignments in time.
    SyncsMissing(usize),
    /// The restored group has more members than `group.max.size` allows.
    OverCapacity,
    /// The last member that used the protocol of KIP-848 left, and classic members remain.
    ProtocolChanged,
    /// A test asked for it.
    Forced,
}

impl Rebalance {
    /// A rebalance with its cause and the client's reason.
    pub(super) fn new(cause: Cause, reason: Option<&str>) -> Self {
        let short = |reason: &str| reason.chars().take(REASON_LEN_MAX).collect::<String>().into();
        Self { cause, client_reason: reason.map(short) }
    }
}

/// The data of a group that waits for joins.
#[derive(Debug)]
pub(super) struct Preparing {
    /// When the wait ends.
    pub(super) ends: Duration,
    /// Set if the group was empty before. It then waits for members it does not know yet.
    pub(super) initial: Option<InitialDelay>,
}

/// The delay before the first rebalance of an empty group.
#[derive(Debug)]
pub(super) struct InitialDelay {
    /// The length of the current delay, which ends at [`Preparing::ends`].
    delay: Duration,
    /// By how much the delay can still be extended.
    remaining: Duration,
    /// Whether members have joined during the current delay.
    pub(super) has_grown: bool,
}

impl ClassicGroup {
    /// Makes all members join again, unless they are joining already.
    pub fn force_rebalance(&mut self, now: Duration) -> ClassicEffects {
        let mut effects = ClassicEffects::default();
        if matches!(self.phase, Phase::Completing { .. } | Phase::Stable { .. }) {
            self.prepare_rebalance(Rebalance::new(Cause::Forced, None), now, &mut effects);
        }
        effects
    }

    /// Begins a rebalance. If one is in progress, completes it if all members have joined.
    pub(super) fn rebalance_or_complete(
        &mut self,
        why: Rebalance,
        now: Duration,
        effects: &mut ClassicEffects,
    ) {
        match self.phase {
            Phase::Empty | Phase::Completing { .. } | Phase::Stable { .. } => {
                self.prepare_rebalance(why, now, effects);
            }
            Phase::Preparing(_) => self.complete_if_all_joined(now, effects),
            Phase::Dead => {}
        }
    }

    /// Begins a rebalance.
    pub(super) fn prepare_rebalance(&mut self, why: Rebalance, now: Duration, effects: &mut ClassicEffects) {
        if let Phase::Completing { .. } = self.phase {
            self.members.clear_assignments();
            self.answer_syncs(Err(Refusal::RebalanceInProgress), now, effects);
        }
        self.members.expect_no_syncs();
        self.last_rebalance = Some(why);
        let longest = self.members.rebalance_timeout();
        if let Phase::Empty = self.phase {
            let delay = self.settings.initial_rebalance_delay;
            let initial = InitialDelay { delay, remaining: longest.saturating_sub(delay), has_grown: false };
            self.phase =
                Phase::Preparing(Preparing { ends: now.saturating_add(delay), initial: Some(initial) });
            return;
        }
        self.phase = Phase::Preparing(Preparing { ends: now.saturating_add(longest), initial: None });
        self.complete_if_all_joined(now, effects);
    }

    /// Completes the rebalance if all members have joined. Does nothing during the delay before the first
    /// rebalance.
    pub(super) fn complete_if_all_joined(&mut self, now: Duration, effects: &mut ClassicEffects) {
        if matches!(&self.phase, Phase::Preparing(Preparing { initial: None, .. })) && self.all_have_joined()
        {
            self.complete_join(now, effects);
        }
    }

    /// Completes the rebalance if all remaining members have joined. Called when a member is gone, it also
    /// ends the delay before the first rebalance.
    pub(super) fn complete_without_the_gone(&mut self, now: Duration, effects: &mut ClassicEffects) {
        if matches!(self.phase, Phase::Preparing(_)) && self.all_have_joined() {
            self.complete_join(now, effects);
        }
    }

    /// Handles the end of the wait for joins: extends the initial delay if members joined during it, or else
    /// completes the rebalance.
    pub(super) fn joins_end(&mut self, now: Duration, effects: &mut ClassicEffects) {
        let delay_max = self.settings.initial_rebalance_delay;
        if let Phase::Preparing(Preparing { ends, initial: Some(initial) }) = &mut self.phase
            && initial.has_grown
            && !initial.remaining.is_zero()
        {
            let delay = delay_max.min(initial.remaining);
            let remaining = initial.remaining.saturating_sub(initial.delay);
            *initial = InitialDelay { delay, remaining, has_grown: false };
            *ends = now.saturating_add(delay);
            return;
        }
        self.complete_join(now, effects);
    }

    fn all_have_joined(&self) -> bool {
        self.members.awaiting_joins() == self.members.len() && self.pending.is_empty()
    }

    /// Begins the next generation with the members that have joined and all static members.
    fn complete_join(&mut self, now: Duration, effects: &mut ClassicEffects) {
        let is_late = |member: &Member| member.awaiting_join.is_none() && member.instance_id.is_none();
        for id in self.members.ids_where(is_late) {
            self.expel(id.as_str(), &Refusal::UnknownMember, effects);
        }
        if self.members.is_empty() || self.elect_leader() {
            self.begin_generation(now, effects);
            return;
        }
        // Only static members are left, and none has joined. Wait again: their session timeouts decide
        // whether they stay.
        let longest = self.members.rebalance_timeout().max(TRY_AGAIN_AFTER_MIN);
        if let Phase::Preparing(preparing) = &mut self.phase {
            preparing.ends = now.saturating_add(longest);
        }
    }

    /// Keeps the leader if it has joined, or else makes a member that has joined the leader. Returns false if
    /// none has.
    fn elect_leader(&mut self) -> bool {
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id.as_str()));
        if leader.is_some_and(|leader| leader.awaiting_join.is_some()) {
            return true;
        }
        let Some(joined) = self.members.first_awaiting_join() else { return false };
        self.leader = Some(joined.clone());
        true
    }

    fn begin_generation(&mut self, now: Duration, effects: &mut ClassicEffects) {
        // The generation wraps to 1. No member can still be in generation 1 of such an old group.
        self.generation =
            Generation(self.generation.0.checked_add(1).unwrap_or(1).max(self.settings.generation_min));
        self.protocol = self.members.elect_protocol();
        if self.members.is_empty() {
            self.phase = Phase::Empty;
            effects.change(Change::Store(self.snapshot()));
            return;
        }
        self.phase = Phase::Completing { syncs_end: now.saturating_add(self.members.rebalance_timeout()) };
        for (id, token) in self.members.enter_generation() {
            effects.answer(token, Answer::Joined(self.joined(id)));
        }
        for (id, timeout, expiry) in self.members.expiries_mut() {
            self.sessions.schedule(id, expiry, now.saturating_add(timeout));
        }
        self.sessions.tidy(&mut self.members, &mut self.pending);
    }

    /// The answer to a join by a member of the current generation.
    pub(super) fn joined(&self, member_id: MemberId) -> Joined {
        let leads = self.leader.as_ref() == Some(&member_id);
        Joined {
            member_id,
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            skip_assignment: false,
            members: if leads { self.roster() } else { Vec::new() },
        }
    }

    /// The members as described to the leader.
    fn roster(&self) -> Vec<RosterEntry> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let entry = |(id, member): (&MemberId, &Member)| RosterEntry {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.metadata(protocol),
        };
        self.members.iter().map(entry).collect()
    }

    /// Answers the waiting syncs with the assignments or a refusal. Restarts the sessions of these members,
    /// because they may have timed out during the wait.
    pub(super) fn answer_syncs(
        &mut self,
        outcome: Result<(), Refusal>,
        now: Duration,
        effects: &mut ClassicEffects,
    ) {
        for (id, token) in self.members.take_syncs() {
            let answer = match &outcome {
                Ok(()) => Answer::Synced(self.synced(id.as_str())),
                Err(refusal) => Answer::Refused(refusal.clone()),
            };
            effects.answer(token, answer);
            self.renew_session(id.as_str(), now);
        }
    }

    /// The answer to a sync by a member of the current generation.
    pub(super) fn synced(&self, id: &str) -> Synced {
        Synced {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment: self.members.get(id).map(|member| member.assignment.clone()).unwrap_or_default(),
        }
    }
}
