//! Keeps a group's [interests](crate::consumers::start_positions) in step with its members and its topics, and stores them in the group's row.
//!
//! The step that changes a subscription stores the interests in the same commit. The offsets of new partitions are durable before that.

use std::{
    collections::{HashMap, HashSet},
    mem,
    sync::Arc,
};

use futures_util::future::OptionFuture;
use ottla_coordinator::{Token, classic};
use ottla_records::{LeaderEpoch, Offset, TopicId};
use ottla_storage::{GroupChange, GroupKind, GroupRow, OffsetKey, OffsetRow, StateStoreError, limit_of_age};

use super::{
    classic_group::remove_members,
    description::Subscription,
    documents::{bare_row, with_interests},
    group::Group,
    memory::Short,
    parts::GroupParts,
    start_positions::end_watches,
    step::Step,
};
use crate::{Topics, quoted, settings::WaitLimits, topics::losses::offsets_of};

/// Whether a row exists only for the interests of a group that never had members.
pub(super) fn is_bare(row: &GroupRow) -> bool {
    row.kind == GroupKind::Classic && row.epoch == 0 && row.protocol_type.is_empty()
}

impl Group {
    /// Takes over the deleted topics that release 0.6 has noted for the group.
    pub(super) fn adopt_noted_readers(&mut self, parts: &GroupParts) {
        let contents = parts.env.consumer_history.contents();
        let now = parts.env.clock.wall().0;
        for reader in contents.readers.iter().filter(|it| *it.group == *self.id && !it.is_forgotten(now)) {
            self.interests.note_deleted_topic(&reader.topic, TopicId(reader.topic_id), reader.at);
        }
    }

    /// Whether a change of the topics concerns the group's interests.
    pub(super) fn must_follow(&self, topics: &Topics) -> bool {
        !self.is_share_group()
            && (self.interests.is_behind(topics) || (self.has_members() && self.interests.is_empty()))
    }

    /// Adopts new topics. If a member may have a position in a deleted topic of the same name, it removes all members and returns `true`.
    ///
    /// Such a member gets no error in a longer topic, and would commit its old position. It joins again by itself.
    pub(super) fn follow_topics(&mut self, step: &mut Step<'_>) -> bool {
        if self.interests.is_empty() {
            return false;
        }
        let recreated = self.interests.follow_topics(&step.context.parts.catalog.topics());
        if recreated.is_empty() || !self.has_members() {
            return false;
        }
        // A pattern may not have matched the new topic yet.
        let subscription = self.machine.subscription(&step.context.settings);
        let has_patterns = !self.machine.patterns().is_empty();
        let Some(name) = recreated.iter().find(|it| has_patterns || subscription.may_have(it)) else {
            return false;
        };
        tracing::info!(
            "the members of group {} must join again, because topic {name} was created again",
            quoted(&self.id)
        );
        let members = self.machine.describe(&step.topics()).into_committers();
        let reason = Some("a topic of the group was deleted and created again");
        let leaving =
            members.iter().map(|it| classic::Leaving { member_id: it.as_str(), instance_id: None, reason });
        step.outcome.keeps_interests = true;
        // No request waits for the answer, so the token has no meaning.
        remove_members(self, step, Token(0), &Vec::from_iter(leaving)).is_ok()
    }

    /// Begins and ends interests by the subscriptions of the members.
    pub(super) fn follow_subscription(&mut self, step: &Step<'_>) {
        let parts = &step.context.parts;
        let Subscription::Topics(names) = self.machine.subscription(&step.context.settings) else { return };
        let topics = parts.catalog.topics();
        let now = parts.env.clock.wall().0;
        if !names.is_empty() {
            self.noted_ends.retain_topics(|id| topics.with_id(id).is_some_and(|it| names.contains(&it.name)));
        }
        let idle_limit = limit_of_age(&parts.env.time, WaitLimits::built_in().idle).0;
        let dropped = self.interests.follow_subscription(&names, &topics, self.newest_log, now, idle_limit);
        if dropped > 0 {
            let why = format!("group {} has too many, so it has forgotten {dropped}", quoted(&self.id));
            parts.env.failures.task_failed("remembering the deleted topics of a group", &why);
        }
    }

