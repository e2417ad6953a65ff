//! A group in memory.

use std::{any::Any, mem, sync::Arc};

use ottla_records::LogId;
use ottla_storage::{GroupChange, GroupKind, GroupListing, GroupRow, QueueChange};

use super::{
    error::GroupError,
    memory::Share,
    step::{Outcome, StateMachine, Step, StepContext},
};
use crate::consumers::start_positions::{Interests, NotedEnds};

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

pub(super) struct Group {
    pub(super) id: Arc<str>,
    pub(super) machine: Box<dyn StateMachine>,
    /// The stored row of the state machine, without the interests. `None` in a share group, and if the group never had members.
    pub(super) row: Option<GroupRow>,
    /// Whether the state machine has a row in the database.
    pub(super) is_stored: bool,
    /// Set if the start has found it with members, until they are [made to join again](super::rejoining).
    pub(super) is_inherited: bool,
    pub(super) interests: Interests,
    pub(super) noted_ends: NotedEnds,
    /// The newest log of any topic when the last member joined.
    pub(super) newest_log: LogId,
    /// The version of the settings that the state machine has.
    pub(super) settings_version: u64,
    /// The bytes that count against the memory of groups.
    counted_bytes: usize,
    /// The part of them that the interests take.
    interest_bytes: usize,
    /// The same for the noted ends.
    noted_bytes: usize,
    /// The number of steps since they were last computed.
    uncounted_steps: usize,
}

impl Group {
    pub(super) fn new(id: Arc<str>, machine: Box<dyn StateMachine>, is_stored: bool) -> Self {
        Self {
            id,
            machine,
            row: None,
            is_stored,
            is_inherited: false,
            interests: Interests::default(),
            noted_ends: NotedEnds::default(),
            newest_log: LogId(0),
            settings_version: 0,
            counted_bytes: 0,
            interest_bytes: 0,
            noted_bytes: 0,
            uncounted_steps: 0,
        }
    }

    /// Begins a step with the current settings.
    pub(super) fn begin_step<'a>(&mut self, context: &'a mut StepContext) -> Step<'a> {
        let version = context.renew_settings();
        if version != self.settings_version {
            self.machine.configure(&self.id, &context.settings);
            self.settings_version = version;
        }
        let mut step = Step::new(self.id.clone(), self.is_stored, context);
        // A member that joins now has no position in a deleted topic.
        if !self.has_members() {
            self.follow_topics(&mut step);
        }
        step
    }

    pub(super) fn is_share_group(&self) -> bool {
        self.machine.kind() == GroupKind::Share
    }

    /// The state machine, if it is of this kind.
    pub(super) fn machine_as<M: StateMachine>(&mut self) -> Option<&mut M> {
        (&mut *self.machine as &mut dyn Any).downcast_mut()
    }

    /// Whether the group has no state worth keeping, and no row.
    pub(super) fn is_blank(&self) -> bool {
        !self.is_stored && self.machine.is_blank()
    }

    /// Whether it has a row, or will get one.
    pub(super) fn exists(&self) -> bool {
        !self.is_blank() || !self.interests.is_empty()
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

    /// Adopts the step's new state machine, and adds the interests to its changes. `members_before` is the earlier number of members.
    pub(super) fn finish_step(&mut self, step: &mut Step<'_>, members_before: usize) {
        if let Some(successor) = step.outcome.successor.take() {
            self.machine = successor;
        }
        self.is_stored |= !step.outcome.changes.is_empty();
        if self.machine.member_count() > members_before {
            self.newest_log = step.context.parts.catalog.topics().newest_log();
        }
        self.store_interests(step);
        let before = mem::replace(&mut self.noted_bytes, self.noted_ends.held_bytes());
        self.recount(before, self.noted_bytes, &mut step.context.share);
        self.update_memory(&step.outcome, &mut step.context.share);
    }

    /// Updates the memory that the group holds. The exact value takes time proportional to the number of members, so it is
    /// computed only after a number of steps. Until then the request's estimate is added.
    fn update_memory(&mut self, outcome: &Outcome, share: &mut Share) {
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
        let row_bytes = self.row.as_ref().map_or(0, |it| it.state.len());
        let bytes = ENTRY_BYTES
            + self.id.len()
            + self.machine.held_bytes()
            + row_bytes
            + self.interest_bytes
            + self.noted_bytes;
        share.change(self.counted_bytes, bytes);
        self.counted_bytes = bytes;
        self.uncounted_steps = 0;
    }

    pub(super) fn count_interests(&mut self, share: &mut Share) {
        let before = mem::replace(&mut self.interest_bytes, self.interests.held_bytes());
        self.recount(before, self.interest_bytes, share);
    }

    /// Replaces a part of the counted bytes.
    fn recount(&mut self, before: usize, now: usize, share: &mut Share) {
        if before != now {
            share.change(before, now);
            self.counted_bytes = self.counted_bytes - before + now;
        }
    }

    /// Refuses the group's waiting requests, and frees its memory.
    pub(super) fn close(mut self, context: &mut StepContext) {
        for (token, refusal) in self.machine.close() {
            context.refuse(token, Ok(refusal));
        }
        context.share.change(self.counted_bytes, 0);
    }
}

/// Deletes the state of a share group in all partitions.
pub(super) fn forget_all(group: &Arc<str>) -> QueueChange {
    QueueChange::Forget { group: Some(group.clone()), topic: None }
}
