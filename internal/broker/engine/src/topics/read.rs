//! Reads records for consumers of any protocol, and decides which of them they see.
//!
//! A consumer of committed records sees nothing from the last stable offset on, and no record of an aborted transaction.
//! No consumer sees markers. Kafka's clients skip those batches by themselves, so [`read_stored`] only lists the aborted
//! transactions. [`read_visible`] skips them for the other protocols.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ottla_budget::as_own_holder;
use ottla_records::{
    BatchError, BatchHeader, Batches, Offset, ProducerId, RecordBatch, TimestampMs, batch::HEADER_SIZE,
};
pub use ottla_settings::Isolation;
use ottla_storage::{
    AbortedSearch, Capabilities, Log, LogBounds, Read, ReadError, ReadPiece, ReadRequest, TimeQuery,
    gaps::records_in,
};

/// [`read_stored`] lists at most one aborted transaction for this many requested bytes. Its records end before the next one.
const BYTES_PER_ABORTED: usize = 1024;
/// The least and the most that it lists, if there are that many.
const ABORTED_LIMITS: (usize, usize) = (16, 2048);
/// The most aborted transactions in one call of [`read_visible`].
const ABORTED_MAX: usize = 256;

/// The most batches that one call of [`first_unread`] skips.
const SKIPPED_BATCHES_MAX: usize = 1000;

/// A cluster's broker has at most this many questions to leaders pending, and a single broker as many threads for its bucket.
const LOOKUPS_AT_ONCE: usize = 32;

/// How many partitions a request searches at a time.
pub fn lookups_at_once(storage: &Capabilities) -> usize {
    if storage.reads_at_once > 1 { LOOKUPS_AT_ONCE } else { 1 }
}

/// Runs a lookup for each of many partitions, so that they wait for the bucket together. The results keep their order.
pub async fn look_up_all<T>(
    storage: &Capabilities,
    lookups: impl Iterator<Item = impl Future<Output = T>>,
) -> Vec<T> {
    let mut running = stream::FuturesUnordered::new();
    let mut lookups = lookups.enumerate();
    let mut results = Vec::new();
    loop {
        for (at, lookup) in lookups.by_ref().take(lookups_at_once(storage) - running.len()) {
            results.push(None);
            running.push(as_own_holder(async move { (at, lookup.await) }));
        }
        let Some((at, result)) = running.next().await else { return results.into_iter().flatten().collect() };
        results[at] = Some(result);
    }
}

/// The aborted transactions among the records of a read.
#[derive(Clone, Debug)]
pub struct AbortedList {
    /// The list is complete up to here. The consumer must get no later record.
    pub end: Offset,
    /// The first offset and the producer of each transaction, sorted by offset.
    pub transactions: Vec<(Offset, ProducerId)>,
}

impl AbortedList {
    /// This must precede the read. Afterwards, retention could have removed the index of records that were read.
    async fn find(log: &Arc<dyn Log>, offsets: Range<Offset>, max: usize) -> Result<Self, ReadError> {
        let search = log.clone().find_aborted(AbortedSearch::new(offsets, max)).await?;
        Ok(Self { end: search.range().end, transactions: search.into_found() })
    }

    pub(crate) fn empty(end: Offset) -> Self {
        Self { end, transactions: Vec::new() }
    }

    /// Whether a consumer sees records of this batch. Call it for each batch, in order.
    pub(crate) fn is_visible(&mut self, header: &BatchHeader) -> bool {
        let includes_batch =
            |&(first, id): &(Offset, _)| id == header.producer_id && first <= header.last_offset();
        if header.is_control() {
            self.transactions.retain(|it| !includes_batch(it));
            return false;
        }
        header.record_count != 0
            && !(header.is_transactional() && self.transactions.iter().any(includes_batch))
    }
}

/// Reads batches as they are stored. A consumer of committed records also gets the list of those that it must skip.
pub async fn read_stored(
    log: &Arc<dyn Log>,
    request: ReadRequest,
    isolation: Isolation,
) -> Result<(Read, Option<AbortedList>), ReadError> {
    if isolation == Isolation::Uncommitted {
        return Ok((log.read_now_or_later(request).await?, None));
    }
    read_committed(log, request, list_aborted(log, request).await?).await
}

