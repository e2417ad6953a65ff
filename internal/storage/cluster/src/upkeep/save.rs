//! Stores a change of logs, and then applies it in memory.
//!
//! Each change stores the state of its logs, because it may drop the objects whose notes that state follows from.

use ottla_lean::LeanSort;
use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::Shard;

use crate::{
    content::Placed,
    format::{Directory, LogState},
    incarnation::Incarnation,
    meta::{Change, LogRow, Lost, ObjectRow, SegmentRow},
    shared::{Shared, StorageState},
};

/// How many objects one statement drops.
const DROPS_AT_ONCE: usize = 2000;

/// The row of a log at one moment.
pub(super) struct Snapshot {
    pub(super) row: LogRow,
    epoch: LeaderEpoch,
    /// Its producers include the batches before this offset, which may still be pending.
    next: Offset,
}

impl Snapshot {
    /// `None` if this broker does not serve the log, or the log is empty.
    pub(super) fn of(state: &StorageState, log: LogId) -> Option<Self> {
        let (epoch, content) = (state.epoch(log)?, state.logs.get(&log)?);
        let saved = LogState {
            epochs: content.epochs.clone(),
            open: content.open.iter().collect(),
            aborted: content.aborted.clone(),
            producers: state.producers.entries(log, None, usize::MAX),
        };
        let (start, cut, state_end) = (content.start, content.cut, content.end);
        let row = LogRow { id: log, start, cut, segment_bytes: 0, state_end, state: saved.encode() };
        Some(Self { row, epoch, next: content.next })
    }

    /// Whether the broker has served the log ever since.
    fn is_current(&self, state: &StorageState) -> bool {
        state.epoch(self.row.id) == Some(self.epoch)
    }
}

/// The objects that a change adds.
pub(super) enum Addition {
    Merged(ObjectRow, Directory),
    Segment(SegmentRow),
    /// Segments that replace others of one log, with fewer records.
    Cleaned(LogId, Vec<SegmentRow>),
}

/// Stores logs, and an object with some of their runs. Returns `false`, and changes nothing, if one of them has moved.
pub(super) async fn save(
    shared: &Shared,
    incarnation: &Incarnation,
    logs: Vec<Snapshot>,
    addition: Option<Addition>,
) -> Result<bool, Lost> {
    let is_committed = |state: &StorageState, log: &Snapshot| {
        state.logs.get(&log.row.id).is_none_or(|content| content.end >= log.next)
    };
    shared.wait_for(|state| logs.iter().all(|log| !log.is_current(state) || is_committed(state, log))).await;
    let _staying = incarnation.moving.read().await;
    let number = {
        let mut state = shared.state.lock();
        if !logs.iter().all(|log| log.is_current(&state)) {
            return Ok(false);
        }
        for Snapshot { row, .. } in &logs {
            state.logs.entry(row.id).and_modify(|it| it.next_start = it.next_start.max(row.start));
        }
        state.changes += 1;
        state.changes
    };
    let mut _swap = None;
    let mut change = Change { logs: logs.iter().map(|log| log.row.clone()).collect(), ..Change::default() };
    match &addition {
        Some(Addition::Merged(row, _)) => change.object = Some(row.clone()),
        Some(Addition::Segment(row)) => change.segments.push(*row),
        Some(Addition::Cleaned(log, rows)) => {
            _swap = Some(shared.cache.begin_swap(*log));
            change.segments.clone_from(rows);
        }
        None => {}
    }
    let mut existing = incarnation.meta.change(change).await?;
    existing.lean_sort();

    let mut state = shared.state.lock();
    // A handover has not dropped the logs yet, but the end of the incarnation has.
    let is_loaded = |state: &StorageState, log: &Snapshot| {
        state.shards[Shard::of_log(log.row.id).index()].as_ref().is_some_and(|hold| hold.epoch == log.epoch)
    };
    if !logs.iter().all(|log| is_loaded(&state, log)) {
        return Ok(true);
    }
    if let Some(Addition::Merged(row, directory)) = &addition {
        state.add_object(row);
        for (log, run) in &directory.runs {
            let merged =
                Placed { object: row.id, is_inline: row.body.is_some(), level: row.level, run: *run };
            let replaced = state.logs.get_mut(log).map(|content| content.replace(merged)).unwrap_or_default();
            if !replaced.is_empty() {
                state.count_run(&merged);
                state.uncount_runs(replaced);
            }
        }
    }
    for Snapshot { row, .. } in &logs {
        let Ok(found) = existing.binary_search_by_key(&row.id, |(log, _)| *log) else {
            state.delete_log(row.id);
            continue;
        };
        let Some(content) = state.logs.get_mut(&row.id) else { continue };
        if content.measured_by < number {
            (content.segment_bytes, content.measured_by) = (existing[found].1, number);
        }
        let dropped = content.trim(row.start, row.cut);
        state.uncount_runs(dropped);
    }
    state.outbox.send();
    drop(state);
    shared.progress.notify_waiters();
    Ok(true)
}

/// Tells the database which objects this broker's shards no longer need.
pub(super) async fn drop_unused(shared: &Shared, incarnation: &Incarnation) -> Result<(), Lost> {
    loop {
        let _staying = incarnation.moving.read().await;
        let (unused, shards) = {
            let mut state = shared.state.lock();
            let unused = state.objects.extract_if(.., |_, object| object.runs == 0).take(DROPS_AT_ONCE);
            (Vec::from_iter(unused.map(|(id, _)| id)), state.served)
        };
        if unused.is_empty() {
            return Ok(());
        }
        incarnation.meta.drop_objects(unused, shards).await?;
    }
}
