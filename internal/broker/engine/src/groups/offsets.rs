//! Commits, fetches and deletes offsets. They exist only as rows, and the group in memory decides who may use them.

use futures_util::future::join;
use ottla_coordinator::{classic, consumer::Topics as _};
use ottla_records::TopicId;
use ottla_storage::{GroupKind, GroupStore, OffsetCursor, OffsetKey, OffsetPage, OffsetRow};
use tokio::sync::oneshot;

use super::{
    claims::{CommitClaim, FetchClaim},
    error::GroupError,
    group::{CONSUMER, Group},
    handle::Groups,
    parts::GroupParts,
    rejoining::make_rejoin,
    step::Step,
};
use crate::{
    consumers::start_positions::{INTEREST_BYTES, Question},
    metadata::internal_topics::RESEND_GROUP_PREFIX,
    topics::losses::offsets_of,
};

/// A commit that waits for its group.
struct Commit<S> {
    claim: CommitClaim,
    offsets: Vec<OffsetRow>,
    store: S,
}

impl<F, S: FnOnce(&dyn GroupStore, &str, Vec<OffsetRow>) -> F> Commit<S> {
    fn check(&self, group: &mut Group, parts: &GroupParts) -> Result<(), GroupError> {
        if group.is_blank() && self.claim.epoch >= 0 {
            return Err(GroupError::NotFound);
        }
        group.machine.may_commit(&self.claim, &self.offsets, parts.env.clock.monotonic())
    }

    fn begin(mut self, group: &mut Group, parts: &GroupParts) -> (F, Option<Question>) {
        let question = group.noted_ends.note_commit(&self.offsets, self.claim.epoch >= 0);
        // A topic may have been deleted since the request was read. Its offsets are then left out. If a topic
        // still exists here, it can only be deleted after this commit, and its offsets are deleted with it.
        let stored = parts.catalog.while_topics_stay(|topics| {
            self.offsets.retain(|row| topics.with_id(row.key.topic).is_some());
            (self.store)(parts.env.storage.groups(), &group.id, self.offsets)
        });
        (stored, question)
    }
}

/// Whether commits show what a consumer reads. The marks of dead letters do not. Neither do the commits with metadata of a program
/// that is no member, such as the mirror: it could not read an offset that has none.
pub(super) fn are_of_consumer(group: &str, are_of_member: bool, offsets: &[OffsetRow]) -> bool {
    !group.starts_with(RESEND_GROUP_PREFIX)
        && (are_of_member || offsets.iter().all(|it| it.metadata.is_empty()))
}

impl Group {
    /// Begins an interest in the topics of a commit.
    fn note_commit(&mut self, offsets: &[OffsetRow], step: &mut Step<'_>) {
        let topics = step.context.parts.catalog.topics();
        let now = step.context.parts.env.clock.wall().0;
        for rows in offsets.chunk_by(|one, other| one.key.topic == other.key.topic) {
            let Some(topic) = topics.with_id(rows[0].key.topic) else { continue };
            if rows.iter().any(|it| it.offset.0 >= 0) && Self::has_room(step, INTEREST_BYTES) {
                self.interests.note_commit(topic, Some(now));
            }
        }
    }
}

impl Groups {
    /// Commits offsets (OffsetCommit). They are durable when this returns. After an error, none is committed, unless the
    /// error is [`GroupError::TopicReplaced`] or a failure of the store.
    pub async fn commit(
        &self,
        group: &str,
        claim: CommitClaim,
        mut offsets: Vec<OffsetRow>,
    ) -> Result<(), GroupError> {
        if claim.epoch >= 0 {
            self.redirect_resets(group, &mut offsets).await?;
        }
        // A reset is a commit without a membership.
        let is_reset = claim.epoch < 0;
        let reset = if is_reset { self.parts().awaited(group, &offsets) } else { Vec::new() };
        let begun =
            self.begin_commit(group, claim, offsets, |store, id, rows| store.commit_offsets(id, rows));
        begun.await?.await?;
        self.parts().hold_records(reset).await;
        let storage = &self.parts().env.storage;
        self.wait_for_bucket_if(
            (is_reset && storage.waits_for_bucket()) || storage.backup_lacks_commit(group),
        )
        .await
    }

    /// With `durability = "bucket"`, an answer waits if the group could otherwise skip records after a restore.
    async fn wait_for_bucket_if(&self, is_needed: bool) -> Result<(), GroupError> {
        if is_needed {
            // Clients repeat a request after this error. The backup has a condition of its own.
            self.parts().env.wait_until_durable().await.map_err(|_| GroupError::Moved)?;
        }
        Ok(())
    }

