//! Counts the *empty offsets* in a backlog: markers, aborted records and the gaps of compaction. They are no jobs.
//!
//! Only the headers of batches tell, so each count continues the last one, and all counts share a budget. An offset that was not
//! read counts as a job. So the lag is never too low.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use ottla_records::{BatchHeader, LogId, Offset};
use ottla_storage::{Log, ReadRequest, gaps::records_in};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::fetch::headers;
use crate::topics::read::{AbortedList, Isolation, read_stored};

/// The bytes and the time that all counts may spend on reads in each period.
const BUDGET: (usize, Duration) = (16 << 20, Duration::from_millis(250));
const PERIOD: Duration = Duration::from_secs(1);
const READ_BYTES: usize = 128 << 10;
/// A count pauses while so many bytes at the start of the backlog have only jobs. Most topics have no empty offsets at all.
const SAMPLE_BYTES: u64 = 256 << 10;
/// The most backlogs with a count. Each takes about 100 bytes.
const BACKLOGS_MAX: usize = 4096;
/// A count that nobody has asked for is dropped after this time.
const UNUSED_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct EmptyOffsets {
    /// By the log, the hash of the group, and whether the group skips aborted records. Equal hashes only cause more reads.
    counts: Mutex<BTreeMap<(LogId, u64, bool), Count>>,
    budget: Mutex<ReadBudget>,
}

#[derive(Clone)]
struct Count {
    offsets: Range<i64>,
    empty: i64,
    /// The log's size at the last use. If the log has shrunk, compaction may have left new gaps.
    log_bytes: u64,
    used_at: Instant,
}

#[derive(Default)]
struct ReadBudget {
    until: Option<Instant>,
    bytes: usize,
    time: Duration,
}

impl EmptyOffsets {
    /// The least number of empty offsets among those that a group has not fetched.
    pub(super) async fn count(
        &self,
        group: &str,
        log: &Arc<dyn Log>,
        unfetched: Range<i64>,
        isolation: Isolation,
    ) -> i64 {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(group);
        let key = (log.id(), hash, isolation == Isolation::Committed);
        let bounds = log.bounds();
        let (start, end) = (unfetched.start, unfetched.end.min(isolation.end(bounds).0));
        let log_bytes = log.size();
        let now = Instant::now();
        if start >= end {
            self.counts.lock().remove(&key);
            return 0;
        }
        self.begin_period(now);
        let last = self.counts.lock().get(&key).cloned();
        if last.is_none() && self.counts.lock().len() >= BACKLOGS_MAX {
            return 0;
        }
        let mut count = Count { offsets: start..start, empty: 0, log_bytes, used_at: now };
        let applies =
            |it: &Count| it.offsets.contains(&start) && it.offsets.end <= end && it.log_bytes <= log_bytes;
        if let Some(last) = last.filter(applies) {
            // The group has fetched the offsets before `start` since the last count.
            let first = if last.empty == 0 { start } else { last.offsets.start };
            let mut fetched = Count { offsets: first..first, ..count };
            while self.extend(&mut fetched, log, start, isolation).await {}
            if fetched.offsets.end == start {
                count.offsets.end = last.offsets.end;
                count.empty = (last.empty - fetched.empty).max(0);
            }
        }
        let stored = records_in(&**log, bounds.log_start..bounds.high_watermark);
        let offset_bytes = log_bytes / stored.max(1).unsigned_abs();
        let sample_end = start.saturating_add_unsigned(SAMPLE_BYTES / offset_bytes.max(1));
        while (count.empty > 0 || count.offsets.end <= sample_end)
            && self.extend(&mut count, log, end, isolation).await
        {}
        self.counts.lock().insert(key, count.clone());
        count.empty
    }

    fn begin_period(&self, now: Instant) {
        let mut budget = self.budget.lock();
        if budget.until.is_none_or(|until| now >= until) {
            *budget = ReadBudget { until: Some(now + PERIOD), bytes: BUDGET.0, time: BUDGET.1 };
            self.counts.lock().retain(|_, it| now < it.used_at + UNUSED_MAX);
        }
    }

    /// Adds the batches of one read, up to `end`. Returns whether the count has grown.
    async fn extend(&self, count: &mut Count, log: &Arc<dyn Log>, end: i64, isolation: Isolation) -> bool {
        let start = count.offsets.end;
        let began = Instant::now();
        let ReadBudget { bytes, time, .. } = *self.budget.lock();
        if start >= end || bytes == 0 || time.is_zero() {
            return false;
        }
        tokio::task::yield_now().await;
        let request = ReadRequest::new(Offset(start), READ_BYTES);
        let mut read_bytes = 0;
        if let Ok(Ok((read, aborted))) = timeout(time, read_stored(log, request, isolation)).await {
            read_bytes = read.bytes();
            let mut aborted = aborted.unwrap_or(AbortedList::empty(Offset(end)));
            if read.pieces.is_empty() {
                // Compaction has removed them all.
                count.advance(end.min(aborted.end.0), 0);
            }
            headers(&read).iter().flatten().all(|it| count.add(it, aborted.is_visible(it), end));
        }
        let mut budget = self.budget.lock();
        budget.bytes = budget.bytes.saturating_sub(read_bytes);
        budget.time = budget.time.saturating_sub(began.elapsed());
        count.offsets.end > start
    }
}

impl Count {
    /// Adds a batch and the gap before it, up to `end`. Returns whether the next batch can follow.
    fn add(&mut self, batch: &BatchHeader, is_visible: bool, end: i64) -> bool {
        let next = batch.next_offset().0;
        self.advance(end.min(batch.base_offset.0), 0);
        // The header does not tell which of the batch's gaps lie before `end`.
        if next <= end || batch.record_count > batch.last_offset_delta {
            self.advance(end.min(next), if is_visible { batch.record_count.into() } else { 0 });
        }
        next < end
    }

    /// Adds the offsets before `end`, which have at most `jobs` jobs.
    fn advance(&mut self, end: i64, jobs: i64) {
        self.empty += (end - self.offsets.end - jobs).max(0);
        self.offsets.end = self.offsets.end.max(end);
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, NewRecord};

    use super::*;

    #[test]
    fn gaps_count_only_if_they_certainly_lie_in_the_range() {
        let mut builder = BatchBuilder::new();
        builder.push(&NewRecord::default()).unwrap();
        let mut batch = BatchHeader::parse(&builder.build().unwrap()).unwrap();
        batch.base_offset = Offset(10);
        batch.last_offset_delta = 9;
        batch.record_count = 3;
        for (offsets, expected) in
            [(0..30, (20, 17)), (0..15, (10, 10)), (0..5, (5, 5)), (15..20, (20, 2)), (18..20, (20, 0))]
        {
            let Range { start, end } = offsets;
            let mut count = Count { offsets: start..start, empty: 0, log_bytes: 0, used_at: Instant::now() };
            count.add(&batch, true, end);
            assert_eq!((count.offsets.end, count.empty), expected, "{start}..{end}");
        }
    }
}
