//! A group in memory, and the trait that each kind of group implements.
//!
//! A new kind needs a file like `consumer_group.rs`, with its [`StateMachine`] and its requests. In this file it needs
//! one arm in [`Group::new`] and one variant of [`GroupDescription`].

use std::{any::Any, collections::HashSet, sync::Arc, time::Duration};

use ottla_coordinator::{
    Token,
    classic::{self, ClassicGroup},
    consumer::{self, Topics},
    share, streams,
};
use ottla_storage::{GroupChange, GroupKind, GroupListing, OffsetRow, StoredGroup};

use super::{
    classic_group, consumer_group,
    documents::UnreadableGroup,
    error::GroupError,
    memory::Share,
    offsets::{CommitClaim, FetchClaim},
    patterns::{Resolved, SubscribedPattern},
    settings::GroupSettings,
    share_group,
    step::{Outcome, Step, StepContext},
    streams_group,
};

/// The protocol type of consumer groups.
pub(super) const CONSUMER: &str = "consumer";
/// The state of a group of any kind that has no members.
pub(super) const EMPTY: &str = "Empty";
/// The state of a group of any kind that was deleted.
const DEAD: &str = "Dead";
/// Approximately how many bytes a group takes besides its state: its table entry, two copies of its name, and
/// its deadline.
const ENTRY_BYTES: usize = 400;

/// A group as ListGroups reports it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct GroupOverview {
    pub id: Arc<str>,
    pub kind: GroupKind,
    /// Empty if the group never had members.
    pub protocol_type: String,
    /// Its state, as Kafka names it.
    pub state: &'static str,
    /// The number of its members, including clients that are joining.
    pub members: usize,
}

