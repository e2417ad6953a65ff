//! Moves a member from its current assignment to its target.
//!
//! A member first revokes the partitions that are not in its target. When it has confirmed this, it enters
//! the epoch of the target and gets those of its new partitions that no other member still owns. It gets the
//! rest with later heartbeats. This module is pure: it maps one row to the next.

use std::collections::HashSet;

use super::stored::{CurrentRow, MemberState};
use crate::{
    GroupEpoch, MemberEpoch,
    assignor::{Assignment, Partitions, TopicPartition},
};

/// The goal that a member is moved toward.
pub(super) struct Goal<'a, S> {
    /// The epoch of the target.
    pub(super) epoch: GroupEpoch,
    /// The member's target assignment.
    pub(super) target: &'a Assignment,
    /// Whether the member subscribes to the topic of a partition. The target may be older than the member's
    /// latest subscription.
    pub(super) subscribes: S,
    /// Whether the subscription has just changed.
    pub(super) resubscribed: bool,
    /// The partitions that the member reports to own, if it reports any.
    pub(super) owned: Option<&'a Assignment>,
    /// The partitions that members own, including those they have not confirmed as revoked.
    pub(super) held: &'a HashSet<TopicPartition>,
}

/// The member's next state, or `None` if it does not change.
pub(super) fn next<S: Fn(TopicPartition) -> bool>(
    current: &CurrentRow,
    goal: &Goal<'_, S>,
) -> Option<CurrentRow> {
    let waits = current.state == MemberState::UnrevokedPartitions && goal.owns_any(&current.pending);
    let next = match (waits, goal.resubscribed) {
        (true, false) => return None,
        (true, true) => narrowed(current, goal),
        (false, false) if current.is_at(goal.epoch) => return None,
        (false, _) => toward(current, goal),
    };
    (next != *current).then_some(next)
}

/// Adds the partitions that the member no longer subscribes to, to those it must revoke.
fn narrowed<S: Fn(TopicPartition) -> bool>(current: &CurrentRow, goal: &Goal<'_, S>) -> CurrentRow {
    let (assigned, unwanted) = current.assigned.split(&goal.subscribes);
    CurrentRow { assigned, pending: current.pending.clone().with(unwanted.entries()), ..current.clone() }
}

/// Makes the member revoke partitions if it has to. Otherwise gives it the free partitions of its target.
fn toward<S: Fn(TopicPartition) -> bool>(current: &CurrentRow, goal: &Goal<'_, S>) -> CurrentRow {
    let (target, _) = goal.target.split(&goal.subscribes);
    let (kept, unwanted) = current.assigned.split(|partition| target.contains(partition));
    if goal.owns_any(&unwanted) {
        return CurrentRow {
            state: MemberState::UnrevokedPartitions,
            assigned: kept,
            pending: unwanted,
            ..current.clone()
        };
    }
    let (_, missing) = target.split(|partition| kept.contains(partition));
    // Partitions that this member has just revoked are free, so it may get them again.
    let (unreleased, free) =
        missing.split(|partition| goal.held.contains(&partition) && !current.pending.contains(partition));
    let epoch = MemberEpoch(goal.epoch.0);
    CurrentRow {
        epoch,
        // Within the same epoch, keep the previous one: any number of answers may be lost.
        previous_epoch: if epoch == current.epoch { current.previous_epoch } else { current.epoch },
        state: match unreleased.is_empty() {
            true => MemberState::Stable,
            false => MemberState::UnreleasedPartitions,
        },
        assigned: kept.with(free.iter().map(|partition| (partition, epoch))),
        pending: Partitions::new(),
    }
}

impl<S> Goal<'_, S> {
    /// Whether the member may still own any of these partitions. A member that reports nothing may own all of
    /// them.
    fn owns_any(&self, partitions: &Partitions<MemberEpoch>) -> bool {
        !partitions.is_empty() && self.owned.is_none_or(|owned| owned.intersects(partitions))
    }
}
