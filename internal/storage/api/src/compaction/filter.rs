//! Reads and removes the records of batches. Few batches need much memory for that, so it is borrowed only when one does.

use std::fmt;

use bytes::Bytes;
use ottla_records::{
    ConvertError, RecordBatch, TimestampMs,
    convert::{BatchFilter, RecordKey},
};

/// A [`BatchFilter`] whose memory counts against the budget.
pub struct RecordFilter {
    batches: BatchFilter,
    borrow: Box<dyn Fn(usize) -> Box<dyn Send> + Send>,
    usual_bytes: usize,
    bytes_max: usize,
    /// The memory beyond `usual_bytes`. It is kept, because the other batches of the log are probably alike.
    loan: Option<Box<dyn Send>>,
}

impl RecordFilter {
    /// The caller has borrowed `usual_bytes` already. `borrow` takes more bytes, until its result is dropped.
    pub fn new<L: Send + 'static>(
        usual_bytes: usize,
        bytes_max: usize,
        borrow: impl Fn(usize) -> L + Send + 'static,
    ) -> Self {
        let borrow = Box::new(move |bytes| Box::new(borrow(bytes)) as Box<dyn Send>);
        Self { batches: BatchFilter::new(usual_bytes), borrow, usual_bytes, bytes_max, loan: None }
    }

    /// Calls `each` once with the key of every record.
    pub(super) fn for_each(
        &mut self,
        batch: &RecordBatch,
        each: &mut dyn FnMut(&RecordKey<'_>),
    ) -> Result<(), ConvertError> {
        let mut last = None;
        self.with_memory(|batches| {
            batches.for_each_key(batch, &mut |record| {
                // A second attempt begins with the first record again.
                if Some(record.offset) > last {
                    last = Some(record.offset);
                    each(record);
                }
            })
        })
    }

    /// See [`BatchFilter::retain`].
    pub(super) fn retain(
        &mut self,
        batch: &RecordBatch,
        kept: &[bool],
        horizon: Option<TimestampMs>,
    ) -> Result<Bytes, ConvertError> {
        self.with_memory(|batches| batches.retain(batch, kept, horizon))
    }

    /// Repeats `work` with the most memory if the usual amount is too small.
    fn with_memory<T>(
        &mut self,
        mut work: impl FnMut(&mut BatchFilter) -> Result<T, ConvertError>,
    ) -> Result<T, ConvertError> {
        match work(&mut self.batches) {
            Err(ConvertError::Memory) if self.loan.is_none() => {
                self.loan = Some((self.borrow)(self.bytes_max - self.usual_bytes));
                self.batches = BatchFilter::new(self.bytes_max);
                work(&mut self.batches)
            }
            done => done,
        }
    }
}

impl fmt::Debug for RecordFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordFilter").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, Compression, NewRecord, recompress};

    use super::*;
    use crate::Budget;

    #[test]
    fn a_large_key_borrows_memory_and_no_record_is_seen_twice() {
        let budget = Budget::new(16 << 20);
        for (len, left) in [(1, 16 << 20), (2 << 20, 9 << 20)] {
            let mut builder = BatchBuilder::new();
            for key in [vec![1], vec![2; len], vec![3]] {
                builder.push(&NewRecord { key: Some(&key), ..NewRecord::default() }).unwrap();
            }
            let plain = RecordBatch::parse(builder.build().unwrap()).unwrap();
            let batch = RecordBatch::parse(recompress(&plain, Compression::Lz4, 16 << 20).unwrap()).unwrap();
            let new = || {
                let budget = budget.clone();
                RecordFilter::new(1 << 20, 8 << 20, move |bytes| budget.try_reserve(bytes))
            };
            let (mut filter, mut seen) = (new(), Vec::new());
            filter.for_each(&batch, &mut |record| seen.push(record.offset.0)).unwrap();
            assert_eq!((seen, budget.free()), (vec![0, 1, 2], left));
            drop(filter);
            assert_eq!(budget.free(), 16 << 20);
            let kept = RecordBatch::parse(new().retain(&batch, &[false, true, true], None).unwrap()).unwrap();
            assert_eq!(kept.header().record_count, 2);
        }
    }
}
