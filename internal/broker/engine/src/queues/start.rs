//! Where a share group begins in a partition that it has not read before.

use std::sync::Arc;

use ottla_records::{Offset, PartitionIndex, TimestampMs};
use ottla_storage::{Log, OffsetKey, ReadError, ShareKey, ShareRow, TimeQuery};

use super::context::{QueueContext, QueueError};
use crate::{groups::share_rows, settings::StartRule};

impl QueueContext {
    /// Claims a row with this version, and stores the first one if there is none.
    pub(super) async fn claim_first_row(
        &self,
        key: &ShareKey,
        version: i64,
        log: &Arc<dyn Log>,
    ) -> Result<ShareRow, QueueError> {
        let new = ShareRow { version, ..self.first_row(key, log).await? };
        let row = self.env.storage.groups().claim_share(key.clone(), version, Some(new)).await?;
        let row = row.ok_or(QueueError::NoGroup)?;
        self.env.renew_disk_holds();
        // A review may have read the rows meanwhile.
        if let Some(topic) = self.catalog.topics().with_id(key.partition.topic) {
            self.env.reader_holds.hold(topic, key.partition.partition.0, row.start);
        }
        Ok(row)
    }

    async fn first_row(&self, key: &ShareKey, log: &Arc<dyn Log>) -> Result<ShareRow, QueueError> {
        let at = key.partition;
        let rule = self.env.live_settings.queue_settings(&key.group).start;
        let topic = self.catalog.topics().with_id(at.topic).cloned().ok_or(ReadError::Deleted)?;
        self.env.reader_holds.hold(&topic, at.partition.0, Offset::ZERO);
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
