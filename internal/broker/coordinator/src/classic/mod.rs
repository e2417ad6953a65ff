//! Classic groups use JoinGroup, SyncGroup, Heartbeat and LeaveGroup. One member, the leader, assigns the
//! partitions.
//!
//! [`ClassicGroup`] is one group. It behaves like the classic groups of Apache Kafka 4.x, for any protocol
//! type. Members' metadata and assignments stay opaque. It implements these KIPs: 62 (heartbeats beside the
//! processing), 134 (a delay before the first rebalance), 345 (static members), 394 (new members first get a
//! member id), 559 (syncs name the protocol), 800 (reasons), 814 (a leader that need not assign).
//!
//! | module | contents |
//! |---|---|
//! | `requests`, `answers`, `refusal` | requests, their answers, and the reasons for refusing them |
//! | `settings` | the settings of classic groups |
//! | `members`, `member` | the members and counters over them |
//! | `joining` | joins: new members, known members, restarted static members |
//! | `rebalance` | a rebalance, from its first join to the next generation |
//! | `syncing` | the leader's assignments, and members that do not sync |
//! | `leaving` | members that leave |
//! | `heartbeats` | heartbeats, and offset commits, which count as heartbeats |
//! | `deadlines`, `sessions` | timeouts of the group's states and of members' sessions |
//! | `change`, `stored` | the state that survives a restart |
//! | `describe` | describing, deleting and closing the group |
//! | `memory` | how much memory a group holds |
//!
//! Invariants:
//! - Each request is answered exactly once: immediately, when the event it waits for happens, when its member
//!   is removed, or when the group is closed. Joins wait only in `PreparingRebalance`, and syncs only in
//!   `CompletingRebalance`.
//! - Each generation has one leader and one protocol that all its members support. Its assignments are stored
//!   before any member learns them. To ensure this, the caller sends the answers of a group in the order of
//!   its steps: an answer also waits until the changes of all earlier steps are stored.
//! - If there are members, one of them is the leader.
//! - After a tick no deadline is in the past.
//! - A step takes at most O(n log n) time for n members and their protocols. A heartbeat takes O(log n).
//!
//! Differences from Kafka:
//! - If a member sends a join or sync again while the first one waits, the first one is refused. Kafka never
//!   answers it. The same applies to the waiting sync of a member that leaves.
//! - A group that never had a generation is not stored. Kafka writes a record for each.
//! - All protocols of a member survive a restart. Kafka stores only the chosen one. So after a restart no
//!   member is incompatible, and a repeated join is not mistaken for a change.
//! - If a static member is replaced before it has synced, the new member has to sync. Kafka waits in vain for
//!   the sync of the old one and then rebalances.
//! - The delay before the first rebalance is extended only for members that join during it. Kafka also counts
//!   members from an earlier delay.
//! - The number of reserved member ids is limited. A rebalance that no member joins is retried after 100 ms
//!   at the earliest.
//! - Where Kafka's choice depends on the order of a hash map, the first by id or name is taken. This applies
//!   to the next leader, and to the protocol if several have the most votes.
#![doc = include_str!("states.md")]

mod answers;
mod change;
mod deadlines;
mod describe;
mod heartbeats;
mod joining;
mod leaving;
mod member;
mod members;
pub(crate) mod memory;
mod rebalance;
mod refusal;
mod requests;
mod sessions;
mod settings;
mod stored;
mod syncing;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc, time::Duration};

pub use answers::{Answer, ClassicEffects, Joined, RosterEntry, Synced};
pub use change::{Change, Stored, StoredMember};
pub use describe::{DescribedMember, Description};
pub use rebalance::{Cause, Rebalance};
pub use refusal::Refusal;
pub(crate) use requests::kept;
pub use requests::{Claim, Joining, Leaving, Protocol, Syncing};
pub use settings::ClassicSettings;
pub use stored::InvalidStored;
pub(crate) use stored::shared_protocol;

use self::{
    members::Members,
    rebalance::Preparing,
    sessions::{Pending, Sessions},
};
use crate::{Generation, MemberId};

/// The state of a classic group, as Kafka names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum GroupState {
    /// The group has no members.
    Empty,
    /// The group waits for its members to join.
    PreparingRebalance,
    /// A generation has begun, and the group waits for the leader's assignments.
    CompletingRebalance,
    /// The assignments are available to the members.
    Stable,
    /// The group was deleted or closed.
    Dead,
}

impl GroupState {
    /// Kafka's name for the state.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

/// The state of the group with the data that exists only in that state.
#[derive(Debug)]
enum Phase {
    Empty,
    Preparing(Preparing),
    Completing {
        /// Members that have not synced by then are removed.
        syncs_end: Duration,
    },
    Stable {
        /// The same deadline, until all members have synced.
        syncs_end: Option<Duration>,
    },
    Dead,
}

/// One classic group.
///
/// `now` always comes from the same monotonic clock, such as the time since the process started.
#[derive(Debug)]
pub struct ClassicGroup {
    settings: Arc<ClassicSettings>,
    phase: Phase,
    generation: Generation,
    /// The protocol type of the current or the last members.
    protocol_type: Option<Arc<str>>,
    /// The protocol of the current generation.
    protocol: Option<Arc<str>>,
    leader: Option<MemberId>,
    members: Members,
    /// Reserved member ids that no client has joined with yet (KIP-394).
    pending: Pending,
    sessions: Sessions,
    last_rebalance: Option<Rebalance>,
}

impl ClassicGroup {
    pub fn new(settings: Arc<ClassicSettings>) -> Self {
        Self {
            settings,
            phase: Phase::Empty,
            generation: Generation(0),
            protocol_type: None,
            protocol: None,
            leader: None,
            members: Members::default(),
            pending: Pending::new(),
            sessions: Sessions::default(),
            last_rebalance: None,
        }
    }

