//! Reads the next available records of a queue, and acquires them. A fetch decodes a batch only if it has gaps and must be divided.

use std::{ops::Range, time::Duration};

use ottla_coordinator::share::{Acquired, BatchRecords, Holder, Taking, Took};
use ottla_records::{BatchHeader, Offset, batch::HEADER_SIZE};
use ottla_storage::{
    Read, ReadError, ReadPiece, ReadRequest,
    gaps::{gaps_of, records_in},
};

use super::{
    context::QueueError,
    cut::Cut,
    queue::{Loaded, Queue},
    remaining_offsets::RemainingOffsets,
};
use crate::{
    groups::share_rows,
    topics::read::{AbortedList, Isolation, read_stored},
};

/// The least bytes that a read asks for, and the bytes of a file that are copied to find the next headers.
const READ_BYTES_MIN: usize = 4096;
/// The most reads in a row that acquire nothing, because they find only markers, aborted records, or a batch to decode.
pub(super) const EMPTY_READS_MAX: usize = 8;
/// The most batches that one fetch looks at.
const BATCHES_MAX: usize = 4096;

/// A session's request for records. Each queue deducts what it gives.
#[derive(Clone, Copy, Debug)]
pub struct QueueRequest {
    pub holder: Holder,
    /// Without `is_exact`, it also takes the rest of the last batch.
    pub records: i64,
    pub is_exact: bool,
    /// Whether another queue has given records.
    pub has_records: bool,
    pub bytes: usize,
    /// Whether it takes a first batch that is larger than `bytes`.
    pub at_least_one: bool,
}

impl QueueRequest {
    pub(super) fn taking(&self) -> Taking {
        let Self { holder, records: wanted, is_exact, has_records, .. } = *self;
        Taking { holder, wanted, is_exact, has_records, extension: Duration::ZERO, acquired: Vec::new() }
    }
}

/// The records that a session holds now. They are in the first `bytes` of the read.
#[derive(Debug)]
pub struct Taken {
    pub read: Read,
    pub bytes: usize,
    pub acquired: Vec<Acquired>,
}

impl Queue {
    /// Does not wait for new records.
    pub async fn fetch(&self, asked: &mut QueueRequest) -> Result<Option<Taken>, QueueError> {
        Ok(self.fetch_within(asked, i64::MAX, Duration::ZERO).await?.map(|(taken, _)| taken))
    }

    /// Takes at most `surplus_max` records more than asked to complete a batch, and adds `extension` to the locks.
    /// Also returns a cut, if that saves many bytes.
    pub async fn fetch_within(
        &self,
        asked: &mut QueueRequest,
        surplus_max: i64,
        extension: Duration,
    ) -> Result<Option<(Taken, Option<Cut>)>, QueueError> {
        if !self.may_have_jobs() {
            return Ok(None);
        }
        let mut turn = self.turn.lock().await;
        let mut remaining = turn.take();
        self.load().await?;
        for _ in 0..EMPTY_READS_MAX {
            let Some((offsets, isolation)) = self.wanted_offsets()? else { return Ok(None) };
            let max_bytes = self.expected_bytes(asked.records).min(asked.bytes);
            let request = ReadRequest {
                at_least_one: asked.at_least_one,
                ..ReadRequest::new(Offset(offsets.start), max_bytes)
            };
            let (read, aborted) = match read_stored(&self.log, request, isolation).await {
                // Retention has just deleted them.
                Err(ReadError::OutOfRange { offset, bounds }) if offset < bounds.log_start => continue,
                read => read?,
            };
            let headers = headers(&read)?;
            if headers.is_empty() && !asked.at_least_one {
                // The next fetch must begin here. If later queues gave records, it would begin behind them, and pass this one again.
                asked.records = 0;
                return Ok(None);
            }
            asked.is_exact |= headers.iter().any(|it| i64::from(it.record_count) > surplus_max);
            let aborted = aborted.unwrap_or(AbortedList::empty(Offset(offsets.end)));
            let now = self.context.env.clock.monotonic();
            let mut taking = Taking { extension, ..asked.taking() };
            let Found { bytes, to_decode } = self.with(|it| {
                if read.pieces.is_empty() {
                    // Compaction has removed them all.
                    it.is_dirty |= it.window.skip(offsets.start..offsets.end.min(aborted.end.0));
                }
                acquire(it, offsets.start, &headers, remaining.as_deref(), aborted, &mut taking, now)
            })?;
            asked.records = taking.wanted;
            asked.has_records = taking.has_records;
            let acquired = taking.acquired;
            if let Some(last) = acquired.last() {
                remaining.take_if(|it| it.offsets.last() < Some(&last.offsets.end));
                *turn = remaining.and_then(|it| it.kept(&self.context));
                asked.bytes = asked.bytes.saturating_sub(bytes);
                asked.at_least_one = false;
                let cut = Cut::plan(&headers, &acquired);
                return Ok(Some((Taken { read, bytes, acquired }, cut)));
            } else if let Some(batch) = to_decode {
                remaining =
                    Some(Box::new(RemainingOffsets::find(&self.context, read, batch, offsets.start).await?));
            } else if asked.records <= 0 {
                // The next record must be delivered alone.
                return Ok(None);
            }
        }
        self.wake();
        Ok(None)
    }

    /// Whether a fetch could find records. That includes a window that must be loaded first.
    pub fn may_have_jobs(&self) -> bool {
        !matches!(self.wanted_offsets(), Ok(None))
    }

