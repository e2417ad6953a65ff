//! Deletes old records by moving the start of their log. Segments and runs before the start are then dropped.

use std::{convert::Infallible, time::Duration};

use ottla_health::catalogue::RETENTION_FAILS;
use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{
    AppendError, DeletedBy, DeletionNotes, Log, LogSettings, ReadError, TimeQuery,
    compaction::retention_period, conditions::Case, deletion_notes, limit_of_age, log_deletion,
};
use tokio::time::sleep;

use super::{Upkeep, save::save};
use crate::{
    cache::Cache,
    incarnation::Incarnation,
    meta::{Lost, SegmentQuery, SegmentRow},
    read::ClusterLog,
    state::{Content, Snapshot, State},
};

/// How many logs one round looks at, and how many segments of each.
const LOGS_AT_ONCE: usize = 250;
const SEGMENTS_AT_ONCE: usize = 4;
/// Segments in the database are smaller.
const SMALL_SEGMENTS_AT_ONCE: usize = 32;
/// A smaller log waits for its readers even in a full database, because its deletion would not help.
const SPARED_BYTES: u64 = 1 << 20;

/// The time by which retention and compaction judge a segment. Records without a timestamp go by the time of its writing.
pub(super) fn time_of(row: &SegmentRow) -> TimestampMs {
    if row.max_time.0 < 0 { row.written_at } else { row.max_time }
}

/// Whether two segments are close enough in age to be joined. Retention deletes a segment only when its newest record is old.
pub(super) fn expire_together(a: &SegmentRow, b: &SegmentRow, retention_age: Option<Duration>) -> bool {
    retention_age.is_none_or(|age| retention_period(time_of(a), age) == retention_period(time_of(b), age))
}

/// Decides what a log may lose, from its oldest records on.
struct Limit {
    /// Older records go.
    time: Option<TimestampMs>,
    /// Only the records before this offset go because of their age.
    expirable_end: Offset,
    /// So many bytes may go.
    excess: Option<u64>,
    /// The length of the segments from which that follows.
    segment_bytes: u64,
    kept_from: Option<Offset>,
    start: Offset,
    /// The start that the size alone demands.
    start_by_size: Offset,
}

impl Limit {
    fn new(upkeep: &Upkeep, content: &Content, settings: &LogSettings, notes: &DeletionNotes) -> Self {
        // Postgres tells its free space to nobody, so the waiting for readers ends only when it has none.
        let is_short = upkeep.database.is_full() && content.size() > SPARED_BYTES;
        Self {
            time: settings.retention_age.map(|age| limit_of_age(&upkeep.time, age)),
            expirable_end: match is_short {
                true => settings.expirable_end_without_readers(notes),
                false => settings.expirable_end(notes),
            },
            excess: settings.retention_bytes.and_then(|kept| content.size().checked_sub(kept)),
            segment_bytes: content.segment_bytes,
            kept_from: settings.kept_from,
            start: content.start,
            start_by_size: content.start,
        }
    }

    /// Moves the start to the end of a segment or run, if that may go.
    fn pass(&mut self, end: Offset, size: u32, newest: Option<TimestampMs>) -> bool {
        if self.kept_from.is_some_and(|kept| end > kept) {
            return false;
        }
        let excess = self.excess.and_then(|excess| excess.checked_sub(size.into()));
        let is_old = newest.zip(self.time).is_some_and(|(newest, limit)| newest < limit);
        let goes = excess.is_some() || (is_old && end <= self.expirable_end);
        if goes {
            self.start = self.start.max(end);
            self.excess = excess;
        }
        if excess.is_some() {
            self.start_by_size = self.start;
        }
        goes
    }

    /// Keeps the records that are younger than their batches say. If they cannot be read, their age is unknown.
    async fn keep_young_records(&mut self, log: &ClusterLog, failures: &mut Vec<Case>) {
        let Some(time) = self.time.filter(|_| self.start > self.start_by_size) else { return };
        let first_young = match log.search_time(TimeQuery::AtOrAfter(time)).await {
            Ok(found) => found.map_or(self.start, |found| found.offset),
            Err(error) => {
                if matches!(error, ReadError::Damaged { .. } | ReadError::Failed(_)) {
                    failures.push(Case::of_log(
                        &log.name(),
                        &format_args!("cannot tell which records are old: {error}"),
                    ));
                }
                self.start_by_size
            }
        };
        self.start = first_young.clamp(self.start_by_size, self.start);
    }
}

/// Applies the retention settings of all logs that this broker serves, again and again.
pub(super) async fn keep_retention(upkeep: &Upkeep, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    loop {
        sleep(upkeep.options.retention_interval).await;
        let mut logs = Vec::from_iter(upkeep.state.read().logs.all().keys().copied());
        let mut failures = upkeep.heads.failures();
        while !logs.is_empty() {
            let some = logs.split_off(logs.len().saturating_sub(LOGS_AT_ONCE));
            logs.extend(expire(upkeep, incarnation, &some, &mut failures).await?);
        }
        upkeep.conditions.set(&RETENTION_FAILS, failures);
    }
}

