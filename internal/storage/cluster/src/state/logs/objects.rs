//! The objects with runs of this broker's logs, and how much of each they need.

use std::collections::BTreeMap;

use ottla_records::TimestampMs;

use crate::{
    meta::ObjectRow,
    objects::ObjectId,
    runs::{Placed, Spot},
};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    pub(crate) is_inline: bool,
    pub(crate) size: u32,
    pub(crate) written_at: TimestampMs,
    /// How many runs in memory lie in it, plus the withheld logs that keep it. At 0, this broker's shards no longer need it.
    pub(crate) users: u32,
    /// The length of those runs.
    pub(crate) live_bytes: u32,
    /// The most bytes that the shards of other brokers may need.
    pub(crate) foreign_bytes: u32,
}

#[derive(Default)]
pub(crate) struct StoredObjects {
    by_id: BTreeMap<ObjectId, Stored>,
    runs: usize,
}

impl StoredObjects {
    pub(crate) fn get(&self, id: ObjectId) -> Option<&Stored> {
        self.by_id.get(&id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ObjectId, &Stored)> {
        self.by_id.iter()
    }

    /// The number of runs in all logs.
    pub(crate) fn runs(&self) -> usize {
        self.runs
    }

    /// The bytes in rows that merging has yet to move into the bucket.
    pub(crate) fn inline_backlog(&self) -> u64 {
        self.by_id.values().filter(|it| it.is_inline && it.users > 0).map(|it| u64::from(it.size)).sum()
    }

    /// The spot of a run. If the object is unknown, a download takes nothing behind the run.
    pub(crate) fn spot(&self, placed: Placed) -> Spot {
        Spot { placed, object_size: self.get(placed.object).map_or(0, |it| it.size), is_in_segment: false }
    }

    /// Registers an object, so that it is given up when nothing uses it.
    pub(super) fn add(&mut self, row: &ObjectRow) {
        let size = row.size;
        let written_at = row.written_at;
        let is_inline = row.body.is_some();
        let stored = Stored { is_inline, size, written_at, users: 0, live_bytes: 0, foreign_bytes: 0 };
        self.by_id.entry(row.id).or_insert(stored);
    }

    pub(super) fn set_foreign_bytes(&mut self, id: ObjectId, bytes: u32) {
        self.by_id.entry(id).and_modify(|object| object.foreign_bytes = bytes.min(object.size));
    }

    pub(super) fn count_run(&mut self, placed: &Placed) {
        self.runs += 1;
        self.count_user(placed.object, 1, placed.run.len.into());
    }

    pub(super) fn uncount_run(&mut self, placed: &Placed) {
        self.runs = self.runs.strict_sub(1);
        self.count_user(placed.object, -1, -i64::from(placed.run.len));
    }

    pub(super) fn count_user(&mut self, id: ObjectId, users: i64, bytes: i64) {
        let object = self.by_id.get_mut(&id).expect("a log uses an unknown object");
        let add = |count: u32, more| u32::try_from(i64::from(count) + more).expect("a count is out of range");
        object.users = add(object.users, users);
        object.live_bytes = add(object.live_bytes, bytes);
    }

    /// Forgets up to `most` objects without users. The result is sorted.
    pub(super) fn take_unused(&mut self, most: usize) -> Vec<ObjectId> {
        self.by_id.extract_if(.., |_, object| object.users == 0).take(most).map(|(id, _)| id).collect()
    }
}
