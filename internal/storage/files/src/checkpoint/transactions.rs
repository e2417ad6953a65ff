//! The transactions of a log.
//!
//! An aborted transaction stays in memory until its marker is in a segment. It then moves into that segment's
//! `.txnindex`. A checkpoint saves all of this at one moment, and replay continues from there.

use ottla_records::{BatchHeader, Offset, Outcome};
use ottla_storage::{Aborted, AbortedSearch, OpenTransactions};

use crate::segment::TxnIndex;

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LogTransactions {
    /// The offset after the last transactional batch that this accounts for.
    pub end: Offset,
    pub open: OpenTransactions,
    /// The indexes of segments, oldest first.
    pub indexes: Vec<TxnIndex>,
    /// The aborted transactions that are in no index yet, sorted by marker.
    pub unindexed: Vec<Aborted>,
}

impl Default for LogTransactions {
    fn default() -> Self {
        Self {
            end: Offset::ZERO,
            open: OpenTransactions::default(),
            indexes: Vec::new(),
            unindexed: Vec::new(),
        }
    }
}

impl LogTransactions {
    /// Follows a durable batch. `outcome` is set for a marker. Returns `false` if the batch belongs to no transaction, or
    /// is already accounted for.
    pub fn apply(&mut self, header: &BatchHeader, outcome: Option<Outcome>) -> bool {
        let is_new = header.is_transactional() && header.base_offset >= self.end;
        if is_new {
            self.end = header.next_offset();
            self.unindexed.extend(self.open.apply(header, outcome));
        }
        is_new
    }

    /// The index of the segment at `base`.
    pub fn index(&self, base: Offset) -> Option<&TxnIndex> {
        let at = self.indexes.binary_search_by_key(&base, |index| index.base).ok()?;
        self.indexes.get(at)
    }

    /// Searches the transactions in memory. Returns the indexes that the search needs too.
    pub fn search(&self, search: &mut AbortedSearch) -> Vec<TxnIndex> {
        let first = self.unindexed.partition_point(|it| it.last < search.range().start);
        let _ = search.consider(self.unindexed[first..].iter().copied());
        let first = self.indexes.partition_point(|index| index.last < search.range().start);
        self.indexes[first..].iter().filter(|index| index.matters_to(search)).copied().collect()
    }
}