/// Deletes expired records of these logs. Returns those that may have more.
async fn expire(
    upkeep: &Upkeep,
    incarnation: &Incarnation,
    logs: &[LogId],
    failures: &mut Vec<Case>,
) -> Result<Vec<LogId>, Lost> {
    let mut limits = Vec::new();
    let mut queries = Vec::new();
    {
        let state = upkeep.state.read();
        for log in logs {
            let Some((content, opened)) = state.logs.get(*log).zip(state.open.get(*log)) else { continue };
            let notes = DeletionNotes::in_traffic(&opened.traffic);
            let limit = Limit::new(upkeep, content, &opened.settings.lock(), notes);
            if content.start < content.end && (limit.time.is_some() || limit.excess.is_some()) {
                queries
                    .extend((content.start < content.cut).then(|| SegmentQuery::after(*log, content.start)));
                limits.push((*log, limit));
            }
        }
    }
    let segments = if queries.is_empty() {
        Vec::new()
    } else {
        let most = if upkeep.bucket.is_database() { SMALL_SEGMENTS_AT_ONCE } else { SEGMENTS_AT_ONCE };
        incarnation.meta.segments(&queries, most).await?
    };
    let mut moves = Vec::new();
    {
        let state = upkeep.state.read();
        for (log, mut limit) in limits {
            let Some(content) = state.logs.get(log) else { continue };
            // Compaction may have shrunk the segments since the excess was computed.
            let removed = limit.segment_bytes.saturating_sub(content.segment_bytes);
            limit.excess = limit
                .excess
                .and_then(|it| it.checked_sub(removed))
                .filter(|_| !upkeep.cache.is_swapping(log));
            // Records without a timestamp expire only in a segment.
            let newest = |time: TimestampMs| (time.0 >= 0).then_some(time);
            let _ = (segments.iter().filter(|row| row.log == log))
                .all(|row| limit.pass(row.end, row.size, Some(time_of(row))));
            if limit.start >= content.cut {
                let _ = content
                    .runs
                    .iter()
                    .all(|it| limit.pass(it.run.next, it.run.len, newest(it.run.max_time)));
            }
            if let Some(opened) = state.open.get(log).filter(|_| limit.start > content.start) {
                let log = ClusterLog { reader: upkeep.reader.clone(), opened: opened.clone() };
                moves.push((log, limit, content.start < content.timestamps_known_from()));
            }
        }
    }
    for (log, limit, _) in moves.iter_mut().filter(|(.., may_hide_timestamps)| *may_hide_timestamps) {
        limit.keep_young_records(log, failures).await;
    }
    let starts = moves.into_iter().map(|(log, limit, _)| (log, limit.start)).collect();
    expire_before(upkeep, incarnation, starts, DeletedBy::Retention).await
}

/// Moves the starts of logs over expired records. Returns the logs that have moved, and still start in a segment.
pub(super) async fn expire_before(
    upkeep: &Upkeep,
    incarnation: &Incarnation,
    starts: Vec<(ClusterLog, Offset)>,
    by: DeletedBy,
) -> Result<Vec<LogId>, Lost> {
    let mut snapshots = Vec::new();
    let mut deleted = Vec::new();
    for (log, start) in starts {
        let snapshot = Snapshot::of(&upkeep.state.read(), log.id());
        // A group may have been reset since the limit was computed.
        let is_kept = log.opened.settings.lock().kept_from.is_some_and(|kept| kept < start);
        let Some(mut snapshot) = snapshot.filter(|_| !is_kept) else { continue };
        let before = snapshot.row.start;
        if snapshot.start_at(start) {
            deletion_notes(&log).begin(snapshot.row.start, by);
            deleted.push((log, before..snapshot.row.start));
            snapshots.push(snapshot);
        }
    }
    let in_segments = snapshots.iter().filter(|snapshot| snapshot.row.start < snapshot.row.cut);
    let unfinished = in_segments.map(|snapshot| snapshot.row.id).collect();
    let is_saved =
        !snapshots.is_empty() && save(&upkeep.state, &upkeep.cache, incarnation, snapshots, None).await?;
    for (log, offsets) in deleted.into_iter().filter(|_| is_saved) {
        let cause =
            if by == DeletedBy::Retention { log.opened.settings.lock().retention_names() } else { by.name() };
        log_deletion(&log.name(), offsets, cause);
    }
    Ok(if is_saved { unfinished } else { Vec::new() })
}

/// See [`Storage::delete_records`](ottla_storage::Storage::delete_records).
pub(crate) async fn delete_records(
    state: &State,
    cache: &Cache,
    log: LogId,
    offset: Offset,
) -> Result<Offset, AppendError> {
    let (incarnation, snapshot) = {
        let state = state.read();
        (
            state.epoch(log).and(state.shards.incarnation().cloned()).ok_or(AppendError::Moved)?,
            Snapshot::of(&state, log),
        )
    };
    let Some(mut snapshot) = snapshot else { return Ok(Offset::ZERO) };
    let has_moved = snapshot.start_at(offset);
    let start = snapshot.row.start;
    if !has_moved {
        return Ok(start);
    }
    if let Some(opened) = state.read().open.get(log) {
        DeletionNotes::in_traffic(&opened.traffic).begin(start, DeletedBy::Request);
    }
    match save(state, cache, &incarnation, vec![snapshot], None).await {
        Ok(true) => Ok(start),
        Ok(false) => Err(AppendError::Moved),
        Err(_) => {
            // The row may differ from the memory now, so the incarnation must end.
            incarnation.meta.close();
            Err(AppendError::Moved)
        }
    }
}
