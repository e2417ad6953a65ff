//! Where the runs of a log are stored.

use std::cmp::Reverse;

use crate::{format::Run, meta::ObjectRow, objects::ObjectId};

/// The memory for a run in the index, with space for its list to grow.
pub(crate) const RUN_BYTES: usize = size_of::<Placed>() * 3 / 2;

/// A run with its object.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Placed {
    pub(crate) object: ObjectId,
    pub(crate) is_inline: bool,
    /// The level of the object.
    pub(crate) level: u8,
    pub(crate) run: Run,
}

impl Placed {
    pub(crate) fn in_row(row: &ObjectRow, run: Run) -> Self {
        Self { object: row.id, is_inline: row.body.is_some(), level: row.level, run }
    }
}

/// A run, with the facts about its object that a download needs.
#[derive(Clone, Copy)]
pub(crate) struct Spot {
    pub(crate) placed: Placed,
    pub(crate) object_size: u32,
    /// Whether the following bytes belong to the same log.
    pub(crate) is_in_segment: bool,
}

/// Sorts the runs that the directories list for one log, and removes those that a merged run contains. Their objects remain
/// while they have other runs of the shard.
pub(crate) fn remove_replaced(runs: &mut Vec<Placed>) {
    runs.sort_by_key(|placed| (placed.run.base, Reverse(placed.run.next), Reverse(placed.level)));
    runs.dedup_by(|later, kept| later.run.next <= kept.run.next);
}
