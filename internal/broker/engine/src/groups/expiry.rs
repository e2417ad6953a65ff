//! Deletes expired offsets by Kafka's rules (KIP-211).
//!
//! The offsets of a group without members expire some time after the last member left, or after their commit
//! if the group never had members. The offsets of a group with members expire some time after their commit if
//! no member subscribes to the topic. A group with neither members nor offsets is deleted.
//! The positions of a share group never expire, because a member that returns would skip or repeat jobs.
//!
//! The store finds groups whose offsets may have expired. The owner task of the groups makes the final
//! decision, because only it knows the members.

use std::{collections::HashSet, sync::Arc};

use ottla_coordinator::{consumer::Topics as _, share::ShareGroup};
use ottla_records::TopicId;
use ottla_storage::{
    Expirable, Expired, Expiry, GroupChange, GroupKind, GroupRow, OffsetKey, StateStoreError,
};

use super::{
    error::GroupError,
    group::EMPTY,
    handle::Groups,
    parts::{GroupParts, awaits},
};
use crate::{internal::MARK_PREFIX, losses};

/// How many groups one call to the store returns.
const PAGE: usize = 200;
/// How many expired offsets are deleted in one transaction.
const EXPIRED_AT_ONCE: usize = 1000;

/// Checks all groups once.
pub(super) async fn sweep(groups: &Groups) -> Result<(), GroupError> {
    delete_offsets_of_gone_topics(groups.parts()).await?;
    // That has read the changes of other brokers, which may ask for a longer retention.
    let retention = groups.parts().env.settings().offsets_retention;
    let now = groups.parts().env.time.now_for_age(retention);
    let retention_ms = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
    let expiry = Expiry { now, retention_ms };
    expire_of_memberless(groups, expiry).await?;
    expire_of_unsubscribed(groups, expiry).await?;
    forget_empty(groups, expiry).await?;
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

async fn expire_of_memberless(groups: &Groups, expiry: Expiry) -> Result<(), GroupError> {
    let mut after: Option<Arc<str>> = None;
    loop {
        let store = groups.store();
        let found = store.groups_with_expired_offsets(expiry, after.as_deref(), PAGE).await?;
        for id in found.groups.iter().filter(|id| groups.parts().env.ownership.coordinates(id)) {
            expire(groups, id, Expirable::OfMemberless, expiry).await?;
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

async fn expire_of_unsubscribed(groups: &Groups, expiry: Expiry) -> Result<(), GroupError> {
    let in_memory = groups.in_memory().await?;
    for group in in_memory {
        if group.state == EMPTY {
            continue;
        }
        let (mut topics, known) =
            (groups.store().offset_topics(Some(&group.id)).await?, groups.parts().catalog.topics());
        topics.retain(|it| known.with_id(it.id).is_none_or(|topic| !awaits(topic, &group.id)));
        let which = Expirable::OfTopics(topics.into_iter().map(|topic| topic.id).collect());
        expire(groups, &group.id, which, expiry).await?;
    }
    Ok(())
}

/// Deletes the expired offsets of a group. Offsets of unsubscribed topics expire only in groups with members, and all
/// others only in groups without members.
async fn expire(groups: &Groups, group: &str, which: Expirable, expiry: Expiry) -> Result<(), GroupError> {
    // A dead-letter topic keeps its letters for ever. Without the marks, their jobs would be sent again.
    if group.starts_with(MARK_PREFIX) {
        return Ok(());
    }
    let (parts, topics) = (groups.parts(), groups.parts().catalog.topics());
    let is_stopped = which == Expirable::OfMemberless;
    let mut rows = losses::offsets_of(&parts.env, group).await?;
    // A topic that waits for a group would keep its records for ever without the group's offsets.
    if is_stopped
        && rows.iter().filter_map(|row| topics.with_id(row.key.topic)).any(|topic| awaits(topic, group))
    {
        return Ok(());
    }
    let has_had_members = !is_stopped
        || groups.store().load_group(group).await?.is_some_and(|it| !it.row.protocol_type.is_empty());
    let mut deleted = HashSet::new();
    let result = delete_expired(groups, group, which, expiry, &mut deleted).await;
    let expired = Vec::from_iter(rows.extract_if(.., |row| deleted.contains(&row.key)));
    let is_whole = |topic| has_had_members && rows.iter().all(|row| row.key.topic != topic);
    losses::record_expiry(&parts.env, &topics, group, &expired, &is_whole).await;
    result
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
                    let (subscription, view) =
                        (group.machine.subscription(&step.context.settings), step.topics());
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

/// Deletes the groups that have neither members nor offsets.
async fn forget_empty(groups: &Groups, expiry: Expiry) -> Result<(), GroupError> {
    let store = groups.store();
    let mut last: Option<Arc<str>> = None;
    loop {
        let page = store.list_groups(last.as_deref(), PAGE).await?;
        let Some(end) = page.last() else { return Ok(()) };
        last = Some(end.id.clone());
        for group in page.into_iter().filter(|it| it.kind.is_some() && !it.has_members) {
            if !groups.parts().env.ownership.coordinates(&group.id) {
                continue;
            }
            if group.kind == Some(GroupKind::Share) {
                forget_unused_share_group(groups, &group.id, expiry).await?;
            } else if !store.has_offsets(&group.id).await? {
                let forget = groups.ask(&group.id, |group, step, requester| {
                    // Offsets that were committed since the check are kept.
                    if !group.has_members() && !group.is_share_group() {
                        let _ = group.delete(step);
                    }
                    // The sweep does not wait for the write, so that many deletions share one sync.
                    drop(requester.send(Ok(())));
                });
                forget.await?;
            }
        }
    }
}

/// Deletes a share group that has no settings and no position in any topic, and that has been empty for the retention of offsets.
async fn forget_unused_share_group(groups: &Groups, id: &str, expiry: Expiry) -> Result<(), GroupError> {
    let (store, settings) = (groups.store(), &groups.parts().env.live_settings);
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
            // Release 0.5 has stored no time, so the retention begins now.
            let row = GroupRow { empty_since: Some(expiry.now), ..row };
            step.outcome.changes.push(GroupChange::PutGroup(row));
        }
        drop(requester.send(Ok(())));
    });
    forget.await
}
