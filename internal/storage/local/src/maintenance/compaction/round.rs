//! One round: maps the keys of the new records, and then rewrites all segments up to the last mapped record.
//!
//! Segments are replaced from the oldest on. So a tombstone or a marker never goes before the records that it hides, wherever
//! a crash interrupts the round.

use std::{
    collections::VecDeque,
    io::{self, ErrorKind},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use ottla_budget::UnreadableBatch;
use ottla_records::{LeaderEpoch, Offset};
use ottla_storage::{
    Clock, DeletedBy, Log, LogSettings, WallTime,
    compaction::{CompactionRules, KeptBatch, KeyMap, RecordFilter, retention_period},
    deletion_notes, log_deletion,
};
use ottla_storage_files::segment::Cleaned;
use tokio::sync::oneshot;

use super::{
    CleanError, Cleaner,
    output::Output,
    plan::{Closed, LogPlan, RoundKind},
    replace::Replacement,
    source::Source,
};
use crate::{
    commit::Control,
    log::{Lease, LocalLog},
    wal::Loan,
};

/// The most segments that become one. Their files are open during the swap.
const MERGED_MAX: usize = 8;
/// The usual memory for buffers and codecs.
pub(super) const BUFFER_BYTES: usize = 4 << 20;
/// A round takes memory from busy producers in steps of this many bytes, with a pause before each.
const LOAN_STEP: usize = 1 << 20;
const LOAN_PAUSE: Duration = Duration::from_millis(30);

/// The second half of a round.
struct Rewrite<'a> {
    cleaner: &'a Cleaner,
    log: &'a Arc<LocalLog>,
    settings: LogSettings,
    rules: CompactionRules,
    kind: RoundKind,
    mapped_end: Offset,
    /// The segments that are left to do. Damaged ones may be missing between them.
    segments: VecDeque<Closed>,
}

impl Cleaner {
    /// Runs a round that maps the offsets `dirty`. Returns how far their keys have fitted into memory. The rest needs another one.
    pub(super) fn clean(
        &self,
        lease: &Lease<'_>,
        plan: LogPlan,
        dirty: Range<Offset>,
        now: WallTime,
    ) -> Result<Offset, CleanError> {
        let log = lease.log();
        let mut share = self.team.share();
        let began = self.time.monotonic();
        let mut keys = KeyMap::new(&dirty, plan.compaction.scope, share.map_bytes(), &self.random.next_16());
        share.keep(keys.bytes());
        let loan = self.borrow(keys.bytes() + BUFFER_BYTES)?;
        let mut filter = RecordFilter::new(&self.readers.workers, BUFFER_BYTES);
        for closed in &plan.segments {
            let start = dirty.start;
            let base = closed.segment.base();
            if keys.wants(base..closed.end)
                && let Err(error) = self.map_keys(log, closed, plan.kind, &mut keys, &mut filter)
            {
                // The segments before an unreadable one can still be cleaned.
                drop((keys, loan, filter, share));
                if start < base && error.is_unreadable() {
                    self.clean(lease, plan, start..base, now)?;
                }
                return Err(error);
            }
        }

        let LogPlan { settings, compaction, mut segments, kind, .. } = plan;
        let mapped_end = keys.end();
        segments.retain(|it| it.segment.base() < mapped_end);
        if kind == RoundKind::AroundUnreadable {
            segments = self.without_damaged(log, segments)?;
        }
        let bytes_before = segments.iter().map(|it| it.segment.len()).sum::<u64>();
        let mut bytes_after = 0;
        let last = log.bounds().high_watermark.plus(-1);
        let tombstones_end = settings.tombstones_end(deletion_notes(&**log));
        let rules =
            CompactionRules::new(keys, filter, now, compaction.delete_retention, last, tombstones_end);
        let mut rewrite =
            Rewrite { cleaner: self, log, settings, rules, kind, mapped_end, segments: segments.into() };
        while let Some(base) = rewrite.segments.front().map(|first| first.segment.base()) {
            bytes_after += self.replace(lease, base, rewrite.write(base))?;
        }
        {
            let mut metrics = self.metrics.lock();
            metrics.compacted_bytes += bytes_before;
            metrics.compaction_removed_bytes += bytes_before.saturating_sub(bytes_after);
        }
        let ms = (self.time.monotonic() - began).as_millis();
        tracing::info!(
            bytes_before,
            bytes_after,
            ms,
            "{}: compacted the records before offset {mapped_end}",
            log.name()
        );
        let new_start = rewrite.rules.new_log_start();
        // The WAL thread may need this memory.
        drop((rewrite, loan, share));
        if let Some(start) = new_start {
            self.move_log_start(log, start);
        }
        Ok(mapped_end)
    }

    /// If this fails, the next round tries again.
    fn move_log_start(&self, log: &Arc<LocalLog>, offset: Offset) {
        // A group may have been reset during the round.
        if log.settings().cleanable_end(offset) < offset {
            return;
        }
        let deleted = log.bounds().log_start..offset;
        deletion_notes(&**log).begin(offset, DeletedBy::Compaction);
        let (done, moved) = oneshot::channel();
        self.inbox.send(Control::LogStart { log: log.clone(), offset, done });
        if matches!(moved.blocking_recv(), Ok(Ok(()))) {
            log_deletion(&log.name(), deleted, DeletedBy::Compaction.name());
            self.queues.retention.remove_segments(log.clone());
        }
    }

