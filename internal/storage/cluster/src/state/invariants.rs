//! The invariants of the state. A broken one is a bug of ours, and stops the broker. Rows, objects and peers never cause that.
//!
//! Release builds check, here or in the step that could break it:
//! - `start` and `cut` do not exceed `end`, and `end` does not exceed `next`. None decreases while the log is loaded.
//! - A committed run begins at `end`, unless its log was deleted.
//! - The first waiting answer of a log is due after `end`, and the last one at or before `next`.
//! - No count of runs or bytes falls below zero, and no log uses an object that is given up.
//! - A shard is served exactly while it has a tenure that has not ended. It is released without logs and pending batches.
//! - No memory of pending batches is left when an incarnation has ended.
//!
//! The simulation also [recounts](Owners::recount) everything after each transition.

use std::collections::BTreeMap;

use ottla_records::{LogId, Offset};
use ottla_storage::Shard;

use super::{Content, Logs, Owners};
use crate::objects::ObjectId;

pub(super) fn offsets_of(content: &Content) -> [Offset; 4] {
    [content.start, content.cut, content.end, content.next]
}

pub(super) fn check_offsets(log: LogId, before: [Offset; 4], content: &Content) {
    let now @ [start, cut, end, next] = offsets_of(content);
    assert!(start.max(cut) <= end && end <= next, "the offsets of log {log} are out of order: {now:?}");
    assert!(before.iter().zip(&now).all(|(old, new)| old <= new), "an offset of log {log} has gone back");
}

/// Does not trust the counts, because a wrong one would delete records. `unused` is sorted.
pub(super) fn check_unused(logs: &Logs, unused: &[ObjectId]) {
    if !unused.is_empty() {
        let used = uses(logs).find(|(id, _)| unused.binary_search(id).is_ok());
        assert!(used.is_none(), "a log still needs an object that counts as unused: {used:?}");
    }
}

/// Each use of an object, with its bytes.
fn uses(logs: &Logs) -> impl Iterator<Item = (ObjectId, u32)> {
    let runs = logs.all().values().flat_map(|content| &content.runs).map(|it| (it.object, it.run.len));
    runs.chain(logs.withheld().values().flat_map(|it| &it.objects).map(|id| (*id, 0)))
}

impl Owners {
    pub(super) fn recount(&self) {
        let mut counts = BTreeMap::<ObjectId, (u32, u32)>::new();
        for (id, len) in uses(&self.logs) {
            let (users, bytes) = counts.entry(id).or_default();
            *users += 1;
            *bytes += len;
        }
        for (id, object) in self.logs.objects().iter() {
            let counted = counts.remove(id).unwrap_or_default();
            assert_eq!((object.users, object.live_bytes), counted, "the counts of object {id} are wrong");
        }
        assert!(counts.is_empty(), "a log uses an unknown object");
        let runs: usize = self.logs.all().values().map(|content| content.runs.len()).sum();
        assert_eq!(self.logs.objects().runs(), runs, "the number of runs is wrong");
        for (&log, content) in self.logs.all() {
            check_offsets(log, offsets_of(content), content);
            assert!(self.shards.tenure(Shard::of_log(log)).is_some(), "the shard of log {log} is not loaded");
            assert!(!self.logs.withheld().contains_key(&log), "log {log} is both loaded and withheld");
            let bounds = content.runs.iter().flat_map(|it| [it.run.base, it.run.next]);
            assert!(bounds.chain([content.end]).is_sorted(), "the runs of log {log} are out of order");
            let bytes: u64 = content.runs.iter().map(|it| u64::from(it.run.len)).sum();
            assert_eq!(content.run_bytes, bytes, "the length of the runs of log {log} is wrong");
            assert!(content.epochs.is_sorted_by(|a, b| a.0 < b.0), "the epochs of log {log} do not increase");
            self.pending.check(log, content);
        }
        self.pending.recount();
    }
}
