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
    let Deletion { groups, requester, group } = Deletion::new(groups, requester, group);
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
    let deletion = Deletion::new(groups, requester, group);
    let task = tokio::spawn(async move {
        let deleted = deletion.groups.delete_offsets(&deletion.group, keys.clone()).await?;
        let gone = keys.iter().zip(&deleted).filter(|(_, is_deleted)| **is_deleted);
        deletion.log_offsets(gone.map(|(key, _)| key.topic).collect());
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
    let deletion = Deletion::new(groups, requester, group);
    let task = tokio::spawn(async move {
        deletion.groups.delete_share_offsets(&deletion.group, topics.clone()).await?;
        deletion.log_offsets(topics.into_iter().collect());
        Ok(())
    });
    task.await.unwrap_or(Err(GroupError::Stopping))
}

struct Deletion {
    groups: Groups,
    requester: Requester,
    group: String,
}

impl Deletion {
    fn new(groups: &Groups, requester: &Requester, group: &str) -> Self {
        let requester = requester.beginning(&groups.parts().env);
        Self { groups: groups.clone(), requester, group: group.into() }
    }

    fn log_offsets(&self, ids: BTreeSet<TopicId>) {
        let topics = self.groups.parts().catalog.topics();
        let names = Vec::from_iter(ids.iter().filter_map(|id| Some(&topics.with_id(*id)?.name)));
        if !names.is_empty() {
            let group = quoted(&self.group);
            let names = quoted(&names);
            let requester = &self.requester;
            tracing::info!(
                "deleted offsets of the group {group} in the topics {names}, because of {requester}"
            );
        }
    }
}
