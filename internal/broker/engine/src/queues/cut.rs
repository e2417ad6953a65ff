//! Removes the records that a member has not acquired from the batches of its fetch.
//!
//! A cut batch looks like a compacted one: its offsets, timestamps and codec stay. Cutting only saves bytes, because clients ignore
//! records that they have not acquired. So after any failure, the caller sends the stored batches.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use ottla_budget::{DECODER_BYTES, INLINE_BYTES, RecordWorkers, Worker};
use ottla_coordinator::share::Acquired;
use ottla_records::{BatchHeader, Compression, ConvertError, RecordBatch};
use ottla_storage::{Read, ReadPiece};
use tokio::time::timeout;

/// Stored batches go out without a copy. So a cut must save this many bytes, and shrink the batches by this factor.
const SAVED_BYTES_MIN: usize = 4096;
const FACTOR_MIN: usize = 8;
/// The longest wait for a cut. The locks of the records already run.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The parts of a read that a member needs.
#[derive(Debug)]
pub struct Cut {
    /// The batches with acquired records, each with its position in the read.
    batches: Vec<(usize, BatchHeader)>,
    acquired: Vec<Acquired>,
}

impl Cut {
    /// `None` if a cut would save too little. `headers` are those of the whole read.
    pub(super) fn plan(headers: &[BatchHeader], acquired: &[Acquired]) -> Option<Self> {
        let mut batches = Vec::new();
        let mut position = 0;
        let mut needed_bytes = 0;
        for header in headers {
            let offsets = header.base_offset.0..header.next_offset().0;
            let count = count_in(acquired, &offsets);
            if count > 0 {
                needed_bytes += (header.length as i64 * count / (offsets.end - offsets.start)) as usize;
                batches.push((position, *header));
            }
            position += header.length;
        }
        let stored_bytes = batches.last().map(|(position, header)| position + header.length)?;
        (stored_bytes / FACTOR_MIN >= needed_bytes && stored_bytes - needed_bytes >= SAVED_BYTES_MIN)
            .then(|| Self { batches, acquired: acquired.to_vec() })
    }

    /// The cut batches. The caller must count their memory.
    pub async fn apply(self, mut read: Read, workers: &RecordWorkers) -> Option<Bytes> {
        let bytes: usize = self.batches.iter().map(|(_, header)| header.length).sum();
        let is_plain = self.batches.iter().all(|(_, header)| header.compression() == Ok(Compression::None));
        if is_plain && bytes <= INLINE_BYTES {
            return self.copy(&read, &mut Worker::inline()).ok()?;
        }
        let job = move |worker: &mut Worker| self.copy(&read, worker).inspect_err(|_| read.release_arena());
        let usual_bytes = (2 * bytes + DECODER_BYTES).min(workers.limits().small);
        timeout(WAIT_MAX, workers.run(usual_bytes, job)).await.ok()?.ok()?
    }

    /// `None` if the file cannot be read.
    fn copy(&self, read: &Read, worker: &mut Worker) -> Result<Option<Bytes>, ConvertError> {
        let mut parts = Vec::new();
        for (position, header) in &self.batches {
            // The filter allocates as much as the stored batch has, and a flag for each record.
            let records = header.record_count.max(0) as usize;
            let work_bytes = 2 * header.length + records;
            worker.take(work_bytes)?;
            let mut stored = vec![0; header.length];
            let mut kept = Vec::with_capacity(records);
            if ReadPiece::copy(&read.pieces, *position, &mut stored).is_err() {
                return Ok(None);
            }
            let batch = RecordBatch::parse(stored.into())?;
            batch.check_crc()?;
            worker.for_each_key(&batch, &mut |record| {
                kept.push(count_in(&self.acquired, &(record.offset.0..record.offset.0 + 1)) > 0);
            })?;
            let end = kept.iter().rposition(|it| *it).map_or(kept.len(), |last| last + 1);
            let part = worker.retain(&batch, &kept[..end], None)?;
            worker.give_back(work_bytes);
            worker.take(2 * part.len())?;
            parts.extend_from_slice(&part);
        }
        Ok(Some(parts.into_boxed_slice().into()))
    }
}

/// How many of these offsets are acquired.
fn count_in(acquired: &[Acquired], offsets: &Range<i64>) -> i64 {
    let first = acquired.partition_point(|it| it.offsets.end <= offsets.start);
    let within = acquired[first..].iter().map(|it| &it.offsets).take_while(|it| it.start < offsets.end);
    within.map(|it| it.end.min(offsets.end) - it.start.max(offsets.start)).sum()
}