/// The first half of [`read_stored`] for a consumer of committed records.
pub async fn list_aborted(log: &Arc<dyn Log>, request: ReadRequest) -> Result<AbortedList, ReadError> {
    let LogBounds { log_start, last_stable, .. } = log.bounds();
    let wants_records = request.at_least_one || request.max_bytes > 0;
    if !wants_records || !(log_start..last_stable).contains(&request.offset) {
        return Ok(AbortedList::empty(last_stable));
    }
    let max = (request.max_bytes / BYTES_PER_ABORTED).clamp(ABORTED_LIMITS.0, ABORTED_LIMITS.1);
    AbortedList::find(log, request.offset..last_stable, max).await
}

/// The second half. The list must be for the same offset.
pub async fn read_committed(
    log: &Arc<dyn Log>,
    request: ReadRequest,
    mut aborted: AbortedList,
) -> Result<(Read, Option<AbortedList>), ReadError> {
    let mut read =
        log.read_now_or_later(ReadRequest { end: aborted.end.min(request.end), ..request }).await?;
    read.more |= aborted.end.max(request.offset) < read.bounds.last_stable;
    if read.pieces.is_empty() {
        aborted.transactions.clear();
    }
    Ok((read, Some(aborted)))
}

/// Whether a batch belongs to an aborted transaction. It must lie before the last stable offset.
pub async fn is_aborted(log: &Arc<dyn Log>, batch: &BatchHeader) -> Result<bool, ReadError> {
    let offsets = batch.base_offset..batch.next_offset();
    Ok(!AbortedList::find(log, offsets, ABORTED_MAX).await?.is_visible(batch))
}

/// Reads about `max_bytes` from the start of `offsets`, which must not be empty and not go beyond [`Isolation::end`].
///
/// # Errors
/// See [`ReadError`]. Deleted offsets are no error.
pub async fn read_visible(
    log: &Arc<dyn Log>,
    offsets: Range<Offset>,
    max_bytes: usize,
    isolation: Isolation,
) -> Result<VisibleRead, ReadError> {
    let Range { start, end } = offsets;
    let reading = async {
        let bounds = log.bounds();
        if start < bounds.log_start {
            return Err(ReadError::OutOfRange { offset: start, bounds });
        }
        let aborted = match isolation {
            Isolation::Uncommitted => AbortedList::empty(end),
            Isolation::Committed => AbortedList::find(log, start..end, ABORTED_MAX).await?,
        };
        let read = log.read_now_or_later(ReadRequest::new(start, max_bytes)).await?;
        Ok(VisibleRead { start, stored: Some(read), aborted, deleted: 0 })
    };
    match reading.await {
        Err(ReadError::OutOfRange { bounds, .. }) if start < bounds.log_start => {
            let end = bounds.log_start.min(end);
            let deleted = records_in(&**log, start..end).unsigned_abs();
            Ok(VisibleRead { start, stored: None, aborted: AbortedList::empty(end), deleted })
        }
        read => read,
    }
}

/// The offset of the first record whose timestamp is later than `time`, or else the end. `None` if the log cannot be searched.
pub(crate) async fn first_after(log: &Arc<dyn Log>, time: TimestampMs) -> Option<Offset> {
    let end = log.bounds().high_watermark;
    let wanted = TimestampMs(time.0.saturating_add(1));
    let found = log.clone().find_by_time(TimeQuery::AtOrAfter(wanted)).await.ok()?;
    Some(found.map_or(end, |it| it.offset))
}

/// The result of [`first_unread`].
pub(crate) enum Unread {
    /// The first record that a consumer sees, and the time of its batch. If the log cannot be read, the time is unknown.
    At(Offset, TimestampMs),
    /// The search has ended here without one.
    NotBefore(Offset),
}

/// Skips the markers, the aborted records and the gaps at the start of `offsets`, which must not go beyond the last stable offset.
pub(crate) async fn first_unread(log: &Arc<dyn Log>, offsets: Range<Offset>) -> Unread {
    let Range { mut start, end } = offsets;
    for _ in 0..SKIPPED_BATCHES_MAX {
        if start >= end {
            break;
        }
        let passed =
            read_visible(log, start..end, HEADER_SIZE, Isolation::Committed).await.and_then(|read| {
                Ok(if read.bytes() == 0 {
                    (None, read.offsets().end)
                } else {
                    read.pass_first_batch().map(|(it, covered)| (it, covered.offsets.end))?
                })
            });
        match passed {
            Ok((Some(header), _)) => return Unread::At(start.max(header.base_offset), header.max_timestamp),
            Ok((None, next)) if next > start => start = next,
            _ => return Unread::At(start, TimestampMs::NONE),
        }
    }
    Unread::NotBefore(start)
}

