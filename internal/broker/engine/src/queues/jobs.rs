//! Acquires decoded records, for workers that cannot read batches.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_budget::INLINE_BYTES;
use ottla_coordinator::share::BatchRecords;
use ottla_records::{BatchHeader, Compression, Offset, Record, batch::HEADER_SIZE};
use ottla_storage::ReadError;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::{
    context::QueueError,
    cut::FACTOR_MIN,
    excerpt::Excerpt,
    fetch::{EMPTY_READS_MAX, QueueRequest},
    queue::{Loaded, Queue},
};
use crate::{
    records::{Page, PageRequest, page_bytes},
    topics::read::read_visible,
};

/// The search for a large batch costs a read. So after a small batch, this many takes do without it.
const SMALL_TAKES: u8 = 7;

/// A record that a worker holds.
#[derive(Debug)]
pub struct Job<T> {
    pub offset: i64,
    pub deliveries: u16,
    pub record: T,
}

/// A converted record with its offset and its size.
type Decoded<T> = (i64, usize, T);

impl Queue {
    /// Acquires up to `asked.records` jobs, and does not wait for new ones. `asked.bytes` counts decoded bytes, and the last job may
    /// exceed it. A cancelled call has locked no job that it would have returned.
    ///
    /// A record that the broker cannot open is locked but not returned. So its delivery fails, and it delays no other.
    pub async fn take_jobs<T: Send + 'static>(
        &self,
        asked: &mut QueueRequest,
        convert: impl Fn(&Record<'_>) -> T + Clone + Send + 'static,
    ) -> Result<Vec<Job<T>>, QueueError> {
        if asked.records <= 0 || asked.bytes == 0 || !self.may_have_jobs() {
            return Ok(Vec::new());
        }
        let _turn = self.turn.lock().await;
        self.load().await?;
        for _ in 0..EMPTY_READS_MAX {
            let Some((offsets, isolation)) = self.wanted_offsets()? else { return Ok(Vec::new()) };
            let request = PageRequest {
                offsets: Offset(offsets.start)..Offset(offsets.end),
                isolation,
                read_bytes: self.expected_bytes(asked.records).min(asked.bytes),
                bytes_max: asked.bytes,
                items_max: asked.records as usize,
            };
            let convert = convert.clone();
            let decode = move |it: &Record<'_>| Some((it.offset.0, page_bytes(it), convert(it)));
            let page = match self.page_from_excerpt(&request, decode.clone()).await? {
                Some(page) => page,
                None => self.context.reader.read(&self.log, request, decode).await?,
            };
            if page.deleted > 0 {
                continue;
            }
            let now = self.context.env.clock.monotonic();
            let jobs = self.with(|it| acquire_page(it, offsets.start, page, asked, now))?;
            if !jobs.is_empty() || asked.records <= 0 {
                return Ok(jobs);
            }
        }
        self.wake();
        Ok(Vec::new())
    }

    /// The page that the reader would give, if it is a small part of one large batch.
    async fn page_from_excerpt<T: Send + 'static>(
        &self,
        request: &PageRequest,
        decode: impl Fn(&Record<'_>) -> Option<Decoded<T>> + Send + 'static,
    ) -> Result<Option<Page<Decoded<T>>>, ReadError> {
        let PageRequest { items_max, bytes_max, .. } = *request;
        let start = request.offsets.start.0;
        let Some(header) = self.large_batch(request).await? else { return Ok(None) };
        let Some(excerpt) = self.excerpt_for(request, header).await? else { return Ok(None) };
        let Some(offsets) = excerpt.next_records(start, items_max) else { return Ok(None) };
        let is_small = excerpt.bytes_in(&offsets).len() <= INLINE_BYTES;
        let fill = move || {
            let mut page = Page::empty(Offset(start));
            let mut bytes = 0;
            for record in excerpt.records_in(&offsets) {
                page.items.extend(decode(&record));
                page.next = record.offset.plus(1);
                bytes += page_bytes(&record);
                if bytes >= bytes_max {
                    break;
                }
            }
            page
        };
        Ok(if is_small { Some(fill()) } else { spawn_blocking(fill).await.ok() })
    }

