//! Deletes expired offsets, and the groups that have nothing left.
//!
//! Kafka's rules (KIP-211) say which offsets are old. Those of a group without members are old some time after the last member
//! left, or after their commit if the group never had members. Those of a group with members are old some time after their commit
//! if no member subscribes to the topic.
//!
//! Old offsets expire only if the operator or the client has set a retention, and no record waits for the group. Otherwise they stay,
//! unless there are [too many such groups](StoppedGroups). The positions of a share group never expire, because a member that returns would skip or repeat jobs.
//!
//! A group that has never committed loses the offsets that the broker has given it in a topic, a week after the first record there.
//!
//! The store finds groups with old offsets. The owner task of the groups makes the final decision, because only it knows the members.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use ottla_coordinator::{consumer::Topics as _, share::ShareGroup};
use ottla_health::consumers::DAY_MS;
use ottla_records::{Offset, TimestampMs, TopicId};
use ottla_storage::{
    Expirable, Expired, Expiry, GroupChange, GroupKind, GroupRow, OffsetKey, OffsetRow, StateStoreError,
};

use super::{
    documents::last_member_left_at,
    error::GroupError,
    group::{EMPTY, Group},
    handle::Groups,
    offsets::are_of_consumer,
    parts::{GroupParts, awaits},
    step::Step,
};
use crate::{
    Topic, Topics,
    consumers::{
        StoredGroups,
        start_positions::{Interests, StoppedGroups},
        stored_interests,
    },
    metadata::internal_topics::RESEND_GROUP_PREFIX,
    topics::losses::{self, follow, offsets_of},
};

/// How many groups one call to the store returns.
const PAGE: usize = 200;
/// How many expired offsets are deleted in one transaction.
const EXPIRED_AT_ONCE: usize = 1000;
/// The least time for which a group without commits keeps a given offset. Spring does not commit where it finds one, and Kafka would
/// have kept its commit for this long.
const GIVEN_MS_MIN: i64 = 7 * DAY_MS;

/// One check of all groups.
struct Sweep<'a> {
    groups: &'a Groups,
    expiry: Expiry,
    /// Whether the operator has set `offsets.retention.minutes`.
    has_retention: bool,
    stopped: StoppedGroups,
}

/// One group's offsets, and the topics that it reads.
struct Reading {
    id: Arc<str>,
    offsets: Vec<OffsetRow>,
    interests: Interests,
    has_had_members: bool,
    /// The time of its last member or commit, if that is known.
    stopped_at: Option<i64>,
}

/// Checks all groups once.
pub(super) async fn sweep(groups: &Groups) -> Result<(), GroupError> {
    delete_offsets_of_gone_topics(groups.parts()).await?;
    // That has read the changes of other brokers, which may ask for a longer retention.
    let settings = groups.parts().env.settings();
    let now = groups.parts().env.time.now_for_age(settings.offsets_retention);
    let retention_ms = i64::try_from(settings.offsets_retention.as_millis()).unwrap_or(i64::MAX);
    let expiry = Expiry { now, retention_ms };
    let has_retention = settings.expires_offsets();
    let mut sweep = Sweep { groups, expiry, has_retention, stopped: StoppedGroups::default() };
    sweep.expire_of_memberless().await?;
    sweep.expire_of_unsubscribed().await?;
    sweep.tidy_groups().await?;
    Ok(groups.store().tidy_offsets(now).await?)
}

/// Deletes offsets of deleted topics. They can remain if the broker was killed or the disk was full during
/// the deletion.
pub(super) async fn delete_offsets_of_gone_topics(parts: &Arc<GroupParts>) -> Result<(), StateStoreError> {
    let store = parts.env.storage.groups();
    let found = store.offset_topics(None).await?;
    // A topic exists before offsets are committed for it. So a missing topic has been deleted.
    parts.controller.catch_up().await?;
    let topics = parts.catalog.topics();
    for topic in found {
        if topics.with_id(topic.id).is_none() {
            store.delete_offsets_of_topic(topic.id).await?;
        }
    }
    Ok(())
}