/// The result of [`read_visible`]. Its bytes may still be in files. A `RecordReader` opens them.
#[derive(Debug)]
pub struct VisibleRead {
    start: Offset,
    /// `None` if the offsets were deleted.
    pub(crate) stored: Option<Read>,
    aborted: AbortedList,
    deleted: u64,
}

impl VisibleRead {
    /// How many of the offsets were deleted from the start of the log, without the gaps of restores.
    pub fn deleted(&self) -> u64 {
        self.deleted
    }

    /// The stored size of its batches.
    pub fn bytes(&self) -> usize {
        self.stored.as_ref().map_or(0, Read::bytes)
    }

    /// Whether [`load`](Self::load) reads no file, and so does not block.
    pub(crate) fn is_in_memory(&self) -> bool {
        self.stored.iter().flat_map(|read| &read.pieces).all(|piece| matches!(piece, ReadPiece::Memory(_)))
    }

    /// The offsets that it can cover at most.
    pub(crate) fn offsets(&self) -> Range<Offset> {
        self.start..self.aborted.end
    }

    /// Covers the first batch without loading it. Returns its header if the consumer would see it.
    pub(crate) fn pass_first_batch(&self) -> Result<(Option<BatchHeader>, Covered), ReadError> {
        let header = BatchHeader::parse(&self.first_bytes(HEADER_SIZE)?)
            .map_err(|error| ReadError::Failed(error.to_string().into()))?;
        let mut covered = Covered::without_batches(self.start..self.start);
        let is_visible = covered.add(&header, self.aborted.end) && self.aborted.clone().is_visible(&header);
        Ok((is_visible.then_some(header), covered))
    }

    pub(crate) fn load(&self) -> Result<VisibleBatches, ReadError> {
        let bytes = self.first_bytes(usize::MAX)?;
        // Without a batch, retention or compaction has removed them all.
        let end = if bytes.is_empty() { self.aborted.end } else { self.start };
        let covered = Covered::without_batches(self.start..end);
        Ok(VisibleBatches { batches: Batches::new(bytes), aborted: self.aborted.clone(), covered })
    }

    fn first_bytes(&self, max: usize) -> Result<Bytes, ReadError> {
        self.stored.as_ref().map_or(Ok(Bytes::new()), |read| read.load(max))
    }
}

/// The batches that a read has passed, including those that the consumer does not see.
#[derive(Debug)]
pub struct Covered {
    /// They may start before the requested offsets, and end within them. The next read begins there.
    pub offsets: Range<Offset>,
    pub stored_bytes: usize,
    /// Whether the log lacks some of these offsets. Markers and aborted records are no gaps.
    pub has_gaps: bool,
}

impl Covered {
    fn without_batches(offsets: Range<Offset>) -> Self {
        Self { has_gaps: !offsets.is_empty(), offsets, stored_bytes: 0 }
    }

    /// Adds the next batch. Returns whether it begins before `end`.
    fn add(&mut self, header: &BatchHeader, end: Offset) -> bool {
        let is_within = header.base_offset < end;
        self.has_gaps |= end.min(header.base_offset) > self.offsets.end
            || (is_within && header.record_count <= header.last_offset_delta);
        self.offsets = self.offsets.start.min(header.base_offset)..end.min(header.next_offset());
        self.stored_bytes += if is_within { header.length } else { 0 };
        is_within
    }
}

/// The batches that a consumer sees. The first and the last one may have records outside the requested offsets.
#[derive(Debug)]
pub(crate) struct VisibleBatches {
    batches: Batches,
    aborted: AbortedList,
    pub(crate) covered: Covered,
}

impl Iterator for VisibleBatches {
    type Item = Result<RecordBatch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let batch = match self.batches.next()? {
                Ok(batch) => batch,
                // A read may cut off any batch but the first.
                Err(BatchError::Torn { .. }) if self.batches.position() > 0 => return None,
                Err(error) => return Some(Err(error)),
            };
            if !self.covered.add(batch.header(), self.aborted.end) {
                return None;
            } else if self.aborted.is_visible(batch.header()) {
                return Some(Ok(batch));
            }
        }
    }
}
