//! Deletes groups and offsets for a client, and logs that as [`crate::topics::deletion_log`] does.
//!
//! Each deletion has its own task, so it is logged even if its caller is dropped.

use std::collections::BTreeSet;

use ottla_records::TopicId;
use ottla_storage::OffsetKey;

use super::{error::GroupError, handle::Groups};
use crate::{Requester, quoted};

/// See [`Groups::delete`].
pub async fn delete_group(groups: &Groups, requester: &Requester, group: &str) -> Result<(), GroupError> {
    let (groups, requester, group) = for_task(groups, requester, group);
    let task = tokio::spawn(async move {
        groups.delete(&group).await?;
        tracing::info!("deleted the group {}, because of {requester}", quoted(&group));
        Ok(())
    });
    task.await.unwrap_or(Err(GroupError::Stopping))
}

/// See [`Groups::delete_offsets`].
pub async fn delete_offsets(
    groups: &Groups,
    requester: &Requester,
    group: &str,
    keys: Vec<OffsetKey>,
) -> Result<Vec<bool>, GroupError> {
    let (groups, requester, group) = for_task(groups, requester, group);
    let task = tokio::spawn(async move {
        let deleted = groups.delete_offsets(&group, keys.clone()).await?;
        let gone = keys.iter().zip(&deleted).filter(|(_, is_deleted)| **is_deleted);
        log_offsets(&groups, &requester, &group, gone.map(|(key, _)| key.topic).collect());
        Ok(deleted)
    });
    task.await.unwrap_or(Err(GroupError::Stopping))
}

/// See [`Groups::delete_share_offsets`].
pub async fn delete_share_offsets(
    groups: &Groups,
    requester: &Requester,
    group: &str,
    topics: Vec<TopicId>,
) -> Result<(), GroupError> {
    let (groups, requester, group) = for_task(groups, requester, group);
    let task = tokio::spawn(async move {
        groups.delete_share_offsets(&group, topics.clone()).await?;
        log_offsets(&groups, &requester, &group, topics.into_iter().collect());
        Ok(())
    });
    task.await.unwrap_or(Err(GroupError::Stopping))
}

/// Copies the arguments of a deletion for its task.
fn for_task(groups: &Groups, requester: &Requester, group: &str) -> (Groups, Requester, String) {
    (groups.clone(), requester.beginning(&groups.parts().env), group.into())
}

fn log_offsets(groups: &Groups, requester: &Requester, group: &str, ids: BTreeSet<TopicId>) {
    let topics = groups.parts().catalog.topics();
    let names = Vec::from_iter(ids.iter().filter_map(|id| Some(&topics.with_id(*id)?.name)));
    if !names.is_empty() {
        let (group, names) = (quoted(&group), quoted(&names));
        tracing::info!("deleted offsets of the group {group} in the topics {names}, because of {requester}");
    }
}
