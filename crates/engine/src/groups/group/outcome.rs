//! The outcome of a step of a group: the rows to store and the answers to send after that.

use std::{collections::HashSet, sync::Arc};

use ottla_coordinator::{Effects, Token, classic, consumer};
use ottla_records::TimestampMs;
use ottla_storage::{GroupChange, StoredGroup};

use super::{Group, Protocol};
use crate::groups::{
    documents::{classic_rows, consumer_member_row, consumer_row},
    pending_writes::{WriteCallback, WriteFuture},
};

/// An answer from a group of either protocol.
pub(in crate::groups) enum Answer {
    Classic(classic::Answer),
    Consumer(consumer::Answer),
}

/// The effects of a step of a group. The rows are stored before the answers are sent.
#[derive(Default)]
pub(in crate::groups) struct Outcome {
    /// A store operation that was started before the changes and belongs to them.
    pub(in crate::groups) before: Option<WriteFuture>,
    pub(in crate::groups) changes: Vec<GroupChange>,
    pub(in crate::groups) answers: Vec<(Token, Answer)>,
    /// Callbacks to run after the changes are stored.
    pub(in crate::groups) callbacks: Vec<WriteCallback>,
    /// Approximately how many bytes the request may have added to the group.
    pub(in crate::groups) growth: usize,
}

impl Group {
    /// Converts the effects of a classic group's step to rows and answers.
    pub(in crate::groups) fn classic_outcome(
        &mut self,
        effects: classic::ClassicEffects,
        wall: TimestampMs,
    ) -> Outcome {
        let has_joined = !effects.changes.is_empty() || self.has_members();
        self.settle_protocol(has_joined);
        let mut changes = Vec::new();
        // Each change contains the whole group, so the last one is enough.
        if let Some(classic::Change::Store(stored)) = effects.changes.last() {
            let empty_since = stored.members.is_empty().then_some(wall);
            changes = classic_changes(&self.id, stored, empty_since);
            self.is_stored = true;
        }
        Outcome { changes, answers: answers(effects.answers, Answer::Classic), ..Outcome::default() }
    }

    /// Converts the effects of a KIP-848 group's step to rows and answers: the row of the group if it has
    /// changed, and one row for each changed member.
    pub(in crate::groups) fn consumer_outcome<A>(
        &mut self,
        effects: Effects<consumer::Change, A>,
        wrap: impl Fn(A) -> Answer,
    ) -> Outcome {
        let replaced = self.settle_protocol(!effects.changes.is_empty());
        let Protocol::Consumer(group) = &self.protocol else {
            return Outcome { answers: answers(effects.answers, wrap), ..Outcome::default() };
        };
        for change in &effects.changes {
            if let consumer::Change::PatternRemoved(text) = change {
                self.subscribers.remove(text);
            }
        }
        if let Some(Protocol::Classic(mut before)) = replaced {
            // The classic group's members have rows of another format, so all rows are replaced.
            let rows =
                group.member_ids().filter_map(|id| Some(consumer_member_row(id, group.stored_member(id)?)));
            let changes = vec![
                GroupChange::PutGroup(consumer_row(&self.id, group)),
                GroupChange::ReplaceMembers { group: self.id.clone(), members: rows.collect() },
            ];
            let mut answers = answers(effects.answers, wrap);
            answers.extend(self::answers(before.hand_over().answers, Answer::Classic));
            self.is_stored = true;
            return Outcome { changes, answers, ..Outcome::default() };
        }
        let (mut changes, mut members, mut group_changed) = (Vec::new(), Vec::new(), !self.is_stored);
        let mut seen = HashSet::new();
        for change in &effects.changes {
            match change {
                consumer::Change::Group
                | consumer::Change::AssignmentEpoch
                | consumer::Change::Pattern(_)
                | consumer::Change::PatternRemoved(_) => group_changed = true,
                consumer::Change::Member(id)
                | consumer::Change::Target(id)
                | consumer::Change::Current(id)
                | consumer::Change::MemberRemoved(id) => {
                    if seen.insert(id) {
                        members.push(id);
                    }
                }
                consumer::Change::GroupRemoved => {
                    changes.push(GroupChange::DeleteGroup { group: self.id.clone() });
                }
            }
        }
        if !effects.changes.is_empty() && changes.is_empty() {
            if group_changed {
                changes.push(GroupChange::PutGroup(consumer_row(&self.id, group)));
            }
            changes.extend(members.into_iter().map(|id| match group.stored_member(id) {
                Some(member) => {
                    GroupChange::PutMember { group: self.id.clone(), member: consumer_member_row(id, member) }
                }
                None => GroupChange::DeleteMember { group: self.id.clone(), member_id: id.as_str().into() },
            }));
            self.is_stored = true;
        }
        Outcome { changes, answers: answers(effects.answers, wrap), ..Outcome::default() }
    }

    /// Ends a step that may have replaced the state machine. If no member `has_joined`, the previous one is
    /// restored, because a refused request must not create a group. Otherwise returns the previous state
    /// machine.
    fn settle_protocol(&mut self, has_joined: bool) -> Option<Protocol> {
        let before = self.replaced.take()?;
        if has_joined {
            return Some(before);
        }
        self.protocol = before;
        None
    }
}

/// The rows of a classic group, which replace all its stored rows.
pub(super) fn classic_changes(
    id: &Arc<str>,
    stored: &classic::Stored,
    empty_since: Option<TimestampMs>,
) -> Vec<GroupChange> {
    let StoredGroup { row, members } = classic_rows(id, stored, empty_since);
    vec![GroupChange::PutGroup(row), GroupChange::ReplaceMembers { group: id.clone(), members }]
}

pub(super) fn answers<A>(given: Vec<(Token, A)>, wrap: impl Fn(A) -> Answer) -> Vec<(Token, Answer)> {
    given.into_iter().map(|(token, answer)| (token, wrap(answer))).collect()
}
