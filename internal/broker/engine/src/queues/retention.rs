//! Lets retention wait for readers, and counts the jobs that were deleted. Both use the stored rows, so they need no worker.
//!
//! A log with `retention.wait.for.queues` or `retention.wait.for.groups` keeps everything when it opens, and after each change of
//! its settings. Only a complete review of the rows releases records.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_health::catalogue::QUEUE_DELETED;
use ottla_records::{Offset, TopicId};
use ottla_storage::{
    Log, ShareRow, StateStoreError,
    gaps::{Gaps, gaps_of},
};
use tokio::time::sleep;

use super::{
    awaited::{row_of, visit_positions},
    context::QueueError,
    outcomes::report_deleted,
    queue::case,
    table::Queues,
};
use crate::{Topic, consumers::StoredGroups, groups::share_rows, services::periodic};

/// The first offset that each partition of a topic must keep.
type Holds = BTreeMap<TopicId, Vec<Offset>>;

impl Queues {
    /// Reviews the rows as often as retention runs. Never returns.
    pub(crate) async fn follow_retention(&self) {
        let interval = || periodic::reader_retention(&self.context.env.settings());
        // A new backup waits for the first review, to erase the values under tombstones.
        let mut pause =
            if self.context.env.backup().is_some() { periodic::READER_RETENTION_MIN } else { interval() };
        loop {
            sleep(pause).await;
            if let Err(error) = self.release_finished().await {
                self.context.env.failures.failed("finding the records that retention must keep", &error);
            }
            pause = interval();
        }
    }

    /// Counts and reports the jobs that were deleted since the last review. It reads the rows only if the start of a log has moved.
    pub(crate) async fn count_deleted(&self) -> Result<(), StateStoreError> {
        self.review(None).await
    }

    async fn release_finished(&self) -> Result<(), StateStoreError> {
        self.context.env.reader_holds.begin_review();
        let topics = self.context.catalog.topics();
        let waiting = || topics.all().filter(|it| it.waits_for_readers());
        // Later records stay until the next review, because a new group may want them.
        let ends = |topic: &Topic| topic.partitions.iter().map(|log| log.bounds().high_watermark).collect();
        let mut holds = Holds::from_iter(waiting().map(|it| (it.id, ends(it))));
        self.hold_for_schedules(&mut holds).await?;
        visit_positions(&self.context.env, &topics, &mut |_, topic, positions| {
            for (hold, position) in holds.get_mut(&topic.id).into_iter().flatten().zip(positions) {
                *hold = position.unwrap_or(Offset::ZERO).min(*hold);
            }
        })
        .await?;
        self.review(waiting().any(|it| it.settings.waits_for_queues).then_some(&mut holds)).await?;
        let present = self.context.catalog.topics();
        let unchanged = waiting().filter(|it| present.with_id(it.id).is_some_and(|now| Arc::ptr_eq(it, now)));
        let found = unchanged.flat_map(|topic| topic.partitions.iter().zip(holds[&topic.id].iter().copied()));
        self.context.env.reader_holds.release(found.collect());
        Ok(())
    }

    /// Keeps the records to which another broker has reset a group.
    pub(crate) fn hold_for_peer(&self, positions: &[u8]) {
        self.context.env.reader_holds.hold_for_peer(&self.context.catalog.topics(), positions);
    }

    /// Lowers the holds of the topics that wait for queues to the starts of the share groups, and counts deleted jobs.
    async fn review(&self, mut holds: Option<&mut Holds>) -> Result<(), StateStoreError> {
        let store = self.context.env.storage.groups();
        let log_starts = self.log_starts().await?;
        if holds.is_none() && log_starts == self.reviewed_log_starts.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut groups = StoredGroups::share_groups(store);
        let mut is_counted = true;
        while let Some(group) = groups.next().await? {
            is_counted &= self.review_group(&group.id, holds.as_deref_mut()).await?;
        }
        if is_counted {
            self.reviewed_log_starts.store(log_starts, Ordering::Relaxed);
        }
        Ok(())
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

    /// A log has only one hold, so it must also cover the topic's schedule. The empty name belongs to schedules.
    async fn hold_for_schedules(&self, holds: &mut Holds) -> Result<(), StateStoreError> {
        if holds.is_empty() {
            return Ok(());
        }
        let rows = self.context.env.storage.groups().shares("", None).await?;
        for topic in self.context.catalog.topics().all().filter(|it| it.settings.schedule_target.is_some()) {
            lower(holds, topic, &rows);
        }
        Ok(())
    }

    /// Returns whether the group's rows count all its deleted jobs now.
    async fn review_group(
        &self,
        group: &Arc<str>,
        mut holds: Option<&mut Holds>,
    ) -> Result<bool, StateStoreError> {
        let rows = self.context.env.storage.groups().shares(group, None).await?;
        let topics = self.context.catalog.topics();
        let mut is_counted = true;
        for rows in rows.chunk_by(|one, other| one.key.partition.topic == other.key.partition.topic) {
            let Some(topic) = topics.with_id(rows[0].key.partition.topic) else { continue };
            if let Some(holds) = holds.as_deref_mut().filter(|_| topic.settings.waits_for_queues) {
                lower(holds, topic, rows);
            }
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

/// Lowers the holds of a topic to the rows of one reader. A partition that the reader has not begun keeps everything.
fn lower(holds: &mut Holds, topic: &Topic, rows: &[ShareRow]) {
    for (partition, hold) in (0..).zip(holds.get_mut(&topic.id).into_iter().flatten()) {
        *hold = row_of(rows, topic, partition).map_or(Offset::ZERO, |it| it.start).min(*hold);
    }
}
