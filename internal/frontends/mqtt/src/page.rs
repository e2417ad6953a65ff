//! Reads some records of a log, and converts them. Large or compressed batches are decoded on another thread.

use std::{ops::Range, sync::Arc};

use ottla_engine::read::{Isolation, VisibleRead, read_visible};
use ottla_lean::task::spawn_blocking;
use ottla_records::{Compression, Offset, Record, RecordBatch, convert::BatchFilter};
use ottla_storage::{Log, ReadError};

/// How many bytes one read asks for.
const READ_BYTES: usize = 64 << 10;
/// A network thread decodes at most this many bytes itself, and only if they are not compressed.
const INLINE_BYTES: usize = 2 * READ_BYTES;
/// The overhead of a record, in bytes.
const RECORD_BYTES: usize = 128;

/// The offsets and limits of a read.
#[derive(Clone, Debug)]
pub(crate) struct PageRequest {
    /// It must not be empty, and not go beyond [`Isolation::end`].
    pub(crate) offsets: Range<Offset>,
    pub(crate) isolation: Isolation,
    /// The page ends when its records have this size. The codecs get twice as much, and at least 4 MiB.
    pub(crate) bytes_max: usize,
}

/// Converted records, or their batches.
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
    let read = read_visible(log, request.offsets.clone(), READ_BYTES, request.isolation).await?;
    if read.bytes() <= INLINE_BYTES && read.is_in_memory() {
        let loaded = load(&read)?;
        if loaded.items.iter().all(|batch| batch.header().compression() == Ok(Compression::None)) {
            return Ok(decode(loaded, &request, &convert));
        }
    }
    let work = move || Ok(decode(load(&read)?, &request, &convert));
    spawn_blocking(work).await.map_err(|error| ReadError::Failed(error.to_string().into()))?
}

fn load(read: &VisibleRead) -> Result<Page<RecordBatch>, ReadError> {
    let mut batches = read.load()?;
    let items = batches.by_ref().collect::<Result<_, _>>();
    let next = batches.covered.end;
    let items =
        items.map_err(|error| ReadError::Damaged { offset: next, detail: error.to_string().into() })?;
    Ok(Page { items, next, skipped: 0, deleted: read.deleted() })
}

fn decode<T>(
    Page { items: batches, next, deleted, .. }: Page<RecordBatch>,
    PageRequest { offsets, bytes_max, .. }: &PageRequest,
    convert: &dyn Fn(&Record<'_>) -> Option<T>,
) -> Page<T> {
    let mut page = Page { items: Vec::new(), next, skipped: 0, deleted };
    let (mut codecs, mut bytes) = (BatchFilter::new((2 * bytes_max).max(4 << 20)), 0);
    for batch in &batches {
        let header = batch.header();
        if header.base_offset >= page.next {
            break;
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