    /// An upper bound for the number of available records.
    pub(super) fn offsets_ahead(&self) -> i64 {
        self.wanted_offsets().ok().flatten().map_or(0, |(offsets, _)| offsets.end - offsets.start)
    }

    /// From the first available record to the end of those that the group may see.
    ///
    /// Without a lease there are none: a new leader may have finished them, and a delivery stores nothing that a fence would refuse.
    pub(super) fn wanted_offsets(&self) -> Result<Option<(Range<i64>, Isolation)>, QueueError> {
        let has_lease = self.has_lease();
        let bounds = self.log.bounds();
        self.with(|it| {
            it.is_dirty |= share_rows::delete_before(&mut it.window, bounds.log_start, &gaps_of(&*self.log));
            if !has_lease {
                it.awaits_lease = true;
                return Ok(None);
            } else if it.settings.is_paused {
                return Ok(None);
            }
            let isolation = it.settings.isolation;
            let offsets =
                it.window.next_available(&it.settings.rules).map(|next| next..isolation.end(bounds).0);
            let Some(offsets) = offsets.filter(|it| !it.is_empty()) else { return Ok(None) };
            // Records that come again add no run, and finishing them frees memory.
            it.count_memory(&self.context)
                .or_else(|error| if offsets.start < it.window.end() { Ok(()) } else { Err(error) })?;
            Ok(Some((offsets, isolation)))
        })?
    }

    pub(super) fn expected_bytes(&self, records: i64) -> usize {
        let bounds = self.log.bounds();
        let stored = records_in(&*self.log, bounds.log_start..bounds.high_watermark);
        let each = self.log.size() / stored.max(1).unsigned_abs() + 1;
        usize::try_from(each.saturating_mul(records.unsigned_abs()))
            .unwrap_or(usize::MAX)
            .saturating_mul(2)
            .max(READ_BYTES_MIN)
    }
}

/// Announces the reads of the queues after the first one, as far as a fetch will probably get.
pub fn prepare_fetches<'a>(queues: impl Iterator<Item = &'a Queue>, asked: &QueueRequest) {
    let mut records = asked.records;
    for (at, queue) in queues.enumerate() {
        if records <= 0 {
            return;
        }
        if let Ok(Some((offsets, _))) = queue.wanted_offsets() {
            if at > 0 {
                let max_bytes = queue.expected_bytes(records).min(asked.bytes);
                queue.log.prepare_read(ReadRequest::new(Offset(offsets.start), max_bytes));
            }
            records -= offsets.end - offsets.start;
        }
    }
}

/// The result of [`acquire`].
struct Found {
    /// The length of the batches up to the last one with an acquired record.
    bytes: usize,
    /// The position and the header of the next batch, if it cannot be divided without its remaining offsets.
    to_decode: Option<(usize, BatchHeader)>,
}

/// Acquires records of a read from the offset `start`.
fn acquire(
    it: &mut Loaded,
    start: i64,
    headers: &[BatchHeader],
    remaining: Option<&RemainingOffsets>,
    mut aborted: AbortedList,
    taking: &mut Taking,
    now: Duration,
) -> Found {
    let mut next = start;
    let mut passed = 0;
    let mut bytes = 0;
    let mut to_decode = None;
    let finished_before = (it.window.start(), it.window.finished());
    for header in headers {
        let offsets = header.base_offset.0..header.next_offset().0;
        passed += header.length;
        let is_visible = aborted.is_visible(header);
        it.window.skip(next..if is_visible { offsets.start } else { offsets.end });
        next = offsets.end;
        if !is_visible {
            continue;
        }
        let (offsets, records) = match remaining.filter(|it| it.are_next_in(header, start)) {
            _ if header.record_count > header.last_offset_delta => (offsets, BatchRecords::All),
            Some(known) => (known.part.clone(), BatchRecords::At(&known.offsets)),
            None => (offsets, BatchRecords::Unknown),
        };
        match it.window.acquire(offsets, records, taking, &it.settings.rules, now) {
            Took::Records => bytes = passed,
            Took::Nothing if taking.wanted <= 0 || next > it.window.end() => break,
            Took::Nothing => {}
            Took::NeedsOffsets => {
                to_decode = Some((passed - header.length, *header));
                break;
            }
        }
    }
    it.is_dirty |= finished_before != (it.window.start(), it.window.finished());
    Found { bytes, to_decode }
}

/// The headers of the whole batches in a read. The pages of its files are in memory, so this does not wait for the disk.
pub(crate) fn headers(read: &Read) -> Result<Vec<BatchHeader>, ReadError> {
    let total = read.bytes();
    let mut at = 0;
    let mut headers = Vec::new();
    let mut buffer = [0; READ_BYTES_MIN];
    let mut buffered = 0..0;
    while at + HEADER_SIZE <= total && headers.len() < BATCHES_MAX {
        if at + HEADER_SIZE > buffered.end {
            let is_large = headers.last().is_some_and(|it: &BatchHeader| it.length > READ_BYTES_MIN);
            buffered = at..total.min(at + if is_large { HEADER_SIZE } else { READ_BYTES_MIN });
            ReadPiece::copy(&read.pieces, at, &mut buffer[..buffered.len()])?;
        }
        let header = BatchHeader::parse(&buffer[at - buffered.start..buffered.len()]);
        let header = header.map_err(|error| ReadError::Damaged {
            offset: read.origin.offset,
            detail: error.to_string().into(),
        })?;
        at += header.length;
        headers.extend((at <= total).then_some(header));
    }
    Ok(headers)
}
