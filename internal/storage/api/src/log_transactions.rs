//! The transactions of one log: which are open, and which were aborted. This follows from the batches alone.

use std::{
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    ops::{ControlFlow, Range},
};

use ottla_records::{BatchHeader, Offset, Outcome, ProducerId, ProducerInstance};

/// A transaction that has records in a log, but no marker yet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct OpenTransaction {
    /// The producer of its first batch.
    pub producer: ProducerInstance,
    /// The offset of its first record.
    pub first: Offset,
}

/// An aborted transaction in a log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Aborted {
    pub producer_id: ProducerId,
    /// The offset of its first record.
    pub first: Offset,
    /// The offset of its marker.
    pub last: Offset,
    /// The last stable offset after the marker. No transaction that ends later begins before it.
    pub last_stable: Offset,
}

/// The open transactions of a log.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct OpenTransactions {
    by_producer: BTreeMap<ProducerId, OpenTransaction>,
    firsts: BTreeSet<Offset>,
}

impl OpenTransactions {
    /// Follows the next batch of the log. `outcome` is set for a marker. Returns the transaction that it aborts.
    pub fn apply(&mut self, header: &BatchHeader, outcome: Option<Outcome>) -> Option<Aborted> {
        if header.is_transactional() && !header.is_control() {
            self.add(OpenTransaction { producer: ProducerInstance::of(header), first: header.base_offset });
        }
        let is_aborted = outcome? == Outcome::Abort;
        let OpenTransaction { first, .. } = self.by_producer.remove(&header.producer_id)?;
        self.firsts.remove(&first);
        let last_stable = self.first().unwrap_or(header.next_offset());
        is_aborted.then_some(Aborted {
            producer_id: header.producer_id,
            first,
            last: header.base_offset,
            last_stable,
        })
    }

    /// The first offset of the oldest one.
    pub fn first(&self) -> Option<Offset> {
        self.firsts.first().copied()
    }

    /// The last stable offset of their log, which has these offsets.
    pub fn last_stable(&self, log: Range<Offset>) -> Offset {
        self.first().unwrap_or(log.end).max(log.start)
    }

    /// All of them, sorted by producer id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = OpenTransaction> {
        self.by_producer.values().copied()
    }

    fn add(&mut self, open: OpenTransaction) {
        self.by_producer.entry(open.producer.id).or_insert_with(|| {
            self.firsts.insert(open.first);
            open
        });
    }
}

impl FromIterator<OpenTransaction> for OpenTransactions {
    fn from_iter<I: IntoIterator<Item = OpenTransaction>>(all: I) -> Self {
        let mut open = Self::default();
        all.into_iter().for_each(|it| open.add(it));
        open
    }
}

/// Collects the aborted transactions in a range of offsets. If there are too many, the range gets shorter.
#[derive(Clone, Debug)]
pub struct AbortedSearch {
    range: Range<Offset>,
    max: usize,
    /// The range does not end before this offset.
    least_end: Offset,
    found: BinaryHeap<(Offset, ProducerId)>,
}

impl AbortedSearch {
    /// Looks for at most `max` transactions. There are more only if all of them include the start of the range.
    pub fn new(range: Range<Offset>, max: usize) -> Self {
        Self { least_end: range.start.plus(1), range, max, found: BinaryHeap::new() }
    }

    /// Keeps the range from ending before this offset. In a compacted log, it could otherwise be left without a batch.
    pub fn reach(&mut self, offset: Offset) {
        self.least_end = self.least_end.max(offset);
    }

    /// The offsets that the result covers. The end moves only to the start of a batch.
    pub fn range(&self) -> Range<Offset> {
        self.range.clone()
    }

    /// The most transactions that it looks for.
    pub fn limit(&self) -> usize {
        self.max
    }

    /// Takes the result of the same search on another broker.
    pub fn complete(&mut self, end: Offset, found: Vec<(Offset, ProducerId)>) {
        self.range.end = end;
        self.found = found.into();
    }

    /// Considers these transactions, which are sorted by their markers. Breaks if no later one can matter.
    pub fn consider(&mut self, aborted: impl IntoIterator<Item = Aborted>) -> ControlFlow<()> {
        for it in aborted {
            if it.last >= self.range.start && it.first < self.range.end {
                self.found.push((it.first, it.producer_id));
            }
            if let Some(&(first, _)) = self.found.peek()
                && self.found.len() > self.max
                && first >= self.least_end
            {
                self.found.pop();
                self.range.end = first;
            }
            if it.last_stable >= self.range.end {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    /// The first offset and the producer of each transaction, sorted by offset.
    pub fn into_found(self) -> Vec<(Offset, ProducerId)> {
        self.found.into_sorted_vec()
    }
}
