//! Opens the queues whose rows have dead records, so that their letters need no worker.

use std::sync::Arc;

use ottla_storage::{ShareRow, StateStoreError};

use super::{context::QueueError, table::Queues};
use crate::{consumers::StoredGroups, groups::share_rows};

impl Queues {
    /// Covers the partitions that this broker leads. Returns `false` if it may have missed a row.
    pub(crate) async fn open_with_dead_records(&self) -> Result<bool, StateStoreError> {
        let store = self.context.env.storage.groups();
        if store.shared_topics().await?.is_empty() {
            return Ok(true);
        }
        let mut groups = StoredGroups::share_groups(store);
        let mut is_complete = true;
        while let Some(group) = groups.next().await? {
            for row in store.shares(&group.id, None).await? {
                is_complete &= self.open_if_dead(&row).await.is_ok();
            }
        }
        Ok(is_complete)
    }

    /// The table keeps the queue until its letters are stored.
    async fn open_if_dead(&self, row: &ShareRow) -> Result<(), QueueError> {
        let env = &self.context.env;
        let at = row.key.partition;
        let Some(topic) = self.context.catalog.topics().with_id(at.topic).cloned() else { return Ok(()) };
        if topic.partition(at.partition.0).is_some_and(|log| env.ownership.leads(log))
            && share_rows::decode(row, &*env.clock).is_some_and(|it| it.has_dead_records())
        {
            self.open(&row.key.group, &topic, at.partition.0, &Arc::default())?.refresh().await?;
        }
        Ok(())
    }
}
