//! Reads the finished jobs of a queue, and finishes jobs without a delivery. An undelete moves them from a backup to the broker.

use std::{ops::Range, sync::Arc};

use ottla_coordinator::share::State;
use ottla_records::TimestampMs;
use ottla_storage::{ReadError, ShareKey, ShareRow};

use super::{context::QueueError, pages::route_of, table::Queues};
use crate::{Topic, groups::share_rows};

/// The most ranges in one answer.
const RANGES_MAX: usize = 500;
/// New jobs cannot move to pages, and each acknowledgement stores the whole window. So a window grows only to this many runs.
const RUNS_MAX: usize = 20_000;

impl Queues {
    /// The next ranges of finished offsets, from the offset `from` on. The jobs of a lost page count as unfinished.
    pub(crate) async fn finished_jobs(
        &self,
        key: &ShareKey,
        from: i64,
    ) -> Result<Vec<Range<i64>>, QueueError> {
        let store = self.context.env.storage.groups();
        let clock = &*self.context.env.clock;
        let Some(row) = store.shares(&key.group, Some(key.partition)).await?.pop() else {
            return Ok(Vec::new());
        };
        let (window, origin) =
            share_rows::decode(&row, clock).zip(share_rows::origin_of(&row)).ok_or(QueueError::Unreadable)?;
        let route = route_of(key.group.clone(), origin.pages_id);
        let mut start = window.start();
        let mut finished = Vec::from_iter((from < start).then_some(from..start));
        // The next run comes last.
        let mut runs = Vec::from_iter(window.runs().map(|(_, run)| run));
        runs.reverse();
        while let Some(run) = runs.pop().filter(|_| finished.len() < RANGES_MAX) {
            match run.state {
                _ if run.end <= from => {}
                State::Finished => finished.push(start.max(from)..run.end),
                State::Paged(page) => {
                    let due = TimestampMs(page.number.into());
                    let found = store.pending_records_after(&route, (due, i64::MIN), 0).await?;
                    let found = found.into_iter().find(|(_, it)| it.due == due);
                    let inner = found.and_then(|(_, it)| share_rows::decode_page(start, it.batch, clock));
                    if let Some(inner) = inner.filter(|it| it.last().is_some_and(|it| it.end == run.end)) {
                        runs.extend(inner.into_iter().rev());
                        continue;
                    }
                }
                _ => {}
            }
            start = run.end;
        }
        Ok(finished)
    }

    /// Lets an existing group begin at the first record of a partition, unless it has begun there.
    pub(crate) async fn begin_at_start(
        &self,
        group: &Arc<str>,
        topic: &Topic,
        partition: i32,
    ) -> Result<(), QueueError> {
        let env = &self.context.env;
        let bounds = topic.partition(partition).ok_or(ReadError::Deleted)?.bounds();
        let key = ShareKey { group: group.clone(), partition: topic.offset_key(partition) };
        // A claim of an existing row would end the locks of its workers.
        if env.storage.groups().shares(group, Some(key.partition)).await?.is_empty() {
            env.reader_holds.hold(topic, partition, bounds.log_start);
            let row =
                share_rows::start_at(key.clone(), bounds.log_start, topic.partitions.len(), &*env.random);
            let row = ShareRow { log: (bounds.log_start, bounds.high_watermark), ..row };
            env.storage
                .groups()
                .claim_share(key, row.version, Some(row))
                .await?
                .ok_or(QueueError::NoGroup)?;
            // A review may have read the rows meanwhile.
            env.reader_holds.hold(topic, partition, bounds.log_start);
        }
        Ok(())
    }

    /// Finishes the jobs that no worker holds in these ranges, and waits until that is durable. Returns whether the window had space
    /// for all ranges.
    pub(crate) async fn finish_jobs(
        &self,
        group: &Arc<str>,
        topic: &Topic,
        partition: i32,
        ranges: &[(i64, i64)],
    ) -> Result<bool, QueueError> {
        let queue = self.open(group, topic, partition, &Arc::default())?;
        queue.refresh().await?;
        let log_end = queue.log.bounds().high_watermark.0;
        let (is_complete, written) = queue.with(|it| {
            let ranges = ranges.iter().map(|(start, end)| *start..log_end.min(*end));
            (it.window.finish_ahead(ranges, RUNS_MAX), queue.store(it, None))
        })?;
        written.await?;
        Ok(is_complete)
    }
}
