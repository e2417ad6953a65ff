//! Does the reads of each log's [`TombstoneSearch`], and applies all tombstones at once before a backup.

use std::{ops::Range, sync::Arc};

use ottla_budget::block_thread_on;
use ottla_records::Offset;
use ottla_storage::{Log, Read, TombstoneSearch, compaction::CompactionNeed};

use super::{CleanError, Cleaner, plan::RoundKind};
use crate::log::LocalLog;

/// The progress of one log in the erasure before a backup.
pub(crate) struct TombstoneErasure {
    pub(crate) log: Arc<LocalLog>,
    /// Later tombstones were written after the erasure began.
    end: Offset,
    mapped_end: Offset,
}

impl TombstoneErasure {
    pub(crate) fn new(log: Arc<LocalLog>) -> Self {
        Self { end: log.bounds().high_watermark, mapped_end: Offset::ZERO, log }
    }
}

impl Cleaner {
    /// Takes one step to remove the values under tombstones. Returns `false` if it must be called again. Fails while a value must
    /// stay, or while a round, a download or an open transaction is in the way.
    pub(crate) fn erase_tombstoned(&mut self, erasure: &mut TombstoneErasure) -> Result<bool, CleanError> {
        let log = &erasure.log;
        let Some(compaction) = log.settings().compaction else { return Ok(true) };
        let lease = &log.try_lease().ok_or(CleanError::Busy)?;
        if log.view(|view| view.segments.iter().any(|segment| segment.is_remote())) {
            return Err(CleanError::Busy);
        }
        self.tombstones.entry(log.id()).or_insert_with(TombstoneSearch::at_once);
        let now = self.time.now_for_compaction(&compaction);
        let kind = RoundKind::BeforeBackup { mapped_end: erasure.mapped_end };
        let Some(plan) = self.plan(log, kind, now.earliest)? else { return Ok(true) };
        let is_new = self.search_tombstones(log, plan.clean_end)?;
        let pending = self.pending_tombstones(log).map(|it| it.start);
        let Some(tombstone) = pending.filter(|it| *it < erasure.end) else { return Ok(true) };
        let kept_from = plan.settings.kept_from.unwrap_or(Offset(i64::MAX));
        if tombstone >= kept_from {
            let reason = "the topic waits for a group or a schedule that has not passed";
            return Err(CleanError::Kept { reason, tombstone });
        }
        if is_new || plan.segments.last().is_none_or(|last| last.end <= tombstone) {
            return Ok(false);
        }
        match plan.need.clone() {
            CompactionNeed::MoreSegments => self.queues.checkpoint.want_with(log),
            CompactionNeed::Round(dirty) => {
                erasure.mapped_end = match self.clean(lease, plan, dirty.start..dirty.end.min(kept_from), now)
                {
                    Err(error) if error.is_unreadable() => {
                        return self.clean_around_unreadable(lease, log, now).and(Err(error));
                    }
                    cleaned => cleaned?,
                };
                // The round may have ended before another tombstone.
                self.tombstones.remove(&log.id());
            }
            CompactionNeed::Nothing if compaction.min_lag.is_zero() => return Err(CleanError::Busy),
            CompactionNeed::Nothing => {
                return Err(CleanError::Kept { reason: "min.compaction.lag.ms delays", tombstone });
            }
        }
        Ok(false)
    }

    pub(super) fn pending_tombstones(&self, log: &LocalLog) -> Option<Range<Offset>> {
        self.tombstones.get(&log.id())?.pending()
    }

    /// Runs the search if it is due. Returns whether it has found a new tombstone.
    pub(super) fn search_tombstones(
        &mut self,
        log: &Arc<LocalLog>,
        clean_end: Offset,
    ) -> Result<bool, CleanError> {
        let mut search =
            self.tombstones.get(&log.id()).cloned().unwrap_or_else(|| TombstoneSearch::new(&*self.time));
        if let Some(compaction) = log.settings().compaction {
            search.limit_wait(compaction.scope, &*self.time);
        }
        let known = search.pending();
        while let Some(request) = search.next_read(log.bounds(), clean_end, &*self.time) {
            let read = block_thread_on(log.clone().read(request));
            let bytes = read.as_ref().map_or(0, Read::bytes);
            search.examine(read, &self.readers.workers, &*self.time);
            self.allow(bytes)?;
            self.pace(bytes);
        }
        let has_found = search.pending().is_some() && search.pending() != known;
        self.tombstones.insert(log.id(), search);
        Ok(has_found)
    }
}
