//! Keeps a decompressed batch of each partition for a few seconds, because the next page of a search begins in the same batch.
//!
//! A search still reads the stored batch, and gets the copy only if the headers are equal. So it never sees a record that
//! retention or compaction has removed.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use ottla_budget::{Budget, Worker};
use ottla_records::{BatchHeader, Compression, RecordBatch, TopicId};
use tokio::time::sleep;

use crate::reply::holding;

/// How long a partition keeps batches, from its first one on.
const KEEP_TIME: Duration = Duration::from_secs(10);
/// A batch with fewer stored bytes is quick to open.
const STORED_BYTES_MIN: usize = 4 << 10;
/// The assumed size of a copy, as a multiple of the stored size.
const USUAL_EXPANSION: usize = 4;

/// A topic and a partition.
type Place = (TopicId, usize);
/// The header of a stored batch, and its copy. There is no copy if it was too large, so that nobody tries again.
type Kept = (BatchHeader, Option<RecordBatch>);

/// The batches that all searches share.
#[derive(Clone, Default)]
pub(crate) struct KeptBatches(Arc<Mutex<HashMap<Place, Kept>>>);

impl KeptBatches {
    /// The copy of a stored batch. If there is none, it makes one of at most `bytes_max`, which counts against `memory`.
    pub(crate) fn plain_copy(
        &self,
        place: Place,
        stored: &RecordBatch,
        worker: &mut Worker,
        memory: &Budget,
        bytes_max: usize,
    ) -> Option<RecordBatch> {
        let header = *stored.header();
        if header.length < STORED_BYTES_MIN || header.compression() == Ok(Compression::None) {
            return None;
        }
        if let Some((_, copy)) = self.lock().get(&place).filter(|it| it.0 == header) {
            return copy.clone();
        }
        if header.length.saturating_mul(USUAL_EXPANSION) > bytes_max {
            return None;
        }
        let copy = worker.recompress(stored, Compression::None.into()).ok().and_then(|bytes| {
            worker.give_back(bytes.len());
            let held = (bytes.len() <= bytes_max).then(|| memory.try_reserve(bytes.len()))??;
            RecordBatch::parse(holding(bytes, held)).ok()
        });
        if self.lock().insert(place, (header, copy.clone())).is_none() {
            let batches = self.clone();
            tokio::spawn(async move {
                sleep(KEEP_TIME).await;
                batches.lock().remove(&place);
            });
        }
        copy
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Place, Kept>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use ottla_budget::{RecordWorkers, WorkerLimits};
    use ottla_records::{BatchBuilder, NewRecord, TimestampMs};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_batch_is_decompressed_once_and_its_memory_returns() {
        let worker = || RecordWorkers::new(WorkerLimits::default()).dedicated(12 << 20);
        let batch = |factor: u64| {
            let mut builder = BatchBuilder::new();
            for number in 0..2000_u64 {
                let value = number.wrapping_mul(factor).to_string();
                let value = Some(value.as_bytes());
                builder.push(&NewRecord { timestamp: TimestampMs(1), value, ..Default::default() }).unwrap();
            }
            let plain = RecordBatch::parse(builder.build().unwrap()).unwrap();
            let stored = worker().recompress(&plain, Compression::Zstd.into()).unwrap();
            (RecordBatch::parse(stored).unwrap(), plain)
        };
        let batches = KeptBatches::default();
        let memory = Budget::new(1 << 20);
        let copy = |stored: &RecordBatch, bytes_max| {
            batches.plain_copy((TopicId([1; 16]), 0), stored, &mut worker(), &memory, bytes_max)
        };
        let (stored, plain) = batch(0x9e37_79b9_7f4a_7c15);
        assert_eq!(copy(&stored, 0), None);
        assert_eq!(copy(&stored, 1 << 20).unwrap().payload(), plain.payload());
        // Without memory for a new copy, only the kept one can be the answer.
        assert_eq!(copy(&stored, 0).unwrap().payload(), plain.payload());
        assert_eq!(copy(&batch(0xc2b2_ae3d_27d4_eb4f).0, 0), None);
        assert!(memory.used() >= plain.bytes().len());

        sleep(2 * KEEP_TIME).await;
        assert_eq!((copy(&stored, 0), memory.used()), (None, 0));
    }
}