impl Sweep<'_> {
    async fn expire_of_memberless(&mut self) -> Result<(), GroupError> {
        let groups = self.groups;
        let mut after = None::<Arc<str>>;
        loop {
            let found =
                groups.store().groups_with_expired_offsets(self.expiry, after.as_deref(), PAGE).await?;
            for id in &found.groups {
                if self.may_expire(id) {
                    self.judge_stopped(id).await?;
                }
            }
            if !found.groups.is_empty() {
                losses::store(&groups.parts().env).await;
            }
            match found.next {
                Some(next) => after = Some(next),
                None => return Ok(()),
            }
        }
    }

    async fn expire_of_unsubscribed(&self) -> Result<(), GroupError> {
        for group in
            self.groups.in_memory().await?.iter().filter(|it| it.state != EMPTY && self.may_expire(&it.id))
        {
            let reading = self.read(&group.id).await?;
            let topics = self.groups.parts().catalog.topics();
            let mut expirable = Vec::new();
            for rows in reading.offsets.chunk_by(|one, other| one.key.topic == other.key.topic) {
                if let Some(topic) = topics.with_id(rows[0].key.topic)
                    && rows.iter().any(|it| {
                        self.has_retention_for(it) && self.expiry.is_over(it.committed_at, it.expires_at)
                    })
                    && !awaits(topic, &group.id)
                    && !self.has_unread(&reading, topic).await
                {
                    expirable.push(topic.id);
                }
            }
            if !expirable.is_empty() {
                self.expire(reading, Expirable::OfTopics(expirable)).await?;
            }
        }
        Ok(())
    }

    /// Brings the interests of all groups up to date, and deletes the groups that have neither members, nor offsets, nor interests.
    async fn tidy_groups(&mut self) -> Result<(), GroupError> {
        let groups = self.groups;
        let mut stored_groups = StoredGroups::all(groups.store(), PAGE);
        while let Some(group) = stored_groups.next().await? {
            if !groups.parts().env.ownership.coordinates(&group.id) {
                continue;
            }
            if group.kind == Some(GroupKind::Share) {
                if !group.has_members {
                    forget_unused_share_group(groups, &group.id, self.expiry).await?;
                }
                continue;
            }
            let offsets = offsets_of(&groups.parts().env, &group.id).await?;
            let tidied = groups.ask(&group.id, move |group, step, requester| {
                group.tidy(&offsets, step);
                // The sweep does not wait for the write, so that many groups share one sync.
                drop(
                    requester
                        .send(Ok((group.interests.empty_since(), group.interests.has_only_given_offsets()))),
                );
            });
            match tidied.await {
                Ok((_, true)) => self.expire_given(&group.id).await?,
                Ok((Some(since), _)) if TimestampMs(since) <= self.expiry.cutoff() => {
                    self.judge_stopped(&group.id).await?;
                }
                // The owner reports an unreadable group.
                Ok(_) | Err(GroupError::Unreadable(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Deletes the given offsets of a group that has never committed, in the topics that have had records for long.
    async fn expire_given(&self, id: &str) -> Result<(), GroupError> {
        let parts = self.groups.parts();
        let topics = parts.catalog.topics();
        let offsets = offsets_of(&parts.env, id).await?;
        let logs = offsets
            .iter()
            .filter_map(|it| Some((it.key, topics.with_id(it.key.topic)?.partition(it.key.partition.0)?)));
        let logs = Vec::from_iter(logs);
        let _followed = follow(&parts.env, logs.iter().map(|it| it.1).collect()).await;
        let with_records = logs.iter().filter(|(_, log)| log.bounds().high_watermark > Offset::ZERO);
        let with_records: HashSet<_> = with_records.map(|it| it.0.topic).collect();
        let now = parts.env.clock.wall().0;
        let cutoff = self.expiry.now.0.saturating_sub(self.expiry.retention_ms.max(GIVEN_MS_MIN));
        let expired = self.groups.run(id, move |group, step| {
            let parts = &step.context.parts;
            let topics = parts.catalog.topics();
            let mut old_topics = HashSet::new();
            for topic in with_records.iter().filter_map(|id| topics.with_id(*id)) {
                if group.interests.note_records(topic, now).is_some_and(|it| it <= cutoff)
                    && !awaits(topic, &group.id)
                {
                    old_topics.insert(topic.id);
                }
            }
            let old = offsets
                .iter()
                .filter(|it| old_topics.contains(&it.key.topic) && group.interests.is_given(it));
            let old = Vec::from_iter(old.map(|it| it.key));
            if !old.is_empty() {
                // Otherwise the topic would count as younger than the members again.
                group.newest_log = topics.newest_log();
                group.note_deleted_offsets(&old, &offsets, &topics);
                let left_at = group.row.as_ref().and_then(last_member_left_at).map_or(now, TimestampMs::get);
                for topic in old_topics.iter().filter_map(|id| topics.with_id(*id)) {
                    group.interests.note_left(topic.name.clone(), left_at);
                }
                step.outcome.earlier_write = Some(parts.env.storage.groups().delete_offsets(&group.id, old));
            }
            Ok(())
        });
        expired.await
    }

    /// Decides about a group without members whose retention time is over.
    async fn judge_stopped(&mut self, id: &Arc<str>) -> Result<(), GroupError> {
        let reading = match self.read(id).await {
            Err(GroupError::Unreadable(_)) => return Ok(()),
            reading => reading?,
        };
        let known = self.groups.parts().catalog.topics();
        let names = reading.interests.names().chain(reading.offsets.iter().map(|it| &it.topic_name));
        let topics = Vec::from_iter(BTreeSet::from_iter(names).into_iter().filter_map(|it| known.named(it)));
        // A topic that waits for a group would keep its records for ever without the group's offsets.
        if topics.iter().any(|topic| awaits(topic, &reading.id)) {
            return Ok(());
        }
        let mut expires = self.has_retention || reading.offsets.iter().any(|it| self.has_retention_for(it));
        for topic in topics {
            expires = expires && !self.has_unread(&reading, topic).await;
        }
        if expires {
            return self.expire(reading, Expirable::OfMemberless).await;
        }
        let lifetime_ms = reading.stopped_at.and_then(|it| reading.interests.lifetime_ms(it));
        match self.stopped.add(reading.id, lifetime_ms) {
            Some(shortest_lived) => {
                self.expire(self.read(&shortest_lived).await?, Expirable::OfMemberless).await
            }
            None => Ok(()),
        }
    }

    /// A dead-letter topic keeps its letters for ever. Without the marks, their jobs would be sent again.
    fn may_expire(&self, group: &str) -> bool {
        self.groups.parts().env.ownership.coordinates(group) && !group.starts_with(RESEND_GROUP_PREFIX)
    }

    fn has_retention_for(&self, row: &OffsetRow) -> bool {
        self.has_retention || row.expires_at.is_some()
    }

    async fn read(&self, id: &Arc<str>) -> Result<Reading, GroupError> {
        let offsets = offsets_of(&self.groups.parts().env, id).await?;
        let state = self.groups.run(id, |group, _| {
            let left_at = group.row.as_ref().and_then(|it| it.empty_since);
            Ok((group.interests.clone(), !group.machine.protocol_type().is_empty(), left_at))
        });
        let (interests, has_had_members, left_at) = state.await?;
        let stopped_at = offsets.iter().map(|it| it.committed_at).chain(left_at).max().map(TimestampMs::get);
        let stopped_at = stopped_at.or(interests.empty_since());
        Ok(Reading { id: id.clone(), offsets, interests, has_had_members, stopped_at })
    }

    /// Whether records of a topic may wait for the group.
    async fn has_unread(&self, reading: &Reading, topic: &Topic) -> bool {
        losses::has_unread(&self.groups.parts().env, topic, &reading.offsets, reading.has_had_members).await
    }

    /// Deletes the old offsets of a group. Offsets of unsubscribed topics expire only in groups with members,
    /// and all others only in groups without members.
    async fn expire(&self, reading: Reading, which: Expirable) -> Result<(), GroupError> {
        let Reading { id, mut offsets, interests, has_had_members, .. } = reading;
        let groups = self.groups;
        let topics = self.groups.parts().catalog.topics();
        let is_stopped = which == Expirable::OfMemberless;
        let mut deleted = HashSet::new();
        let result = delete_expired(groups, &id, which, self.expiry, &mut deleted).await;
        let mut expired = Vec::from_iter(offsets.extract_if(.., |row| deleted.contains(&row.key)));
        expired.retain(|row| !interests.is_given(row));
        let is_whole = |topic| has_had_members && offsets.iter().all(|row| row.key.topic != topic);
        losses::record_expiry(&groups.parts().env, &topics, &id, &expired, &is_whole).await;
        result?;
        let ended = groups.run(&id, move |group, _| {
            if is_stopped && offsets.is_empty() && !group.has_members() {
                group.interests.clear();
            }
            group.note_deleted_offsets(&Vec::from_iter(deleted), &offsets, &topics);
            Ok(())
        });
        ended.await
    }
}

/// Brings the interests of the wanted groups without members up to date. An import and release 0.6 store offsets without them.
pub(super) async fn add_missing_interests(
    groups: &Groups,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<(), GroupError> {
    let store = groups.store();
    let mut stored_groups = StoredGroups::all(store, PAGE);
    while let Some(group) = stored_groups.next().await? {
        if group.has_members || group.kind == Some(GroupKind::Share) || !is_wanted(&group.id) {
            continue;
        }
        let interests = stored_interests(store, &group.id).await?;
        if interests.is_behind(&groups.parts().catalog.topics()) {
            groups.follow_topics(&group.id).await?;
        }
        if !interests.has_committed() && !interests.has_only_given_offsets() {
            let offsets = offsets_of(&groups.parts().env, &group.id).await?;
            if !offsets.is_empty() {
                let noted = groups.ask(&group.id, move |group, step, requester| {
                    group.note_stored_commits(&offsets, &step.context.parts.catalog.topics());
                    drop(requester.send(Ok(())));
                });
                match noted.await {
                    // The owner reports an unreadable group.
                    Ok(()) | Err(GroupError::Unreadable(_)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
    }
    Ok(())
}

impl Group {
    fn note_stored_commits(&mut self, offsets: &[OffsetRow], topics: &Topics) {
        if !are_of_consumer(&self.id, self.row.is_some(), offsets) {
            return;
        }
        for row in offsets.iter().filter(|it| it.offset.0 >= 0) {
            if let Some(topic) = topics.with_id(row.key.topic).filter(|_| !self.interests.is_given(row)) {
                self.interests.note_commit(topic, None);
            }
        }
    }

    /// `offsets` are the group's commits of a moment ago. A later commit is kept, even if the group is deleted.
    fn tidy(&mut self, offsets: &[OffsetRow], step: &mut Step<'_>) {
        if self.is_share_group() {
            return;
        }
        let topics = step.context.parts.catalog.topics();
        let now = step.context.parts.env.clock.wall().0;
        self.note_stored_commits(offsets, &topics);
        self.follow_subscription(step);
        let is_empty = offsets.is_empty() && !self.has_members();
        self.interests.note_empty(is_empty, now);
        if is_empty && self.interests.is_empty() {
            let _ = self.delete(step);
        }
    }
}

/// Adds the keys to `all_deleted`, even if a later step fails.
async fn delete_expired(
    groups: &Groups,
    group: &str,
    which: Expirable,
    expiry: Expiry,
    all_deleted: &mut HashSet<OffsetKey>,
) -> Result<(), GroupError> {
    loop {
        let which = which.clone();
        let begun = groups.run(group, move |group, step| {
            let which = match which {
                Expirable::OfMemberless if !group.has_members() => Expirable::OfMemberless,
                Expirable::OfTopics(topics) if group.has_members() => {
                    let subscription = group.machine.subscription(&step.context.settings);
                    let view = step.topics();
                    let is_free =
                        |id: &TopicId| view.name(*id).is_some_and(|name| !subscription.may_have(&name));
                    let free: Vec<_> = topics.into_iter().filter(is_free).collect();
                    if free.is_empty() {
                        return Ok(None);
                    }
                    Expirable::OfTopics(free)
                }
                _ => return Ok(None),
            };
            let store = step.context.parts.env.storage.groups();
            Ok(Some(store.expire_offsets(&group.id, which, expiry, EXPIRED_AT_ONCE)))
        });
        let Some(expiring) = begun.await? else { return Ok(()) };
        let Expired { deleted, more } = expiring.await?;
        all_deleted.extend(deleted);
        if !more {
            return Ok(());
        }
    }
}

/// Deletes a share group that has no settings and no position in any topic, and that has been empty for the retention of offsets.
async fn forget_unused_share_group(groups: &Groups, id: &str, expiry: Expiry) -> Result<(), GroupError> {
    let store = groups.store();
    let settings = &groups.parts().env.live_settings;
    if settings.group_settings(id) != Default::default() {
        return Ok(());
    }
    let Some(row) = store.load_group(id).await?.map(|it| it.row) else { return Ok(()) };
    if row.empty_since.is_some_and(|it| it > expiry.cutoff()) || !store.shares(id, None).await?.is_empty() {
        return Ok(());
    }
    let forget = groups.ask(id, move |group, step, requester| {
        // Each join and each reset since the check has raised the epoch.
        let is_unchanged = group.machine_as::<ShareGroup>().is_some_and(|it| it.epoch().0 == row.epoch);
        if is_unchanged && row.empty_since.is_some() {
            let _ = group.delete(step);
        } else if is_unchanged {
            // The stored row has no time, so the retention begins now.
            let row = GroupRow { empty_since: Some(expiry.now), ..row };
            step.outcome.changes.push(GroupChange::PutGroup(row));
        }
        drop(requester.send(Ok(())));
    });
    forget.await
}
