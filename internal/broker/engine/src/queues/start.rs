//! Where a share group begins in a partition that it has not read before.

use std::sync::Arc;

use ottla_lean::boxed;
use ottla_records::{PartitionIndex, TimestampMs};
use ottla_storage::{Log, OffsetKey, ReadError, ShareKey, ShareRow, TimeQuery};

use super::{QueueError, rows};
use crate::{Broker, Topic, settings::StartRule};

impl Broker {
    /// Stores the start of a group whose member cannot be served now. Otherwise a group that starts at the end would skip all
    /// records until then. After a failure, the member's next request tries again.
    #[boxed]
    pub async fn keep_start(&self, group: &Arc<str>, topic: &Topic, partition: i32) {
        let key = ShareKey { group: group.clone(), partition: topic.offset_key(partition) };
        let store = self.storage().groups();
        if let Some(log) = topic.partition(partition)
            && store.shares(group, Some(key.partition)).await.is_ok_and(|rows| rows.is_empty())
            && let Ok(row) = self.first_row(&key, log).await
        {
            let _ = store.claim_share(key, row.version, Some(row)).await;
        }
    }

    pub(super) async fn first_row(&self, key: &ShareKey, log: &Arc<dyn Log>) -> Result<ShareRow, QueueError> {
        let (at, mut rule) = (key.partition, self.queue_settings(&key.group).start);
        let partitions = self.topics().with_id(at.topic).ok_or(ReadError::Deleted)?.partitions.len();
        // A partition that was added after the group had begun has only records that are new to it.
        let first = OffsetKey { partition: PartitionIndex(0), ..at };
        let known =
            self.storage().groups().shares(&key.group, Some(first)).await?.first().and_then(rows::origin_of);
        if known.is_some_and(|it| i64::from(at.partition.0) >= it.partitions.into()) {
            rule = StartRule::Earliest;
        }
        let bounds = log.bounds();
        let start = match rule {
            _ if bounds.high_watermark.0 < 0 => return Err(ReadError::Moved.into()),
            StartRule::Earliest => bounds.log_start,
            StartRule::Latest => bounds.high_watermark,
            StartRule::Ago(time) => {
                let since =
                    self.clock().wall().0.saturating_sub(time.as_millis().try_into().unwrap_or(i64::MAX));
                let found = log.clone().find_by_time(TimeQuery::AtOrAfter(TimestampMs(since.max(0)))).await?;
                found.map_or(bounds.high_watermark, |it| it.offset)
            }
        };
        let row = rows::start_at(key.clone(), start, partitions, &**self.random());
        Ok(ShareRow { log: (bounds.log_start, bounds.high_watermark), ..row })
    }
}
