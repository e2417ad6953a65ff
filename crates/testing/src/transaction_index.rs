//! The open and the aborted transactions of one partition.

use std::{collections::HashMap, ops::Range};

use ottla_records::ProducerId;

#[derive(Debug, Default)]
pub(crate) struct TransactionIndex {
    /// The first offset of each open transaction.
    open: HashMap<ProducerId, i64>,
    /// The offsets from the first record up to the marker.
    aborted: Vec<(ProducerId, Range<i64>)>,
}

impl TransactionIndex {
    /// Notes a transactional batch.
    pub(crate) fn write(&mut self, producer: ProducerId, offset: i64) {
        self.open.entry(producer).or_insert(offset);
    }

    /// Notes a marker.
    pub(crate) fn end(&mut self, producer: ProducerId, offset: i64, commit: bool) {
        let first = self.open.remove(&producer).filter(|_| !commit);
        self.aborted.extend(first.map(|first| (producer, first..offset)));
    }

    /// Forgets the transactions that begin at `end` or later.
    pub(crate) fn truncate(&mut self, end: i64) {
        self.open.retain(|_, first| *first < end);
        self.aborted.retain(|(_, offsets)| offsets.start < end);
    }

    pub(crate) fn first_open(&self) -> Option<i64> {
        self.open.values().copied().min()
    }

    /// The producers and first offsets of the aborted transactions that end after this offset.
    pub(crate) fn aborted_from(&self, offset: i64) -> impl Iterator<Item = (ProducerId, i64)> {
        let later = self.aborted.iter().filter(move |(_, offsets)| offsets.end > offset);
        later.map(|(producer, offsets)| (*producer, offsets.start))
    }
}
