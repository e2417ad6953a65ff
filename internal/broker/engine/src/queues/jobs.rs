//! Acquires decoded records, for workers that cannot read batches.

use std::{ops::Range, time::Duration};

use ottla_coordinator::share::BatchRecords;
use ottla_records::{Offset, Record};

use super::{
    context::QueueError,
    fetch::{EMPTY_READS_MAX, QueueRequest},
    queue::{Loaded, Queue},
};
use crate::records::{Page, PageRequest, page_bytes};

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
            let page = self.context.reader.read(&self.log, request, decode).await?;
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