    /// Replaces the settings. They act from the next request on.
    pub fn set_settings(&mut self, settings: Arc<ClassicSettings>) {
        self.settings = settings;
    }

    pub fn state(&self) -> GroupState {
        match self.phase {
            Phase::Empty => GroupState::Empty,
            Phase::Preparing(_) => GroupState::PreparingRebalance,
            Phase::Completing { .. } => GroupState::CompletingRebalance,
            Phase::Stable { .. } => GroupState::Stable,
            Phase::Dead => GroupState::Dead,
        }
    }

    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// The protocol type of the current or the last members. `None` for a group that is only used to commit
    /// offsets.
    pub fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    /// The last rebalance since the start of the process.
    pub fn last_rebalance(&self) -> Option<&Rebalance> {
        self.last_rebalance.as_ref()
    }

    /// Whether the group has no state worth keeping.
    pub fn is_blank(&self) -> bool {
        self.state() == GroupState::Empty && self.generation == Generation(0) && self.pending.is_empty()
    }

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// The number of reserved member ids that no client has joined with yet (KIP-394).
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Checks that a request comes from a member of the group.
    fn check_member(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), Refusal> {
        if let Some(instance) = instance_id {
            let owner = self.members.static_id(instance).ok_or(Refusal::UnknownMember)?;
            if owner.as_str() != member_id {
                return Err(Refusal::FencedInstance);
            }
        }
        if self.members.contains(member_id) { Ok(()) } else { Err(Refusal::UnknownMember) }
    }

    /// Checks that a request comes from a member of the current generation.
    fn check_claim(&self, claim: &Claim<'_>) -> Result<(), Refusal> {
        if self.state() == GroupState::Dead {
            return Err(Refusal::CoordinatorNotAvailable);
        }
        self.check_member(claim.member_id, claim.instance_id)?;
        if claim.generation == self.generation { Ok(()) } else { Err(Refusal::IllegalGeneration) }
    }

    /// Restarts a member's session timeout.
    fn renew_session(&mut self, id: &str, now: Duration) {
        let Some(member) = self.members.get(id) else { return };
        let ends = now.saturating_add(member.session_timeout);
        self.end_session_at(id, ends);
    }

    /// Sets the end of a member's session.
    fn end_session_at(&mut self, id: &str, ends: Duration) {
        let Some((id, expiry)) = self.members.expiry_mut(id) else { return };
        self.sessions.schedule(id, expiry, ends);
        self.sessions.tidy(&mut self.members, &mut self.pending);
    }

    /// Removes a member and refuses its waiting requests. If it was the leader, another member becomes the
    /// leader.
    fn expel(&mut self, id: &str, refusal: &Refusal, effects: &mut ClassicEffects) {
        let Some(member) = self.members.remove(id) else { return };
        for token in member.awaiting_join.into_iter().chain(member.awaiting_sync) {
            effects.answer(token, Answer::Refused(refusal.clone()));
        }
        if self.leader.as_ref().is_some_and(|leader| leader.as_str() == id) {
            self.leader = self.members.first().cloned();
        }
        self.sessions.tidy(&mut self.members, &mut self.pending);
    }

    /// Removes a reserved member id. Returns whether it was there.
    fn forget_pending(&mut self, id: &str) -> bool {
        let was_there = self.pending.remove(id).is_some();
        if was_there {
            self.sessions.tidy(&mut self.members, &mut self.pending);
        }
        was_there
    }
}

#[cfg(test)]
impl ClassicGroup {
    /// Panics if an invariant does not hold.
    fn check(&self) {
        self.members.check();
        for (id, member) in self.members.iter() {
            assert!(
                member.awaiting_join.is_none() || self.state() == GroupState::PreparingRebalance,
                "{id} waits"
            );
            assert!(
                member.awaiting_sync.is_none() || self.state() == GroupState::CompletingRebalance,
                "{id} waits"
            );
            assert!(!member.owes_sync || member.awaiting_sync.is_none(), "{id} owes what it has sent");
        }
        for id in self.pending.keys() {
            assert!(!self.members.contains(id.as_str()), "{id} has joined");
        }
        if self.state() != GroupState::Dead {
            let members =
                self.members.iter().map(|(id, member)| (id, &member.expiry, member.waits_for_group()));
            let pending = self.pending.iter().map(|(id, expiry)| (id, expiry, false));
            self.sessions.check(members.chain(pending));
        }
        let is_led = self.leader.as_ref().is_some_and(|leader| self.members.contains(leader.as_str()));
        assert_eq!(is_led, !self.members.is_empty(), "the leader is a member");
        let bound = 2 * (self.members.len() + self.pending.len()) + 16;
        assert!(self.sessions.len() <= bound, "too many entries");
        match self.state() {
            GroupState::Empty => assert!(self.members.is_empty()),
            GroupState::Stable | GroupState::CompletingRebalance => {
                let protocol = self.protocol.as_deref().expect("a protocol");
                assert!(!self.members.is_empty(), "no members");
                for (id, member) in self.members.iter() {
                    assert!(
                        member.protocols.iter().any(|own| &*own.name == protocol),
                        "{id} lacks {protocol}"
                    );
                }
            }
            GroupState::PreparingRebalance | GroupState::Dead => {}
        }
    }
}
