//! Finds the tombstones that no round has applied, so that the earlier values of their keys go within a day.
//!
//! A search reads the records that are neither clean nor searched, up to the first tombstone. So a log without tombstones is
//! read once and never rewritten for this. Nothing is stored: after a start, the age of the first dirty batch delays the search.

use std::{ops::Range, time::Duration};

use ottla_budget::{RecordWorkers, Worker};
use ottla_records::{Batches, ConvertError, Offset, RecordBatch};

use crate::{Clock, CompactionScope, LogBounds, Read, ReadError, ReadRequest, compaction::JOB_BYTES};

/// The time between two searches. The rest of the day is for the round, and for the removal of the replaced segments.
const INTERVAL: Duration = Duration::from_hours(20);
/// A broker that has just started, or taken a log over, has more urgent work.
const FIRST_WAIT: Duration = Duration::from_mins(30);
const READ_BYTES: usize = 256 << 10;

/// The searches in one log. The storage does each read that [`next_read`](Self::next_read) asks for.
#[derive(Clone, Debug)]
pub struct TombstoneSearch {
    /// When the next search begins, by [`Clock::with_suspensions`].
    due: Duration,
    /// Whether the last round for tombstones may have been recent, and is unknown.
    is_first: bool,
    /// No earlier record is a tombstone that needs a round.
    searched: Offset,
    /// The end of the running search.
    end: Option<Offset>,
    pending: Option<Range<Offset>>,
}

impl TombstoneSearch {
    pub fn new(clock: &dyn Clock) -> Self {
        Self { due: clock.with_suspensions() + FIRST_WAIT, is_first: true, ..Self::at_once() }
    }

    pub fn at_once() -> Self {
        Self { due: Duration::ZERO, is_first: false, searched: Offset::ZERO, end: None, pending: None }
    }

    /// The offsets that rounds must map. They begin with a tombstone. The storage closes their segments.
    pub fn pending(&self) -> Option<Range<Offset>> {
        self.pending.clone()
    }

    /// Brings the next search forward if the scope demands it. Pending tombstones come first: their round could never begin
    /// if each search moved its end.
    pub fn limit_wait(&mut self, scope: CompactionScope, clock: &dyn Clock) {
        if let CompactionScope::Tombstones { max_lag: Some(lag) } = scope
            && lag < INTERVAL
            && self.pending.is_none()
        {
            self.due = self.due.min(clock.with_suspensions() + lag);
            self.is_first = false;
        }
    }

    /// The next read, if a search is due or running. Rounds have mapped the records before `clean_end`.
    pub fn next_read(
        &mut self,
        bounds: LogBounds,
        clean_end: Offset,
        clock: &dyn Clock,
    ) -> Option<ReadRequest> {
        self.searched = self.searched.max(clean_end).max(bounds.log_start);
        self.pending.take_if(|pending| pending.end <= self.searched);
        if clock.with_suspensions() < self.due {
            return None;
        }
        if self.searched >= *self.end.get_or_insert(bounds.high_watermark) {
            self.wait(INTERVAL, clock);
            return None;
        }
        Some(ReadRequest::new(self.searched, READ_BYTES))
    }

    /// Searches the result of that read. Records that cannot be read count as tombstones, so that a round reports them. This blocks.
    pub fn examine(&mut self, read: Result<Read, ReadError>, workers: &RecordWorkers, clock: &dyn Clock) {
        let loaded = read.and_then(|mut read| {
            read.release_arena();
            read.load(usize::MAX)
        });
        let batches = Vec::from_iter(Batches::new(loaded.unwrap_or_default()).map_while(Result::ok));
        let Some((first, last)) = batches.first().zip(batches.last()) else {
            return self.find(self.searched, clock);
        };
        let age_ms = u64::try_from(clock.wall().0.saturating_sub(first.header().max_timestamp.0));
        let rest = age_ms.ok().and_then(|ms| INTERVAL.checked_sub(Duration::from_millis(ms)));
        if let Some(rest) = rest.filter(|_| self.is_first) {
            return self.wait(rest, clock);
        }
        self.is_first = false;
        match workers.run_blocking(JOB_BYTES, |worker| first_tombstone(worker, &batches, self.searched)) {
            Ok(None) if last.header().next_offset() > self.searched => {
                self.searched = last.header().next_offset();
            }
            Ok(Some(offset)) => self.find(offset, clock),
            Ok(None) | Err(_) => self.find(self.searched, clock),
        }
    }

    fn find(&mut self, tombstone: Offset, clock: &dyn Clock) {
        self.searched = tombstone;
        self.pending = self.end.map(|end| tombstone..end.max(tombstone.plus(1)));
        self.wait(INTERVAL, clock);
    }

    fn wait(&mut self, time: Duration, clock: &dyn Clock) {
        self.due = clock.with_suspensions() + time;
        self.is_first = false;
        self.end = None;
    }
}

fn first_tombstone(
    worker: &mut Worker,
    batches: &[RecordBatch],
    from: Offset,
) -> Result<Option<Offset>, ConvertError> {
    let mut found = None;
    for batch in batches.iter().filter(|batch| !batch.header().is_control()) {
        worker.for_each_key(batch, &mut |record| {
            if record.key.is_some() && !record.has_value && record.offset >= from {
                found.get_or_insert(record.offset);
            }
        })?;
        if found.is_some() {
            break;
        }
    }
    Ok(found)
}
