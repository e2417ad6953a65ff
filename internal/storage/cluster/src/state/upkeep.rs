//! The transitions of upkeep. A change of logs begins here, goes into the database, and is then applied here.

use std::time::Duration;

use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::{Shard, TimeJudge};

use super::{Owners, State};
use crate::{
    format::{Directory, LogState},
    meta::{LogRow, ObjectRow, ShardSet},
    objects::ObjectId,
    runs::Placed,
};

/// The row of a log at one moment.
pub(crate) struct Snapshot {
    pub(crate) row: LogRow,
    epoch: LeaderEpoch,
    /// Its producers include the batches before this offset, which may still be pending.
    next: Offset,
    /// Whether the change leaves the row as it is, and only requires that the log has not moved.
    is_unchanged: bool,
}

impl Snapshot {
    /// `None` if this broker does not serve the log, or the log is empty.
    pub(crate) fn of(state: &Owners, log: LogId) -> Option<Self> {
        let epoch = state.epoch(log)?;
        let content = state.logs.get(log)?;
        let saved = LogState {
            epochs: content.epochs.clone(),
            open: content.open.iter().collect(),
            aborted: content.aborted.clone(),
            producers: state.logs.producers().entries(log, None, usize::MAX),
        };
        let start = content.start;
        let cut = content.cut;
        let state_end = content.end;
        let row = LogRow { id: log, start, cut, segment_bytes: 0, state_end, state: saved.encode() };
        Some(Self { row, epoch, next: content.next, is_unchanged: false })
    }

    /// The same for a merge of runs before `end` that makes no segment. The row changes only if it lacks something from them.
    pub(crate) fn for_merge(state: &Owners, log: LogId, end: Offset) -> Option<Self> {
        let epoch = state.epoch(log)?;
        let content = state.logs.get(log)?;
        if content.has_unsaved_state_before(end) {
            return Self::of(state, log);
        }
        let start = content.start;
        let cut = content.cut;
        let state_end = content.end;
        let row = LogRow { id: log, start, cut, segment_bytes: 0, state_end, state: Default::default() };
        Some(Self { row, epoch, next: Offset::ZERO, is_unchanged: true })
    }

    /// The rows that a change of these logs stores.
    pub(crate) fn changed_rows(logs: &[Self]) -> impl Iterator<Item = &LogRow> {
        logs.iter().filter(|log| !log.is_unchanged).map(|log| &log.row)
    }

    /// Moves the start forward, at most to the end. Returns whether it has moved.
    pub(crate) fn start_at(&mut self, offset: Offset) -> bool {
        let before = self.row.start;
        self.row.start = offset.clamp(before, self.row.state_end);
        self.row.start > before
    }

    /// Whether the broker has served the log ever since.
    fn is_current(&self, state: &Owners) -> bool {
        state.epoch(self.row.id) == Some(self.epoch)
    }

    /// Whether it cannot be stored yet, because its producers include a batch that is not committed.
    pub(crate) fn is_ahead(&self, state: &Owners) -> bool {
        self.is_current(state) && state.logs.get(self.row.id).is_some_and(|content| content.end < self.next)
    }
}

impl State {
    /// Returns the number of the change. `None` if one of the logs has moved.
    pub(crate) fn begin_change(&self, logs: &[Snapshot]) -> Option<u64> {
        self.change("begin_change", |state| {
            let are_current = logs.iter().all(|log| log.is_current(state));
            are_current.then(|| state.logs.begin_change(Snapshot::changed_rows(logs)))
        })
    }

    /// Applies a stored change. `existing` is sorted, and has the length of the segments of each log that still exists.
    pub(crate) fn apply_change(
        &self,
        number: u64,
        logs: &[Snapshot],
        merged: Option<(&ObjectRow, &Directory)>,
        existing: &[(LogId, u64)],
    ) {
        self.change("apply_change", |state| {
            // A handover has not dropped the logs yet, but the end of the incarnation has.
            if logs.iter().any(|log| state.shards.held_epoch(Shard::of_log(log.row.id)) != Some(log.epoch)) {
                return;
            }
            merged.inspect(|(row, directory)| state.logs.replace_runs(row, directory));
            for row in Snapshot::changed_rows(logs) {
                match existing.binary_search_by_key(&row.id, |(log, _)| *log) {
                    Ok(found) => state.logs.trim(row, existing[found].1, number),
                    Err(_) => state.delete_log(row.id, None),
                }
            }
        });
    }

    /// Forgets up to `most` objects that no log uses. Also returns the shards for which that holds.
    pub(crate) fn take_unused(&self, most: usize) -> (Vec<ObjectId>, ShardSet) {
        self.change("take_unused", |state| (state.logs.take_unused(most), *state.shards.served()))
    }

    /// Forgets idle producers, closes these stuck logs to producers, and adapts the allowance to the rows that wait for merging.
    pub(crate) fn tidy(&self, time: &TimeJudge, stuck: &[LogId]) {
        self.change("tidy", |state| {
            state.logs.expire_producers(time);
            stuck.iter().for_each(|log| state.logs.block(*log));
            state.pending.note_backlog(state.logs.objects().inline_backlog());
        });
    }

    /// Notes how many bytes of an object belong to the shards of other brokers.
    pub(crate) fn measure_object(&self, row: &ObjectRow, directory: &Directory) {
        self.change("measure_object", |state| {
            let foreign = row.shards.without(state.shards.served());
            let runs = directory.runs.iter().filter(|(log, _)| foreign.has_log(*log));
            state.logs.set_foreign_bytes(row.id, runs.map(|(_, run)| run.len).sum());
        });
    }

    /// Asks for segments up to this offset, if the log is still in this epoch.
    pub(crate) fn want_cut(&self, log: LogId, epoch: LeaderEpoch, end: Offset) {
        self.change("want_cut", |state| {
            (state.epoch(log) == Some(epoch)).then(|| state.logs.want_cut(log, end))
        });
    }

    pub(crate) fn note_damage(&self, placed: &Placed) {
        self.change("note_damage", |state| state.logs.note_damage(placed));
    }

    /// Lets merges try the damaged runs of one log again, or of all.
    pub(crate) fn forget_damage(&self, log: Option<LogId>) {
        self.change("forget_damage", |state| state.logs.forget_damage(log));
    }

    pub(crate) fn set_producer_expiration(&self, age: Duration) {
        self.change("set_producer_expiration", |state| state.logs.set_producer_expiration(age));
    }

    pub(crate) fn set_deletion_delay(&self, delay: Duration) {
        self.change("set_deletion_delay", |state| state.logs.set_deletion_delay(delay));
    }
}