    /// Commits offsets for an administrator, even if the group has members. A share group takes none.
    pub(crate) async fn commit_despite_members(
        &self,
        group: &str,
        mut offsets: Vec<OffsetRow>,
    ) -> Result<(), GroupError> {
        self.catch_up(group, None).await?;
        let reset = self.parts().awaited(group, &offsets);
        let begun = self.run_short(group, move |group, parts| {
            if group.machine.kind() == GroupKind::Share {
                return Err(GroupError::OtherKind);
            }
            Ok(parts.catalog.while_topics_stay(|topics| {
                offsets.retain(|row| topics.with_id(row.key.topic).is_some());
                parts.env.storage.groups().commit_offsets(&group.id, offsets)
            }))
        });
        begun.await?.await?;
        self.parts().hold_records(reset).await;
        Ok(())
    }

    /// Moves a group to these offsets of an undeleted topic. Returns whether it had members that may read the topic.
    /// A group without them moves only in the partitions in which it has an offset.
    ///
    /// Such members are removed in the same step, so that they cannot commit their positions again. They join again by themselves.
    pub(crate) async fn restart_at(
        &self,
        group: &str,
        mut offsets: Vec<OffsetRow>,
    ) -> Result<bool, GroupError> {
        let present = self.fetch_offsets(group, None, offsets.iter().map(|it| it.key).collect()).await?;
        let (sender, begun) = oneshot::channel();
        let reset = self.parts().awaited(group, &offsets);
        self.ask_classic(group, move |group, step, token| {
            if group.is_share_group() {
                return Err(GroupError::OtherKind);
            }
            let subscription = group.machine.subscription(&step.context.settings);
            let mut members = Vec::new();
            if offsets.first().is_some_and(|it| subscription.may_have(&it.topic_name)) {
                members = group.machine.describe(&step.topics()).into_committers();
            }
            if members.is_empty() {
                offsets.retain(|row| present.iter().any(|it| it.key == row.key));
            }
            let parts = &step.context.parts;
            let stored = parts.catalog.while_topics_stay(|topics| {
                offsets.retain(|row| topics.with_id(row.key.topic).is_some());
                (!offsets.is_empty()).then(|| parts.env.storage.groups().commit_offsets(&group.id, offsets))
            });
            let _ = sender.send((stored, !members.is_empty()));
            make_rejoin(group, step, token, &members, "an undelete has moved the group's offsets")
        })
        .await?;
        let (stored, had_members) = begun.await.map_err(|_| GroupError::Stopping)?;
        if let Some(stored) = stored {
            stored.await?;
            self.parts().hold_records(reset).await;
        }
        Ok(had_members)
    }

