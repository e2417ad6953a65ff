//! Recovers a single log: applies WAL entries to its checkpointed state, and repairs its segment files.

use std::{io, path::PathBuf, sync::Arc};

use ottla_records::{BatchHeader, LogId, Offset, Outcome, TimestampMs, TimestampType};
use ottla_storage::{LogSettings, Producers};
use ottla_storage_files::{
    checkpoint::{LogCheckpoint, LogTransactions},
    disk::unless_missing,
    segment::{self, Cleaned, OFFSET_ENTRY, Part, TIME_ENTRY, parse_name},
    wal::{Entry, Replayed},
};

use super::error::RecoveryError;
use crate::{
    log::{Epochs, LogView, TailEntry, check_offsets},
    segment::{Segment, SegmentFiles, extend_indexes, list_log_dir, rebuild, recover_swap},
};

/// A log during recovery.
pub struct RecoveringLog {
    pub view: LogView,
    /// The producers already account for everything before this offset.
    state_end: Offset,
    /// If batches have bypassed the WAL: the position in the active segment up to which its indexes are known.
    pub indexed_len: Option<u64>,
}

impl RecoveringLog {
    pub(super) fn empty() -> Self {
        Self { view: LogView::empty(Offset::ZERO), state_end: Offset::ZERO, indexed_len: None }
    }

    pub fn from_checkpoint(log: &LogCheckpoint) -> Self {
        let mut view = LogView::empty(log.flushed_end);
        view.log_start = log.log_start;
        view.active = log.active;
        view.unsorted = log.unsorted;
        view.high_watermark = view.tail_start();
        view.checkpointed_segment = log.active.map(|active| active.base);
        view.transactions = log.transactions.clone();
        view.epochs = Epochs::from_entries(log.epochs.iter().copied());
        Self { view, state_end: log.state_end, indexed_len: None }
    }

    pub(super) fn replay(
        &mut self,
        event: &Replayed<'_>,
        producers: &mut Producers,
        now: TimestampMs,
    ) -> Result<(), String> {
        let append = match event.entry {
            Entry::Append(append) => append,
            Entry::LogStart { offset, .. } => {
                self.view.log_start = self.view.log_start.max(*offset);
                return Ok(());
            }
        };
        let Some(header) = event.header else { return Err("an append without a batch".into()) };
        let known = (&mut self.view.transactions, self.state_end);
        follow_producer(event.entry.log(), known, producers, &header, event.outcome, now);
        let next = Offset(append.base_offset.0 + i64::from(append.count));
        if next <= self.view.tail_start() {
            return Ok(());
        }
        if append.base_offset != self.view.high_watermark {
            let expected = self.view.high_watermark;
            return Err(format!(
                "a batch begins at offset {}, but {expected} was expected",
                append.base_offset
            ));
        }
        if let Some(end) = append.bypassed {
            let same = self.view.active.filter(|active| active.base == end.base);
            self.indexed_len = Some(same.map_or(0, |active| self.indexed_len.unwrap_or(active.len)));
            self.view.active = Some(end.extend(same));
            self.view.drop_unflushed();
            self.view.push_bypassed(append.base_offset, next, append.epoch, now);
            return Ok(());
        }
        self.view.push(
            TailEntry {
                base: append.base_offset,
                next,
                epoch: append.epoch,
                max_timestamp: header.max_timestamp,
                bytes: None,
                wal: event.file.clone(),
                at: event.record_at + u64::from(append.position),
                len: append.len,
                crc: append.crc,
            },
            now,
        );
        Ok(())
    }

    /// Checks that everything the checkpoint accounts for was found, and that its offsets fit together.
    pub(super) fn end_replay(&mut self) -> Result<(), String> {
        let end = self.view.high_watermark;
        if end < self.state_end {
            return Err(format!(
                "it ends at offset {end}, but offset {} was acknowledged",
                self.state_end.0 - 1
            ));
        }
        // An old repair may have left a log start beyond the end. All records are deleted either way.
        self.view.log_start = self.view.log_start.min(end);
        Ok(check_offsets(&self.view)?)
    }

