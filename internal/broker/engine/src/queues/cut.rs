//! Removes the records that a member has not acquired from the batches of its fetch.
//!
//! A cut batch looks like a compacted one: its offsets and timestamps stay. So does its codec, unless a few records come from an
//! excerpt. Cutting only saves bytes, because clients ignore records that they have not acquired. So after any failure, the caller
//! sends the stored batches.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_budget::{DECODER_BYTES, INLINE_BYTES, RecordWorkers, Worker};
use ottla_coordinator::share::Acquired;
use ottla_records::{BatchHeader, Compression, ConvertError, RecordBatch};
use ottla_storage::{Read, ReadPiece};
use tokio::time::timeout;

use super::{excerpt::Excerpt, queue::Queue};

/// Stored batches go out without a copy. So a cut must save this many bytes, and shrink the batches by this factor.
const SAVED_BYTES_MIN: usize = 4096;
pub(super) const FACTOR_MIN: usize = 8;
/// The longest wait for a cut. The locks of the records already run.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Up to this many bytes of an excerpt go out uncompressed, which needs no worker.
const UNCOMPRESSED_BYTES_MAX: usize = 8 << 10;

/// The parts of a read that a member needs.
pub struct Cut {
    batches: Vec<CutBatch>,
}

/// A batch with acquired records.
struct CutBatch {
    /// Its position in the read.
    position: usize,
    header: BatchHeader,
    /// Its acquired offsets. There is at least one range.
    ranges: Vec<Range<i64>>,
    /// Has all acquired records.
    excerpt: Option<Arc<Excerpt>>,
}

impl Cut {
    /// `None` if a cut would save too little. `headers` are those of the whole read.
    pub(super) fn plan(headers: &[BatchHeader], acquired: &[Acquired]) -> Option<Self> {
        let mut batches = Vec::new();
        let mut position = 0;
        let mut needed_bytes = 0;
        for header in headers {
            let offsets = header.base_offset.0..header.next_offset().0;
            let ranges = ranges_in(acquired, &offsets);
            let count: i64 = ranges.iter().map(|it| it.end - it.start).sum();
            if count > 0 {
                needed_bytes += (header.length as i64 * count / (offsets.end - offsets.start)) as usize;
                batches.push(CutBatch { position, header: *header, ranges, excerpt: None });
            }
            position += header.length;
        }
        let stored_bytes = batches.last().map(|it| it.position + it.header.length)?;
        (stored_bytes / FACTOR_MIN >= needed_bytes && stored_bytes - needed_bytes >= SAVED_BYTES_MIN)
            .then_some(Self { batches })
    }

    /// The cut batches, for a read of this queue. The caller must count their memory.
    pub async fn apply(self, queue: &Queue, read: Read, workers: &RecordWorkers) -> Option<Bytes> {
        let is_plain = self.batches.iter().all(|it| it.header.compression() == Ok(Compression::None));
        if is_plain && self.stored_bytes() <= INLINE_BYTES {
            return self.copy(&read, None, &mut Worker::inline()).ok()?;
        }
        timeout(WAIT_MAX, self.apply_with_excerpts(queue, read, workers)).await.ok()?
    }

    async fn apply_with_excerpts(
        mut self,
        queue: &Queue,
        mut read: Read,
        workers: &RecordWorkers,
    ) -> Option<Bytes> {
        let mut kept = queue.kept.lock().await;
        for batch in &mut self.batches {
            batch.excerpt = kept.find(&queue.context, &batch.header, |it| it.covers(&batch.span()));
        }
        let found_bytes: Option<usize> =
            self.batches.iter().map(|it| it.excerpt.as_ref().map(|excerpt| it.bytes_in(excerpt))).sum();
        if found_bytes.is_some_and(|it| it <= UNCOMPRESSED_BYTES_MAX) {
            return self.copy(&read, None, &mut Worker::inline()).ok()?;
        }
        // The last batch has the newest jobs.
        let mut new =
            self.batches.iter().rfind(|it| it.excerpt.is_none()).and_then(|it| {
                Some(Excerpt::new(it.header, it.span().start, kept.make_space(&queue.context)?))
            });
        // Other members wait only for a new excerpt.
        let kept = new.is_some().then_some(kept);
        let usual_bytes = (2 * self.stored_bytes() + DECODER_BYTES).min(workers.limits().small);
        let job = move |worker: &mut Worker| {
            let bytes = self.copy(&read, new.as_mut(), worker).inspect_err(|_| read.release_arena())?;
            Ok::<_, ConvertError>((bytes, new.take()))
        };
        let (bytes, new) = workers.run(usual_bytes, job).await.ok()?;
        if let Some((mut kept, new)) = kept.zip(new) {
            kept.keep(&queue.context, new);
        }
        bytes
    }

