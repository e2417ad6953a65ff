//! Reads some records of a log. Markers and the records of aborted transactions are left out.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_records::{
    BatchError, Batches, Compression, Offset, ProducerId, Record, RecordBatch, convert::BatchFilter,
};
use ottla_storage::{AbortedSearch, Log, ReadError, ReadPiece, ReadRequest};
use tokio::task::spawn_blocking;

/// How many bytes one read asks for.
const READ_BYTES: usize = 64 << 10;
/// A network thread decodes at most this many bytes itself, and only if they are not compressed.
const INLINE_BYTES: usize = 2 * READ_BYTES;
/// The most aborted transactions in one read.
const ABORTED_MAX: usize = 256;
/// The overhead of a record, in bytes.
const RECORD_BYTES: usize = 128;

/// The offsets and limits of a read.
#[derive(Clone, Debug)]
pub(crate) struct PageRequest {
    /// It must not be empty.
    pub(crate) offsets: Range<Offset>,
    /// Whether aborted records are left out. The offsets must then end at the last stable one, or earlier.
    pub(crate) is_committed: bool,
    /// The page ends when its records have this size. The codecs get twice as much, and at least 4 MiB.
    pub(crate) bytes_max: usize,
}

/// Converted records.
#[derive(Debug)]
pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    /// Where the next page begins. It is after the start of this one.
    pub(crate) next: Offset,
    /// How many records could not be decoded or converted.
    pub(crate) skipped: u64,
    /// How many offsets were deleted from the start of the log.
    pub(crate) deleted: u64,
}

/// Reads from the start of the offsets.
pub(crate) async fn read_page<T: Send + 'static>(
    log: &Arc<dyn Log>,
    request: PageRequest,
    convert: impl Fn(&Record<'_>) -> Option<T> + Send + 'static,
) -> Result<Page<T>, ReadError> {
    let offsets = request.offsets.clone();
    match read(log, request, convert).await {
        Err(ReadError::OutOfRange { bounds, .. }) if offsets.start < bounds.log_start => {
            let next = bounds.log_start.min(offsets.end);
            Ok(Page { items: Vec::new(), next, skipped: 0, deleted: next.0.abs_diff(offsets.start.0) })
        }
        page => page,
    }
}

async fn read<T: Send + 'static>(
    log: &Arc<dyn Log>,
    mut request: PageRequest,
    convert: impl Fn(&Record<'_>) -> Option<T> + Send + 'static,
) -> Result<Page<T>, ReadError> {
    // The search comes first. Afterwards, retention could have removed the index of records that were read.
    let mut search = AbortedSearch::new(request.offsets.clone(), ABORTED_MAX);
    if request.is_committed {
        search = log.clone().find_aborted(search).await?;
    }
    request.offsets.end = search.range().end;
    let wanted = ReadRequest::new(request.offsets.start, READ_BYTES);
    let read = log.read_now_or_later(wanted).await?;
    let aborted = search.into_found();
    let is_inline =
        read.bytes() <= INLINE_BYTES && read.pieces.iter().all(|it| matches!(it, ReadPiece::Memory(_)));
    if is_inline {
        let batches = batches(read.load(usize::MAX)?, request.offsets.start)?;
        if batches.iter().all(|batch| batch.header().compression() == Ok(Compression::None)) {
            return Ok(decode(&batches, &request, aborted, &convert));
        }
    }
    let work = move || {
        Ok(decode(&batches(read.load(usize::MAX)?, request.offsets.start)?, &request, aborted, &convert))
    };
    spawn_blocking(work).await.map_err(|error| ReadError::Failed(error.to_string().into()))?
}

fn batches(bytes: Bytes, offset: Offset) -> Result<Vec<RecordBatch>, ReadError> {
    let mut batches = Vec::new();
    for batch in Batches::new(bytes) {
        match batch {
            Ok(batch) => batches.push(batch),
            Err(BatchError::Torn { .. }) if !batches.is_empty() => {}
            Err(error) => return Err(ReadError::Damaged { offset, detail: error.to_string().into() }),
        }
    }
    Ok(batches)
}

fn decode<T>(
    batches: &[RecordBatch],
    PageRequest { offsets, bytes_max, .. }: &PageRequest,
    mut aborted: Vec<(Offset, ProducerId)>,
    convert: &dyn Fn(&Record<'_>) -> Option<T>,
) -> Page<T> {
    // Without a batch, compaction has removed the rest.
    let next = batches.last().map_or(offsets.end, |last| last.header().next_offset().min(offsets.end));
    let mut page = Page { items: Vec::new(), next, skipped: 0, deleted: 0 };
    let (mut codecs, mut bytes) = (BatchFilter::new((2 * bytes_max).max(4 << 20)), 0);
    for batch in batches {
        let header = batch.header();
        let includes_batch =
            |&(first, id): &(Offset, _)| id == header.producer_id && first <= header.last_offset();
        if header.base_offset >= page.next {
            break;
        } else if header.is_control() {
            aborted.retain(|it| !includes_batch(it));
            continue;
        } else if header.record_count == 0
            || (header.is_transactional() && aborted.iter().any(includes_batch))
        {
            continue;
        }
        let mut unread = u64::from(header.record_count.unsigned_abs());
        let decoded = codecs.for_each(batch, &mut |record| {
            unread = unread.saturating_sub(1);
            if bytes > *bytes_max {
                page.next = page.next.min(record.offset);
            } else if (offsets.start..page.next).contains(&record.offset) {
                bytes += size(record);
                match convert(record) {
                    Some(item) => page.items.push(item),
                    None => page.skipped += 1,
                }
            }
        });
        if decoded.is_err() && header.last_offset() < page.next {
            page.skipped += unread;
        }
    }
    page
}

fn size(record: &Record<'_>) -> usize {
    let len = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers: usize = record.headers.clone().map(|header| 5 + header.key.len() + len(header.value)).sum();
    RECORD_BYTES + len(record.key) + len(record.value) + headers
}
