//! Deletes expired offsets by Kafka's rules (KIP-211).
//!
//! The offsets of a group without members expire some time after the last member left, or after their commit
//! if the group never had members. The offsets of a group with members expire some time after their commit if
//! no member subscribes to the topic. A group with neither members nor offsets is deleted.
//!
//! The store finds groups whose offsets may have expired. The owner task of the groups makes the final
//! decision, because only it knows the members.

use std::{sync::Arc, time::Duration};

use ottla_storage::{Expirable, Expiry, StateStoreError};

use super::{error::GroupError, handle::WeakGroups};
use crate::broker::Broker;

/// How many groups one call to the store returns.
const PAGE: usize = 200;

/// Checks all groups once. Stops early when the broker stops.
pub(super) async fn sweep(groups: &WeakGroups, retention: Duration) -> Result<(), GroupError> {
    delete_offsets_of_gone_topics(groups.broker()).await?;
    let Some(now) = groups.broker().time_for_expiry() else { return Ok(()) };
    let retention_ms = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
    let expiry = Expiry { now, retention_ms };
    expire_of_memberless(groups, expiry).await?;
    expire_of_unsubscribed(groups, expiry).await?;
    forget_empty(groups).await
}

/// Deletes offsets of deleted topics. They can remain if the broker was killed or the disk was full during
/// the deletion.
pub(super) async fn delete_offsets_of_gone_topics(broker: &Arc<Broker>) -> Result<(), StateStoreError> {
    let store = broker.storage().groups();
    let found = store.offset_topics(None).await?;
    // A topic exists before offsets are committed for it. So a missing topic has been deleted.
    broker.catch_up().await?;
    let topics = broker.topics();
    for topic in found {
        if topics.with_id(topic.id).is_none() {
            store.delete_offsets_of_topic(topic.id).await?;
        }
    }
    Ok(())
}

async fn expire_of_memberless(groups: &WeakGroups, expiry: Expiry) -> Result<(), GroupError> {
    let mut after: Option<Arc<str>> = None;
    loop {
        let store = groups.broker().storage().groups();
        let found = store.groups_with_expired_offsets(expiry, after.as_deref(), PAGE).await?;
        for id in found.groups.into_iter().filter(|id| groups.broker().coordinates(id)) {
            let groups = groups.upgrade().ok_or(GroupError::Stopping)?;
            groups.expire(&id, Expirable::OfMemberless, expiry).await?;
        }
        match found.next {
            Some(next) => after = Some(next),
            None => return Ok(()),
        }
    }
}

async fn expire_of_unsubscribed(groups: &WeakGroups, expiry: Expiry) -> Result<(), GroupError> {
    let in_memory = groups.upgrade().ok_or(GroupError::Stopping)?.in_memory().await?;
    for group in in_memory {
        if group.state == "Empty" {
            continue;
        }
        let topics = groups.broker().storage().groups().offset_topics(Some(&group.id)).await?;
        let which = Expirable::OfTopics(topics.into_iter().map(|topic| topic.id).collect());
        let groups = groups.upgrade().ok_or(GroupError::Stopping)?;
        groups.expire(&group.id, which, expiry).await?;
    }
    Ok(())
}

async fn forget_empty(groups: &WeakGroups) -> Result<(), GroupError> {
    let store = groups.broker().storage().groups();
    let mut last: Option<Arc<str>> = None;
    loop {
        let page = store.list_groups(last.as_deref(), PAGE).await?;
        let Some(end) = page.last() else { return Ok(()) };
        last = Some(end.id.clone());
        for group in page.into_iter().filter(|group| group.kind.is_some() && !group.has_members) {
            if groups.broker().coordinates(&group.id) && !store.has_offsets(&group.id).await? {
                groups.upgrade().ok_or(GroupError::Stopping)?.forget(&group.id).await?;
            }
        }
    }
}