impl GroupOverview {
    /// A group that is not in memory. It has no members.
    pub(super) fn of(listing: GroupListing) -> Self {
        let GroupListing { id, kind, protocol_type, .. } = listing;
        Self { id, kind: kind.unwrap_or(GroupKind::Classic), protocol_type, state: EMPTY, members: 0 }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupDescription {
    Classic(classic::Description),
    /// A group of KIP-848.
    Consumer(consumer::GroupDescription),
    Share(share::Description),
    Streams(streams::Description),
}

impl GroupDescription {
    /// A group that has committed offsets but never had members.
    pub(super) fn of_offsets_alone() -> Self {
        Self::Classic(ClassicGroup::new(Arc::default()).describe())
    }
}

/// The topics that the members of a group subscribe to.
pub(super) enum Subscription {
    /// Exactly these topics.
    Topics(HashSet<Arc<str>>),
    /// Unknown, or may change at any moment.
    Unknown,
}

impl Subscription {
    /// Whether a member may subscribe to this topic.
    pub(super) fn may_have(&self, name: &str) -> bool {
        match self {
            Self::Topics(topics) => topics.contains(name),
            Self::Unknown => true,
        }
    }
}

/// The behaviour that all kinds of group have. Methods that get a [`Step`] add their changes and replies to it.
pub(super) trait StateMachine: Any + Send {
    fn kind(&self) -> GroupKind;

    /// Kafka's name for the group's state.
    fn state_name(&self) -> &'static str;

    /// Empty if the group never had members.
    fn protocol_type(&self) -> &str;

    /// The number of members, including clients that have been given a member id to join with.
    fn member_count(&self) -> usize;

    /// Approximately how many bytes it holds.
    fn held_bytes(&self) -> usize;

    fn subscription(&self, settings: &GroupSettings) -> Subscription;

    fn describe(&self, topics: &dyn Topics) -> GroupDescription;

    fn configure(&mut self, id: &str, settings: &GroupSettings);

    /// When `tick` must be called next.
    fn next_deadline(&self) -> Option<Duration>;

    /// Handles all timeouts that are due.
    fn tick(&mut self, step: &mut Step<'_>);

    /// Makes all members give up their partitions, and assigns them again.
    fn force_rebalance(&mut self, step: &mut Step<'_>);

    /// Refuses a commit if its sender is an unknown member, or its generation or epoch is stale.
    fn may_commit(
        &mut self,
        claim: &CommitClaim,
        offsets: &[OffsetRow],
        now: Duration,
    ) -> Result<(), GroupError>;

    fn may_fetch_offsets(&self, claim: &FetchClaim) -> Result<(), GroupError>;

    /// Marks the group as dead. Fails if it has members.
    fn delete(&mut self) -> Result<(), GroupError>;

    /// Handles a Heartbeat request, if this kind serves members of the classic protocol.
    fn classic_heartbeat(&mut self, _: &classic::Claim<'_>, _now: Duration) -> Result<(), GroupError> {
        Err(classic::Refusal::UnknownMember.into())
    }

    /// Returns the refusals for its waiting requests, before the group is dropped.
    fn close(&mut self) -> Vec<(Token, classic::Answer)> {
        Vec::new()
    }

    /// Whether it has no state worth keeping.
    fn is_blank(&self) -> bool {
        false
    }

    /// Whether changes to topics can affect it.
    fn watches_topics(&self) -> bool {
        false
    }

    /// The regular expressions that members subscribe to.
    fn patterns(&self) -> Vec<SubscribedPattern> {
        Vec::new()
    }

    /// Handles changed topics and newly resolved regular expressions.
    fn topics_changed(&mut self, _: &Resolved, _: &mut Step<'_>) {}
}

pub(super) struct Group {
    pub(super) id: Arc<str>,
    pub(super) machine: Box<dyn StateMachine>,
    /// Whether the group has a row in the database.
    pub(super) is_stored: bool,
    /// The version of the settings that the state machine has.
    pub(super) settings_version: u64,
    /// The bytes that count against the memory of groups.
    counted_bytes: usize,
    /// The number of steps since they were last computed.
    uncounted_steps: usize,
}

impl Group {
    /// Restores a group from its rows, and starts all sessions again. A group without rows is a blank classic one.
    ///
    /// # Errors
    /// If the rows are inconsistent.
    pub(super) fn new(
        id: Arc<str>,
        stored: Option<&StoredGroup>,
        settings: &GroupSettings,
        now: Duration,
    ) -> Result<Self, UnreadableGroup> {
        let machine: Box<dyn StateMachine> = match stored {
            None => Box::new(ClassicGroup::new(settings.classic.clone())),
            Some(stored) => match stored.row.kind {
                GroupKind::Classic => Box::new(classic_group::restore(stored, settings, now)?),
                GroupKind::Share => Box::new(share_group::restore(stored, settings, now)?),
                GroupKind::Streams => Box::new(streams_group::restore(stored, settings, now)?),
                GroupKind::Consumer => Box::new(consumer_group::restore(stored, settings, now)?),
            },
        };
        let is_stored = stored.is_some();
        Ok(Self { id, machine, is_stored, settings_version: 0, counted_bytes: 0, uncounted_steps: 0 })
    }

    /// The state machine, if it is of this kind.
    pub(super) fn machine_as<M: StateMachine>(&mut self) -> Option<&mut M> {
        (&mut *self.machine as &mut dyn Any).downcast_mut()
    }

    /// Whether the group has no state worth keeping, and no row.
    pub(super) fn is_blank(&self) -> bool {
        !self.is_stored && self.machine.is_blank()
    }

    /// Whether it has members, including clients that have been given a member id to join with.
    pub(super) fn has_members(&self) -> bool {
        self.machine.member_count() > 0
    }

    /// Whether it has no members, so that its rows contain its whole state.
    pub(super) fn is_memberless(&self) -> bool {
        self.is_dead() || (self.machine.state_name() == EMPTY && (self.is_stored || self.machine.is_blank()))
    }

    pub(super) fn is_dead(&self) -> bool {
        self.machine.state_name() == DEAD
    }

    pub(super) fn overview(&self) -> GroupOverview {
        GroupOverview {
            id: self.id.clone(),
            kind: self.machine.kind(),
            protocol_type: self.machine.protocol_type().into(),
            state: self.machine.state_name(),
            members: self.machine.member_count(),
        }
    }

    /// Deletes the group, but not its offsets. Fails if it has members.
    pub(super) fn delete(&mut self, step: &mut Step<'_>) -> Result<(), GroupError> {
        self.machine.delete()?;
        step.outcome.changes.push(GroupChange::DeleteGroup { group: self.id.clone() });
        Ok(())
    }

    /// Adopts the step's new state machine, and updates the memory that the group holds. The exact value takes time
    /// proportional to the number of members, so it is computed only after a number of steps. Until then the
    /// request's estimate is added.
    pub(super) fn finish_step(&mut self, outcome: &mut Outcome, share: &mut Share) {
        if let Some(successor) = outcome.successor.take() {
            self.machine = successor;
        }
        self.is_stored |= !outcome.changes.is_empty();
        // Joins are answered at the end of a rebalance, which drops the previous assignments.
        if outcome.growth == 0 && outcome.changes.is_empty() && outcome.joins == 0 {
            return;
        }
        self.uncounted_steps += outcome.joins.max(1);
        if self.machine.member_count() <= self.uncounted_steps * 4 {
            self.count_memory(share);
        } else {
            share.change(0, outcome.growth);
            self.counted_bytes += outcome.growth;
        }
    }

    pub(super) fn count_memory(&mut self, share: &mut Share) {
        let bytes = ENTRY_BYTES + self.id.len() + self.machine.held_bytes();
        share.change(self.counted_bytes, bytes);
        (self.counted_bytes, self.uncounted_steps) = (bytes, 0);
    }

    /// Refuses the group's waiting requests, and frees its memory.
    pub(super) fn close(mut self, context: &mut StepContext) {
        for (token, refusal) in self.machine.close() {
            context.refuse(token, Ok(refusal));
        }
        context.share.change(self.counted_bytes, 0);
    }
}
