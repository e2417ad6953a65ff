//! Where a share group begins in a partition that it has not read before.

use std::sync::Arc;

use ottla_records::{Offset, PartitionIndex, TimestampMs};
use ottla_storage::{Log, OffsetKey, ReadError, ShareKey, ShareRow, TimeQuery};

use super::context::{QueueContext, QueueError};
use crate::{settings::StartRule, share_rows};

impl QueueContext {
    pub(super) async fn first_row(&self, key: &ShareKey, log: &Arc<dyn Log>) -> Result<ShareRow, QueueError> {
        let (at, rule) = (key.partition, self.env.live_settings.queue_settings(&key.group).start);
        let topic = self.catalog.topics().with_id(at.topic).cloned().ok_or(ReadError::Deleted)?;
        topic.hold_for_queues(at.partition.0);
        // A partition that was added after the group had begun has only records that are new to it.
        let first = OffsetKey { partition: PartitionIndex(0), ..at };
        let known = self
            .env
            .storage
            .groups()
            .shares(&key.group, Some(first))
            .await?
            .first()
            .and_then(share_rows::origin_of);
        let is_added = known.is_some_and(|it| i64::from(at.partition.0) >= it.partitions.into());
        let bounds = log.bounds();
        let start = match rule {
            _ if bounds.high_watermark.0 < 0 => return Err(ReadError::Moved.into()),
            // The window counts the jobs that are already deleted.
            _ if is_added => Offset::ZERO,
            StartRule::Earliest => bounds.log_start,
            StartRule::Latest => bounds.high_watermark,
            StartRule::Ago(time) => {
                let since =
                    self.env.clock.wall().0.saturating_sub(time.as_millis().try_into().unwrap_or(i64::MAX));
                let found = log.clone().find_by_time(TimeQuery::AtOrAfter(TimestampMs(since.max(0)))).await?;
                found.map_or(bounds.high_watermark, |it| it.offset)
            }
        };
        let row = share_rows::start_at(key.clone(), start, topic.partitions.len(), &*self.env.random);
        Ok(ShareRow { log: (bounds.log_start, bounds.high_watermark), ..row })
    }
}