    /// Repairs the log's files and finds its segments.
    pub(super) fn finish(
        mut self,
        id: LogId,
        files: &SegmentFiles,
        has_dir: bool,
    ) -> Result<LogView, RecoveryError> {
        let dir = files.dir(id);
        let fail = RecoveryError::io(&dir);
        let mut names =
            if has_dir { list_log_dir(files.disk().as_ref(), &dir).map_err(fail)? } else { Vec::new() };
        if names.iter().any(|name| segment::is_temporary(name)) {
            names = recover_swap(files, id, &names).and_then(|()| files.disk().list(&dir)).map_err(fail)?;
        }
        let mut bases: Vec<Offset> =
            names.iter().filter_map(|name| parse_name(name)).map(|(base, _)| base).collect();
        bases.sort();
        bases.dedup();
        if self.view.log_start >= self.view.flushed_end {
            // Retention has expired all segments that the checkpoint lists, and some files may be gone.
            self.view.active = None;
        }
        if let Some(active) = &self.view.active {
            // These two steps can refuse the start, so they come before any segment is removed.
            check_not_cleaned(files, id, active.base, &names)?;
            cut(files, id, active.base, Part::Log, active.len)?;
        }
        let active = self.view.active.map(|active| active.base);
        let nexts = bases.iter().skip(1).copied().map(Some).chain([None]);
        for (base, next) in bases.iter().copied().zip(nexts) {
            let begun_later = active.is_none_or(|active| base > active);
            // Retention was removing this segment. Its files are removed one by one, so some may be left.
            let expired = Some(base) < active && next.is_some_and(|next| next <= self.view.log_start);
            if begun_later || expired {
                files.remove(id, base, &mut drop).map_err(fail)?;
            } else if Some(base) < active {
                let cleaned = cleaned(files, id, base, next.unwrap_or(self.view.flushed_end))?;
                let segment = closed_segment(files, id, base)?.with_cleaned(cleaned);
                self.view.segments.push(Arc::new(segment));
            }
        }
        if let Some(active) = &mut self.view.active {
            let lens = [(Part::Index, active.index_len), (Part::TimeIndex, active.time_index_len)];
            let mut cut_short = false;
            for (part, len) in lens {
                cut_short |= cut(files, id, active.base, part, len)?;
            }
            if let Some(from) = self.indexed_len.filter(|_| !cut_short) {
                match extend_indexes(files, id, active, from) {
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => cut_short = true,
                    extended => {
                        extended.map_err(RecoveryError::io(&files.path(id, active.base, Part::Index)))?
                    }
                }
            }
            if cut_short {
                // The flusher appends to the indexes, so they must be complete. This is the only case in
                // which a start reads a whole segment.
                let settings = LogSettings::default();
                let rebuilt = rebuild(files, id, active.base, active.len, &settings, false);
                let rebuilt =
                    rebuilt.map_err(RecoveryError::io(&files.path(id, active.base, Part::Index)))?;
                if self.indexed_len.is_some() {
                    *active = rebuilt;
                }
                active.index_len = rebuilt.index_len;
                active.time_index_len = rebuilt.time_index_len;
                active.since_index = rebuilt.since_index;
                active.indexed_timestamp = rebuilt.indexed_timestamp;
                let log = id.0;
                let segment = active.base.0;
                // No condition: nothing is lost, and a power cut causes this too.
                tracing::warn!(log, segment, "an index was missing or cut; rebuilt it");
            }
            self.view.synced_segment = Some(active.base);
            self.view.segments.push(Arc::new(Segment::active(id, active)));
        }
        self.view.epochs.start_at(self.view.log_start);
        self.view.forget_removed_indexes();
        for (base, part) in
            names.iter().filter_map(|name| parse_name(name)).filter(|(_, part)| *part == Part::TxnIndex)
        {
            // Replay has found the later entries again. Readers report a file that is too short.
            cut(files, id, base, part, self.view.transactions.index(base).map_or(0, |index| index.len()))?;
        }
        Ok(self.view)
    }
}

/// Brings the transactions and the producers of a log up to a batch, unless the checkpoint accounts for it already.
pub(super) fn follow_producer(
    id: LogId,
    (transactions, state_end): (&mut LogTransactions, Offset),
    producers: &mut Producers,
    header: &BatchHeader,
    outcome: Option<Outcome>,
    now: TimestampMs,
) {
    if transactions.apply(header, outcome) {
        producers.follow_transaction(id, header);
    }
    // In a checkpoint, the segments may be ahead of the producers or behind them.
    if header.base_offset >= state_end && header.has_producer_id() {
        let append_time =
            (header.timestamp_type() == TimestampType::AppendTime).then_some(header.max_timestamp);
        producers.replay(id, header, header.base_offset, append_time, now);
    }
}