    fn stored_bytes(&self) -> usize {
        self.batches.iter().map(|it| it.header.length).sum()
    }

    /// Also fills a new excerpt of one of the batches. `None` if the file cannot be read.
    fn copy(
        &self,
        read: &Read,
        mut new: Option<&mut Excerpt>,
        worker: &mut Worker,
    ) -> Result<Option<Bytes>, ConvertError> {
        let mut parts = Vec::new();
        for batch in &self.batches {
            let part = if let Some(excerpt) = &batch.excerpt {
                batch.cut_excerpt(excerpt, worker)?
            } else {
                // The filter allocates as much as the stored batch has, and a flag for each record.
                let work_bytes = 2 * batch.header.length + batch.header.record_count.max(0) as usize;
                worker.take(work_bytes)?;
                let mut stored = vec![0; batch.header.length];
                if ReadPiece::copy(&read.pieces, batch.position, &mut stored).is_err() {
                    return Ok(None);
                }
                let stored = RecordBatch::parse(stored.into())?;
                stored.check_crc()?;
                let mut new = new.take_if(|it| it.header == batch.header);
                if let Some(new) = &mut new {
                    new.fill(&stored, worker)?;
                }
                let part = match new.filter(|it| it.covers(&batch.span())) {
                    Some(excerpt) => batch.cut_excerpt(excerpt, worker)?,
                    None => batch.cut_stored(&stored, worker)?,
                };
                worker.give_back(work_bytes);
                part
            };
            worker.take(2 * part.len())?;
            parts.extend_from_slice(&part);
        }
        Ok(Some(parts.into_boxed_slice().into()))
    }
}

impl CutBatch {
    /// From its first acquired offset to the end of the last.
    fn span(&self) -> Range<i64> {
        self.ranges[0].start..self.ranges[self.ranges.len() - 1].end
    }

    fn bytes_in(&self, excerpt: &Excerpt) -> usize {
        self.ranges.iter().map(|it| excerpt.bytes_in(it).len()).sum()
    }

    fn cut_excerpt(&self, excerpt: &Excerpt, worker: &mut Worker) -> Result<Bytes, ConvertError> {
        let bytes = self.bytes_in(excerpt);
        worker.take(bytes)?;
        let plain = RecordBatch::parse(excerpt.batch_of(&self.ranges).into())?;
        let codec =
            if bytes <= UNCOMPRESSED_BYTES_MAX { Compression::None } else { self.header.compression()? };
        let part = worker.recompress(&plain, codec.into())?;
        worker.give_back(bytes);
        Ok(part)
    }

    fn cut_stored(&self, stored: &RecordBatch, worker: &mut Worker) -> Result<Bytes, ConvertError> {
        let mut kept = Vec::with_capacity(self.header.record_count.max(0) as usize);
        worker.for_each_key(stored, &mut |record| {
            let next = self.ranges.partition_point(|it| it.end <= record.offset.0);
            kept.push(self.ranges.get(next).is_some_and(|it| it.contains(&record.offset.0)));
        })?;
        let end = kept.iter().rposition(|it| *it).map_or(kept.len(), |last| last + 1);
        worker.retain(stored, &kept[..end], None)
    }
}

/// The acquired ones among these offsets.
fn ranges_in(acquired: &[Acquired], offsets: &Range<i64>) -> Vec<Range<i64>> {
    let first = acquired.partition_point(|it| it.offsets.end <= offsets.start);
    let within = acquired[first..].iter().map(|it| &it.offsets).take_while(|it| it.start < offsets.end);
    within.map(|it| it.start.max(offsets.start)..it.end.min(offsets.end)).collect()
}
