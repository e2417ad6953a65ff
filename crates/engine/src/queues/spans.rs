//! Finds the offsets of a read that have records for a queue.
//!
//! The header of a batch tells them, unless compaction has left gaps in the batch. Members must not get those gaps: they would
//! count as records, and librdkafka does not acknowledge a response that has nothing else.

use std::ops::Range;

use ottla_records::{BatchHeader, RecordBatch, batch::HEADER_SIZE, convert::BatchFilter};
use ottla_storage::{Read, ReadError, ReadPiece};
use tokio::task::spawn_blocking;

use crate::{Broker, read::AbortedList};

/// The bytes of a file that are copied to find the next headers.
const HEADERS_BYTES: usize = 4096;
/// The most spans that one fetch looks at.
const SPANS_MAX: usize = 4096;
/// Compaction may take this much to decompress a batch, even with the smallest budget.
const CODEC_BYTES_MIN: usize = 8 << 20;

/// Consecutive records of one batch. The offsets between two spans have no record for the queue.
pub(super) struct Span {
    /// An empty span marks the end of offsets without a record.
    pub(super) offsets: Range<i64>,
    /// The place of its batch in the read.
    pub(super) batch: Range<usize>,
    /// Whether some of the offsets lack a record. After [`find`], only a batch that cannot be decoded has such a span.
    has_gaps: bool,
}

/// The first spans of a read that begins at the offset `start`. There are none only if the read has no whole batch.
pub(super) async fn find(
    broker: &Broker,
    read: Read,
    start: i64,
    aborted: AbortedList,
) -> Result<(Read, Vec<Span>), ReadError> {
    let batches = of_headers(&read, aborted)?;
    if !batches.iter().any(|it| it.has_gaps) {
        return Ok((read, batches));
    }
    let codec_bytes = (2 * broker.schedule_decoding_bytes()).max(CODEC_BYTES_MIN);
    let turn = broker.queues.finding_gaps.clone().lock_owned().await;
    let work = move || {
        let _turn = turn;
        without_gaps(&read, batches, start, BatchFilter::new(codec_bytes)).map(|spans| (read, spans))
    };
    spawn_blocking(work).await.map_err(|_| ReadError::Moved)?
}

/// One span for each whole batch. The pages of the read's files are in memory, so this does not wait for the disk.
fn of_headers(read: &Read, mut aborted: AbortedList) -> Result<Vec<Span>, ReadError> {
    let (total, mut at, mut spans) = (read.bytes(), 0, Vec::<Span>::new());
    let (mut buffer, mut buffered) = ([0; HEADERS_BYTES], 0..0);
    while at + HEADER_SIZE <= total && spans.len() < SPANS_MAX {
        if at + HEADER_SIZE > buffered.end {
            let is_large = spans.last().is_some_and(|it| it.batch.len() > HEADERS_BYTES);
            buffered = at..total.min(at + if is_large { HEADER_SIZE } else { HEADERS_BYTES });
            ReadPiece::copy(&read.pieces, at, &mut buffer[..buffered.len()])?;
        }
        let header = BatchHeader::parse(&buffer[at - buffered.start..buffered.len()]);
        let header = header.map_err(|error| ReadError::Damaged {
            offset: read.origin.offset,
            detail: error.to_string().into(),
        })?;
        let (batch, end) = (at..at + header.length, header.next_offset().0);
        at = batch.end;
        if at <= total {
            let first = if aborted.is_visible(&header) { header.base_offset.0 } else { end };
            spans.push(Span {
                offsets: first..end,
                batch,
                has_gaps: end - first > header.record_count.into(),
            });
        }
    }
    Ok(spans)
}

/// Divides the batches at their gaps. A batch that cannot be decoded stays whole, so that the queue skips none of its records.
fn without_gaps(
    read: &Read,
    batches: Vec<Span>,
    start: i64,
    mut codecs: BatchFilter,
) -> Result<Vec<Span>, ReadError> {
    let mut spans = Vec::new();
    for whole in batches {
        let mut parts = None;
        if whole.has_gaps {
            let mut bytes = vec![0; whole.batch.len()];
            ReadPiece::copy(&read.pieces, whole.batch.start, &mut bytes)?;
            parts = consecutive_records(bytes, start, &mut codecs);
        }
        let part = |offsets| Span { offsets, batch: whole.batch.clone(), has_gaps: false };
        match parts {
            Some(parts) => spans.extend(parts.into_iter().map(part)),
            None => spans.push(whole),
        }
        if spans.len() >= SPANS_MAX {
            break;
        }
    }
    Ok(spans)
}

/// The ranges of a batch's records from `start` on, and an empty range at its end. Returns only the first [`SPANS_MAX`] of them.
fn consecutive_records(batch: Vec<u8>, start: i64, codecs: &mut BatchFilter) -> Option<Vec<Range<i64>>> {
    let batch = RecordBatch::parse(batch.into()).ok().filter(|it| it.check_crc().is_ok())?;
    let mut ranges = Vec::<Range<i64>>::new();
    let mut add = |offsets: Range<i64>| {
        if let Some(last) = ranges.last_mut().filter(|it| it.end == offsets.start) {
            last.end = offsets.end;
        } else if offsets.start >= start && ranges.len() < SPANS_MAX {
            ranges.push(offsets);
        }
    };
    codecs.for_each_key(&batch, &mut |record| add(record.offset.0..record.offset.0 + 1)).ok()?;
    let end = batch.header().next_offset().0;
    add(end..end);
    Some(ranges)
}