    /// Calls `store` if the sender may commit these offsets. The group cannot change in between, so commits reach the
    /// store in their order. The caller awaits the write, and the group does not wait for it.
    pub(crate) async fn begin_commit<F: Send + 'static>(
        &self,
        group: &str,
        claim: CommitClaim,
        offsets: Vec<OffsetRow>,
        store: impl FnOnce(&dyn GroupStore, &str, Vec<OffsetRow>) -> F + Send + 'static,
    ) -> Result<F, GroupError> {
        let may_lag = self.parts().env.ownership.may_lag();
        let topics = Vec::from_iter(offsets.iter().filter(|_| may_lag).map(|row| row.key.topic));
        let begun = async {
            let has_interests = are_of_consumer(group, claim.epoch >= 0, &offsets);
            let mut waiting = Some(Commit { claim, offsets, store });
            let at_once = self.table().run_if_free(group, |group, parts| {
                let commit = waiting.take_if(|it| !has_interests || group.interests.knows(&it.offsets))?;
                Some(commit.check(group, parts).map(|()| commit.begin(group, parts)))
            });
            let at_once = at_once.ok().flatten();
            let waiting = waiting;
            let Some(commit) = waiting else { return at_once.unwrap_or(Err(GroupError::Stopping)) };
            // The offsets of new partitions get a step of their own, so that they cannot replace this commit.
            let followed = self.follow_topics(group);
            let in_step = self.run(group, move |group, step| {
                commit.check(group, &step.context.parts)?;
                let topics = step.context.parts.catalog.topics();
                let mut committed = commit.offsets.iter().filter_map(|row| topics.with_id(row.key.topic));
                if committed.any(|topic| group.interests.is_behind_in(topic)) {
                    return Err(GroupError::Busy);
                }
                if has_interests && !group.interests.knows(&commit.offsets) {
                    group.note_commit(&commit.offsets, step);
                }
                Ok(commit.begin(group, &step.context.parts))
            });
            join(followed, in_step).await.1
        };
        // The check and the write share a round trip. The offsets of a replaced topic do no harm, because they have its old id.
        let (checked, begun) = tokio::join!(self.check_topics(group, &topics, |id| *id), begun);
        let (stored, question) = checked.and(begun)?;
        if let Some(question) = question {
            Box::pin(self.commit_noted_ends(group, question)).await;
        }
        Ok(stored)
    }

    /// The partitions for which open transactions have offsets of the group, sorted. Ask before you fetch offsets:
    /// a transaction may commit in between.
    pub async fn unstable_offsets(&self, group: &str) -> Result<Vec<OffsetKey>, GroupError> {
        Ok(self.store().pending_offsets(group).await?)
    }

    /// The group's committed offsets for these partitions (OffsetFetch), in the order of `keys`. Partitions
    /// without an offset are left out. If there is a `claim`, it must name a member in its current epoch.
    pub async fn fetch_offsets(
        &self,
        group: &str,
        claim: Option<FetchClaim>,
        keys: Vec<OffsetKey>,
    ) -> Result<Vec<OffsetRow>, GroupError> {
        self.may_fetch_offsets(group, claim).await?;
        self.check_topics(group, &keys, |key| key.topic).await?;
        self.catch_up(group, Some(&keys)).await?;
        let offsets = self.store().read_offsets(group, keys).await?;
        self.wait_for_bucket_if(self.parts().env.storage.backup_lacks_transaction_of(group)).await?;
        Ok(offsets)
    }

    /// One page of all the group's offsets: at most `max`, beginning at `from`.
    pub async fn fetch_offset_page(
        &self,
        group: &str,
        claim: Option<FetchClaim>,
        from: Option<OffsetCursor>,
        max: usize,
    ) -> Result<OffsetPage, GroupError> {
        self.may_fetch_offsets(group, claim).await?;
        if from.is_none() {
            self.catch_up(group, None).await?;
        }
        let page = self.store().read_offset_page(group, from, max).await?;
        self.wait_for_bucket_if(self.parts().env.storage.backup_lacks_transaction_of(group)).await?;
        Ok(page)
    }

    /// Fails if one of these topics has lost its name to a new topic. The client means the new one, so a commit would be lost, and
    /// a fetch would miss its offset.
    async fn check_topics<T>(
        &self,
        group: &str,
        items: &[T],
        topic: fn(&T) -> TopicId,
    ) -> Result<(), GroupError> {
        let parts = self.parts();
        if !parts.env.ownership.may_lag() || items.is_empty() {
            return Ok(());
        }
        if !parts.env.ownership.coordinates(group) {
            return Err(GroupError::Moved);
        }
        // The broker may catch up meanwhile, so it reads its topics afterwards.
        let replaced = parts.controller.replaced_topics().await?;
        let known = parts.catalog.topics();
        let is_stale =
            items.iter().map(topic).any(|id| replaced.contains(&id) || known.with_id(id).is_none());
        if is_stale { Err(GroupError::TopicReplaced) } else { Ok(()) }
    }

    async fn may_fetch_offsets(&self, group: &str, claim: Option<FetchClaim>) -> Result<(), GroupError> {
        match claim {
            Some(claim) if claim.member_id.is_some() || claim.epoch.0 >= 0 => {
                self.run_short(group, move |group, _| group.machine.may_fetch_offsets(&claim)).await
            }
            _ if self.parts().env.ownership.coordinates(group) => Ok(()),
            _ => Err(GroupError::Moved),
        }
    }

    /// Deletes the group's offsets for these partitions (OffsetDelete). Returns for each, in the same order,
    /// whether it was deleted. Offsets of a topic that a member subscribes to are kept. After an error, all are kept.
    pub async fn delete_offsets(&self, group: &str, keys: Vec<OffsetKey>) -> Result<Vec<bool>, GroupError> {
        self.check_exists(group).await?;
        self.check_topics(group, &keys, |key| key.topic).await?;
        self.catch_up(group, None).await?;
        let committed = offsets_of(&self.parts().env, group).await?;
        let begun = self.run(group, move |group, step| {
            // Only the subscriptions of consumers and of streams groups can be read.
            if group.has_members()
                && group.machine.protocol_type() != CONSUMER
                && group.machine.kind() != GroupKind::Streams
            {
                return Err(classic::Refusal::NonEmptyGroup.into());
            }
            let subscription = group.machine.subscription(&step.context.settings);
            let topics = step.topics();
            let is_free =
                |key: &OffsetKey| topics.name(key.topic).is_none_or(|name| !subscription.may_have(&name));
            let deleted: Vec<bool> = keys.iter().map(is_free).collect();
            let free = keys.into_iter().zip(&deleted).filter(|(_, is_free)| **is_free).map(|(key, _)| key);
            let free = Vec::from_iter(free);
            group.note_deleted_offsets(&free, &committed, &step.context.parts.catalog.topics());
            let stored = step.context.parts.env.storage.groups().delete_offsets(&group.id, free);
            Ok((deleted, stored))
        });
        let (deleted, stored) = begun.await?;
        stored.await?;
        Ok(deleted)
    }
}