    /// Call it when offsets go. It ends the interest in each topic that keeps none of the `committed` ones.
    pub(super) fn note_deleted_offsets(
        &mut self,
        deleted: &[OffsetKey],
        committed: &[OffsetRow],
        topics: &Topics,
    ) {
        let gone: HashSet<_> = deleted.iter().collect();
        let kept: HashSet<_> =
            committed.iter().filter(|it| !gone.contains(&it.key)).map(|it| it.key.topic).collect();
        for topic in
            deleted.iter().filter(|it| !kept.contains(&it.topic)).filter_map(|it| topics.with_id(it.topic))
        {
            self.interests.forget(&topic.name);
        }
    }

    /// Whether the memory of groups allows for more interests or noted ends. It raises a condition if it does not.
    pub(super) fn has_room(step: &mut Step<'_>, bytes: usize) -> bool {
        !matches!(step.context.share.check(bytes), Err(Short::Full)) || step.grow(bytes, false).is_ok()
    }

    /// Ends each step: adds the interests to the group's new row, or stores the row again if they have changed.
    pub(super) fn store_interests(&mut self, step: &mut Step<'_>) {
        let changes = &step.outcome.changes;
        if self.is_share_group() || self.is_dead() {
            (self.interests, self.noted_ends, self.row) = Default::default();
            return;
        }
        let put = changes.iter().rposition(|it| matches!(it, GroupChange::PutGroup(_)));
        if put.is_some() && !step.outcome.keeps_interests {
            self.follow_subscription(step);
        }
        if !self.has_members() {
            end_watches(mem::take(&mut self.noted_ends).into_watches(), step);
        }
        let is_changed = self.interests.take_change();
        if is_changed {
            let topics = step.context.parts.catalog.topics();
            step.outcome.new_offsets.extend(self.interests.take_new_offsets(&topics));
        }
        if !step.outcome.new_offsets.is_empty() {
            let offsets = mem::take(&mut step.outcome.new_offsets);
            let stored = add_missing_offsets(step.context.parts.clone(), self.id.clone(), offsets);
            let earlier = step.outcome.earlier_write.take();
            step.outcome.earlier_write = Some(Box::pin(async {
                OptionFuture::from(earlier).await.transpose()?;
                stored.await
            }));
        }
        let changes = &mut step.outcome.changes;
        if let Some(GroupChange::PutGroup(row)) = put.map(|at| &mut changes[at]) {
            self.row = Some(row.clone());
            *row = with_interests(row.clone(), &self.interests);
        } else if is_changed && self.row.is_none() && self.interests.is_empty() {
            changes.push(GroupChange::DeleteGroup { group: self.id.clone() });
        } else if is_changed {
            let row = self.row.clone().unwrap_or_else(|| bare_row(&self.id));
            changes.push(GroupChange::PutGroup(with_interests(row, &self.interests)));
        }
        if is_changed {
            self.count_interests(&mut step.context.share);
        }
    }
}

/// Commits these offsets where the group has neither an offset nor a pending one. The group must take no commit meanwhile.
async fn add_missing_offsets(
    parts: Arc<GroupParts>,
    group: Arc<str>,
    mut offsets: Vec<(OffsetKey, Offset)>,
) -> Result<(), StateStoreError> {
    let store = parts.env.storage.groups();
    offsets.sort();
    let mut taken: HashSet<_> = store.pending_offsets(&group).await?.into_iter().collect();
    let mut last_commits = HashMap::new();
    for row in offsets_of(&parts.env, &group).await? {
        taken.insert(row.key);
        let last = last_commits.entry(row.key.topic).or_insert(row.committed_at);
        *last = row.committed_at.max(*last);
    }
    let now = parts.env.clock.wall();
    let stored = parts.catalog.while_topics_stay(|topics| {
        let row = |(key, offset): (OffsetKey, Offset)| {
            Some(OffsetRow {
                key,
                topic_name: topics.with_id(key.topic)?.name.clone(),
                offset,
                leader_epoch: LeaderEpoch::NONE,
                metadata: String::new(),
                // The time of a commit shows when the group has last read the topic.
                committed_at: last_commits.get(&key.topic).copied().unwrap_or(now),
                expires_at: None,
            })
        };
        store.commit_offsets(
            &group,
            offsets.into_iter().filter(|it| !taken.contains(&it.0)).filter_map(row).collect(),
        )
    });
    stored.await
}