    /// Leaves out the cleaned segments that are damaged. No other segment can be left out, because cleaned ones must come first.
    fn without_damaged(&self, log: &LocalLog, segments: Vec<Closed>) -> Result<Vec<Closed>, CleanError> {
        let verify = |closed: &Closed| -> Result<(), CleanError> {
            let mut source = Source::open(self, log, closed)?;
            while source.next()?.is_some() {}
            Ok(())
        };
        let mut others = Vec::with_capacity(segments.len());
        for closed in segments {
            match closed.segment.cleaned().map(|_| verify(&closed)) {
                Some(Err(error)) if error.is_unreadable() => {}
                Some(Err(error)) => return Err(error),
                None | Some(Ok(())) => others.push(closed),
            }
        }
        Ok(others)
    }

    /// Borrows memory from the arena. If that is well filled, a sudden loan would stop the producers until all logs are flushed.
    fn borrow(&self, bytes: usize) -> Result<Vec<Loan>, CleanError> {
        let mut loans = Vec::new();
        for lent in (0..bytes).step_by(LOAN_STEP) {
            let is_tight = self.arena.held() + (bytes - lent) > self.arena.limit() / 2;
            if lent > BUFFER_BYTES && is_tight && self.files.scheduler.paces(self.urgency()) {
                self.pacer.sleep(LOAN_PAUSE)?;
            }
            loans.push(self.arena.loan(LOAN_STEP.min(bytes - lent)));
        }
        Ok(loans)
    }

    fn map_keys(
        &self,
        log: &LocalLog,
        closed: &Closed,
        kind: RoundKind,
        keys: &mut KeyMap,
        filter: &mut RecordFilter,
    ) -> Result<(), CleanError> {
        let add = if kind == RoundKind::AroundUnreadable { KeyMap::add_readable } else { KeyMap::add };
        let mut source = Source::open(self, log, closed)?;
        while let Some(batch) = source.next()?.filter(|batch| batch.header().base_offset < keys.end()) {
            add(keys, &batch, filter).map_err(unreadable)?;
        }
        // The offsets of these keys are proven only at the end of a segment with a digest.
        while closed.segment.digest().is_some() && source.next()?.is_some() {}
        Ok(())
    }
}

impl Rewrite<'_> {
    /// Compacts the next segments into a new one.
    fn write(&mut self, base: Offset) -> Result<Replacement, CleanError> {
        let settings = &self.settings;
        let mut output = Output::create(self.cleaner, self.log.id(), base, settings)?;
        let mut old = Vec::new();
        let mut cleaned = Cleaned::unknown(base, base);
        let mut epoch = LeaderEpoch(0);
        let period = |it: &Closed| {
            let retention = settings.retention_age?;
            Some(retention_period(self.cleaner.readers.segment_time(self.log, &it.segment).ok()?, retention))
        };
        let first_period = self.segments.front().and_then(period);
        let fits = |len, next: &Closed| {
            len + next.segment.len() <= u64::from(settings.segment_bytes)
                && next.end.0 - base.0 <= i32::MAX.into()
        };
        while let Some(closed) = self.segments.pop_front_if(|next| {
            old.is_empty()
                || (old.len() < MERGED_MAX
                    && next.segment.base() == cleaned.end
                    && period(next) == first_period
                    && fits(output.len(), next))
        }) {
            let mut source = Source::open(self.cleaner, self.log, &closed)?;
            while let Some(batch) = source.next()? {
                let kept = match self.kind {
                    RoundKind::Full => self.rules.apply(&batch).map_err(unreadable)?,
                    RoundKind::AroundUnreadable | RoundKind::BeforeBackup { .. } => {
                        self.rules.remove_replaced(&batch)
                    }
                };
                if let Some(KeptBatch { batch, horizon }) = kept {
                    output.append(batch.header(), batch.bytes())?;
                    cleaned.records_end = batch.header().next_offset();
                    cleaned.horizon = cleaned.horizon.into_iter().chain(horizon).min();
                }
            }
            cleaned.clean_end = match (self.kind, closed.segment.cleaned()) {
                (RoundKind::Full, _) => closed.end.min(self.mapped_end),
                (_, Some(before)) if cleaned.clean_end == cleaned.end => before.clean_end,
                _ => cleaned.clean_end,
            };
            cleaned.end = closed.end;
            epoch = source.epoch;
            cleaned.time = cleaned.time.max(self.cleaner.readers.segment_time(self.log, &closed.segment)?);
            old.push(closed.segment.clone());
        }
        let new = output.finish(cleaned, epoch)?;
        if self.log.is_compacted() { Ok((old, new)) } else { Err(CleanError::NotCompacted) }
    }
}

fn unreadable(error: UnreadableBatch) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}
