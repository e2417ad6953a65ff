//! Counts the jobs that were deleted. It uses the stored rows, so it needs no worker.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_health::catalogue::QUEUE_DELETED;
use ottla_records::Offset;
use ottla_storage::{
    Log, ShareRow, StateStoreError,
    gaps::{Gaps, gaps_of},
};
use tokio::time::sleep;

use super::{awaited::row_of, context::QueueError, outcomes::report_deleted, queue::case, table::Queues};
use crate::{Topic, consumers::StoredGroups, groups::share_rows, services::periodic};

impl Queues {
    /// Counts and reports the jobs that were deleted since the last call. It reads the rows only if the start of a log has moved.
    pub(crate) async fn count_deleted(&self) -> Result<(), StateStoreError> {
        let log_starts = self.log_starts().await?;
        if log_starts == self.reviewed_log_starts.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut groups = StoredGroups::share_groups(self.context.env.storage.groups());
        let mut is_counted = true;
        while let Some(group) = groups.next().await? {
            is_counted &= self.count_in_group(&group.id).await?;
        }
        if is_counted {
            self.reviewed_log_starts.store(log_starts, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Counts as often as retention runs. Never returns.
    pub(crate) async fn follow_retention(&self) {
        loop {
            sleep(periodic::reader_retention(&self.context.env.settings())).await;
            if let Err(error) = self.count_deleted().await {
                self.context.env.failures.failed("counting deleted jobs", &error);
            }
        }
    }

    /// A hash of the starts of this broker's logs with share groups. It is 0 if none of them has lost records.
    async fn log_starts(&self) -> Result<u64, StateStoreError> {
        let ids = self.context.env.storage.groups().shared_topics().await?;
        let topics = self.context.catalog.topics();
        let mut hasher = None::<DefaultHasher>;
        for log in ids.iter().filter_map(|id| topics.with_id(*id)).flat_map(|it| &it.partitions) {
            if let start @ 1.. = log.bounds().log_start.0
                && self.context.env.ownership.leads(log)
            {
                (log.id().0, start).hash(hasher.get_or_insert_default());
            }
        }
        Ok(hasher.map_or(0, |it| it.finish()))
    }

    /// Returns whether the group's rows count all its deleted jobs now.
    async fn count_in_group(&self, group: &Arc<str>) -> Result<bool, StateStoreError> {
        let rows = self.context.env.storage.groups().shares(group, None).await?;
        let topics = self.context.catalog.topics();
        let mut is_counted = true;
        for rows in rows.chunk_by(|one, other| one.key.partition.topic == other.key.partition.topic) {
            let Some(topic) = topics.with_id(rows[0].key.partition.topic) else { continue };
            for (partition, log) in (0..).zip(&topic.partitions) {
                if !self.context.env.ownership.leads(log) {
                    continue;
                }
                if !self.has_lost_jobs(rows, topic, partition, log.bounds().log_start) {
                    if let Some(row) = row_of(rows, topic, partition) {
                        self.report_stored_deletion(row, topic, log);
                    }
                } else if let Err(error) = self.store_deletion(group, topic, partition).await {
                    // The loss must show even if the disk or the memory is full.
                    let detail = format!("the broker cannot store their number yet: {error}");
                    self.context.env.conditions.raise(&QUEUE_DELETED, case(log, group, &detail));
                    is_counted = false;
                }
            }
        }
        Ok(is_counted)
    }

    /// Makes the condition for deleted jobs follow a row, so that a restart or a takeover does not end it.
    pub(super) fn report_stored_deletion(&self, row: &ShareRow, topic: &Topic, log: &Arc<dyn Log>) {
        let Some(origin) = share_rows::origin_of(row).filter(|it| it.deleted_at.0 > 0) else { return };
        let env = &self.context.env;
        let case = |detail: String| case(log, &row.key.group, &detail);
        let age = Duration::from_millis(env.clock.wall().0.abs_diff(origin.deleted_at.0));
        if Some(age) >= QUEUE_DELETED.ends_after {
            env.conditions.clear(&QUEUE_DELETED, &case(String::new()).subject);
        } else if let Some(counts) = share_rows::counts_of(row, Offset::ZERO, &Gaps::NONE) {
            report_deleted(counts.deleted, &topic.name, &**log, &env.conditions, &case);
        }
    }

    /// Whether a group has unfinished jobs before the start of a log. `rows` are its rows in the topic.
    fn has_lost_jobs(&self, rows: &[ShareRow], topic: &Topic, partition: i32, log_start: Offset) -> bool {
        let gaps = topic.partition(partition).map(|log| gaps_of(&**log)).unwrap_or_default();
        let Some(row) = row_of(rows, topic, partition) else {
            let origin = row_of(rows, topic, 0).and_then(share_rows::origin_of);
            return gaps.rank(log_start.0) > 0
                && origin.is_some_and(|it| i64::from(partition) >= it.partitions.into());
        };
        row.start < log_start
            && share_rows::decode(row, &*self.context.env.clock).is_some_and(|mut window| {
                share_rows::delete_before(&mut window, log_start, &gaps)
                    || window.runs().any(|(offsets, run)| offsets.start < log_start.0 && run.page().is_some())
            })
    }

    async fn store_deletion(
        &self,
        group: &Arc<str>,
        topic: &Topic,
        partition: i32,
    ) -> Result<(), QueueError> {
        let queue = self.open(group, topic, partition, &Arc::default())?;
        queue.refresh().await?;
        let log_start = queue.log().bounds().log_start;
        let written = queue.with(|it| {
            share_rows::delete_before(&mut it.window, log_start, &gaps_of(&*queue.log));
            queue.store(it, None)
        })?;
        written.await?;
        // The window counts the deleted jobs of a page when it reads that page.
        while queue.move_pages(false).await? {}
        Ok(())
    }
}