/// Fails if compaction has written the active segment or a later one. Only a later checkpoint can have allowed that, so that
/// checkpoint is damaged or lost. The recorded lengths then belong to files that no longer exist.
fn check_not_cleaned(
    files: &SegmentFiles,
    id: LogId,
    active: Offset,
    names: &[PathBuf],
) -> Result<(), RecoveryError> {
    let mut parts = names.iter().filter_map(|name| parse_name(name));
    match parts.find(|(base, part)| *part == Part::Cleaned && *base >= active) {
        Some((base, _)) => Err(RecoveryError::Segment {
            path: files.path(id, base, Part::Log),
            what: "it was compacted, but the checkpoint is older than that".into(),
        }),
        None => Ok(()),
    }
}

/// Opens a segment that is no longer written to.
fn closed_segment(files: &SegmentFiles, id: LogId, base: Offset) -> Result<Segment, RecoveryError> {
    let len = |part| {
        let path = files.path(id, base, part);
        unless_missing(files.disk().file_len(&path)).map_err(RecoveryError::io(&path))
    };
    let Some(log_len) = len(Part::Log)? else {
        let path = files.path(id, base, Part::Log);
        return Err(RecoveryError::Segment { path, what: "it is missing".into() });
    };
    let index_len = len(Part::Index)?;
    let times_len = len(Part::TimeIndex)?;
    let whole = |len: Option<u64>, entry: usize| len.is_some_and(|len| len.is_multiple_of(entry as u64));
    let segment = Segment::closed(id, base, log_len, index_len.unwrap_or(0), times_len.unwrap_or(0));
    let indexed = whole(index_len, OFFSET_ENTRY) && whole(times_len, TIME_ENTRY);
    Ok(if indexed { segment } else { segment.with_wrong_index() })
}

/// A segment's compaction state, if compaction has written it. The next segment begins at `end`.
fn cleaned(
    files: &SegmentFiles,
    id: LogId,
    base: Offset,
    end: Offset,
) -> Result<Option<Cleaned>, RecoveryError> {
    let path = files.path(id, base, Part::Cleaned);
    let read =
        unless_missing(Cleaned::read(files.disk().as_ref(), &path)).map_err(RecoveryError::io(&path))?;
    Ok(read.map(|found| found.filter(|it| it.end == end).unwrap_or(Cleaned::unknown(base, end))))
}

/// Cuts a file of a segment to its length at the checkpoint. Returns `true` for an index that is
/// missing or shorter than that.
fn cut(files: &SegmentFiles, id: LogId, base: Offset, part: Part, len: u64) -> Result<bool, RecoveryError> {
    let path = files.path(id, base, part);
    let there = unless_missing(files.disk().file_len(&path)).map_err(RecoveryError::io(&path))?;
    if part == Part::Log && there.is_none_or(|there| there < len) {
        let what = match there {
            None => "it is missing".into(),
            Some(there) => format!("it has {there} bytes, but the checkpoint records {len}"),
        };
        return Err(RecoveryError::Segment { path, what });
    }
    if there.is_some_and(|there| there > len) {
        files.get(id, base, part).and_then(|file| file.set_len(len)).map_err(RecoveryError::io(&path))?;
    }
    Ok(there.is_none_or(|there| there < len))
}

#[cfg(test)]
mod tests {
    use ottla_storage_files::segment::ActiveSegment;

    use super::*;

    #[test]
    fn impossible_offsets_in_a_checkpoint_never_reach_an_open_log() {
        let saved =
            LogCheckpoint { log_start: Offset(20), flushed_end: Offset(10), ..LogCheckpoint::empty() };
        let mut log = RecoveringLog::from_checkpoint(&saved);
        assert_eq!((log.end_replay(), log.view.log_start), (Ok(()), Offset(10)));

        let saved = LogCheckpoint { active: Some(ActiveSegment::empty(Offset(11))), ..saved };
        let refused = RecoveringLog::from_checkpoint(&saved).end_replay();
        assert_eq!(refused.unwrap_err(), "the active segment begins after the flushed records");
    }
}