    /// The header of a page's first batch, if that is visible, has the whole page, and is worth an excerpt.
    async fn large_batch(&self, request: &PageRequest) -> Result<Option<BatchHeader>, ReadError> {
        let Range { start, end } = request.offsets;
        let wanted = request.items_max as i64;
        // The caller holds the turn, so nobody else changes the count.
        let small_takes = self.small_takes.load(Ordering::Relaxed);
        self.small_takes.store(small_takes.saturating_sub(1), Ordering::Relaxed);
        if small_takes > 0 || end.0 - start.0 <= wanted {
            return Ok(None);
        }
        let read = read_visible(&self.log, start..end, HEADER_SIZE, request.isolation).await?;
        let Ok((Some(header), _)) = read.pass_first_batch() else { return Ok(None) };
        let is_cheap = header.compression() == Ok(Compression::None) && header.length <= INLINE_BYTES;
        if is_cheap || i64::from(header.record_count) / (FACTOR_MIN as i64) < wanted {
            self.small_takes.store(SMALL_TAKES, Ordering::Relaxed);
            return Ok(None);
        }
        Ok((start.plus(wanted)..=end).contains(&header.next_offset()).then_some(header))
    }

    /// Finds or makes an excerpt for a page.
    async fn excerpt_for(
        &self,
        request: &PageRequest,
        header: BatchHeader,
    ) -> Result<Option<Arc<Excerpt>>, ReadError> {
        let start = request.offsets.start;
        let mut kept = self.kept.lock().await;
        let has_page = |it: &Excerpt| it.next_records(start.0, request.items_max).is_some();
        if let Some(found) = kept.find(&self.context, &header, has_page) {
            return Ok(Some(found));
        }
        let Some(space) = kept.make_space(&self.context) else { return Ok(None) };
        let rest = PageRequest {
            offsets: start..header.next_offset(),
            isolation: request.isolation,
            read_bytes: HEADER_SIZE,
            bytes_max: usize::MAX,
            items_max: 1,
        };
        let new = Arc::new(Mutex::new(Some(Excerpt::new(header, start.0, space))));
        let filled = new.clone();
        // The first record that does not fit is the page's only item, and ends the read.
        let push = move |record: &Record<'_>| (!filled.lock().as_mut()?.push(record)).then_some(());
        self.context.reader.read(&self.log, rest, push).await?;
        let new = new.lock().take();
        Ok(new.map(|it| kept.keep(&self.context, it)))
    }
}

/// Acquires the available records of a page that begins at the offset `next`, and finishes the gaps between them.
fn acquire_page<T>(
    it: &mut Loaded,
    mut next: i64,
    page: Page<Decoded<T>>,
    asked: &mut QueueRequest,
    now: Duration,
) -> Vec<Job<T>> {
    let mut jobs = Vec::new();
    for (offset, bytes, record) in page.items {
        it.is_dirty |= it.window.skip(next..offset);
        next = offset + 1;
        if let Some(deliveries) = acquire(it, offset..next, asked, now) {
            asked.bytes = asked.bytes.saturating_sub(bytes);
            asked.at_least_one = false;
            jobs.push(Job { offset, deliveries, record });
        }
    }
    it.is_dirty |= it.window.skip(next..page.next.0);
    if let Some(Range { start, end }) = page.unreadable.filter(|_| jobs.is_empty()).map(|it| it.offsets) {
        let mut all = QueueRequest { records: end.0 - start.0, has_records: false, ..*asked };
        acquire(it, start.0..end.0, &mut all, now);
    }
    jobs
}

/// Returns the delivery count of the first record that it has acquired.
fn acquire(it: &mut Loaded, offsets: Range<i64>, asked: &mut QueueRequest, now: Duration) -> Option<u16> {
    let mut taking = asked.taking();
    it.window.acquire(offsets, BatchRecords::All, &mut taking, &it.settings.rules, now);
    asked.records = taking.wanted;
    asked.has_records = taking.has_records;
    taking.acquired.first().map(|it| it.deliveries)
}
