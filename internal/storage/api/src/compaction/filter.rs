//! Reads and removes the records of batches.
//!
//! A round has its own worker, so that it need not set up a codec for each small batch. A batch that needs more memory
//! becomes a job of the broker's workers.

use ottla_budget::{RecordWorkers, UnreadableBatch, Worker};
use ottla_records::{ConvertError, RecordBatch, TimestampMs, convert::RecordKey};

/// The memory of such a job. It suffices for the default settings of all codecs.
pub(crate) const JOB_BYTES: usize = 8 << 20;

/// Opens the batches of one round. Its methods block.
#[derive(Debug)]
pub struct RecordFilter {
    own: Worker,
    workers: RecordWorkers,
}

impl RecordFilter {
    /// The round has reserved `usual_bytes` already.
    pub fn new(workers: &RecordWorkers, usual_bytes: usize) -> Self {
        Self { own: workers.dedicated(usual_bytes), workers: workers.clone() }
    }

    /// Calls `each` once with the key of every record.
    pub(crate) fn for_each(
        &mut self,
        batch: &RecordBatch,
        each: &mut dyn FnMut(&RecordKey<'_>),
    ) -> Result<(), UnreadableBatch> {
        let mut last = None;
        self.open(batch, |worker| {
            worker.for_each_key(batch, &mut |record| {
                // A second attempt begins with the first record again.
                if Some(record.offset) > last {
                    last = Some(record.offset);
                    each(record);
                }
            })
        })
    }

    /// See [`Worker::retain`].
    pub(crate) fn retain(
        &mut self,
        batch: &RecordBatch,
        kept: &[bool],
        horizon: Option<TimestampMs>,
    ) -> Result<RecordBatch, UnreadableBatch> {
        self.open(batch, |worker| Ok(RecordBatch::parse(worker.retain(batch, kept, horizon)?)?))
    }

    fn open<T>(
        &mut self,
        batch: &RecordBatch,
        mut job: impl FnMut(&mut Worker) -> Result<T, ConvertError>,
    ) -> Result<T, UnreadableBatch> {
        let done = match job(&mut self.own) {
            Err(ConvertError::Memory) => self.workers.run_blocking(JOB_BYTES, job),
            done => done,
        };
        done.map_err(|error| self.workers.limits().unreadable(batch.header(), error))
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, Compression, NewRecord};

    use super::*;

    #[test]
    fn a_large_key_becomes_a_job_and_no_record_is_seen_twice() {
        let workers = RecordWorkers::default();
        for (len, used) in [(1, 0), (2 << 20, JOB_BYTES)] {
            let mut builder = BatchBuilder::new();
            for key in [vec![1], vec![2; len], vec![3]] {
                builder.push(&NewRecord { key: Some(&key), ..NewRecord::default() }).unwrap();
            }
            let plain = RecordBatch::parse(builder.build().unwrap()).unwrap();
            let batch = RecordBatch::parse(
                workers.dedicated(16 << 20).recompress(&plain, Compression::Lz4.into()).unwrap(),
            )
            .unwrap();
            let mut filter = RecordFilter::new(&workers, 1 << 20);
            let mut seen = Vec::new();
            filter.for_each(&batch, &mut |record| seen.push((record.offset.0, workers.used()))).unwrap();
            assert_eq!((seen, workers.used()), (vec![(0, 0), (1, used), (2, used)], 0));
            let kept = filter.retain(&batch, &[false, true, true], None).unwrap();
            assert_eq!(kept.header().record_count, 2);
        }
    }
}
