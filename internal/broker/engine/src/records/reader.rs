//! Opens stored records for the broker's own readers: MQTT, queues, schedules and searches.
//!
//! A read begins with little memory. If a record needs more, the read continues there as a large job. So the caller sees each
//! record once. [`crate::topics::read`] decides which batches are visible.

use std::{
    mem,
    ops::{ControlFlow, Range},
    sync::Arc,
};

use ottla_budget::{
    DECODER_BYTES, INLINE_BYTES, JobError, RecordTooLarge, RecordWorkers, UnreadableBatch, Worker,
    WorkerLimits,
};
use ottla_health::catalogue::RECORD_TOO_LARGE;
use ottla_records::{BatchHeader, Compression, ConvertError, Offset, Record, RecordBatch};
use ottla_storage::{
    Log, Read, ReadError, ReadPiece,
    conditions::{Case, Conditions},
};

use super::page::{Page, PageRequest, Unreadable};
use crate::topics::read::{Covered, VisibleRead, read_visible};

/// The overhead of a record and of a header in a page, in bytes.
const RECORD_BYTES: usize = 128;
const HEADER_BYTES: usize = 5;

/// Gets each record with its batch. To skip unreadable records, it continues.
type Visitor<'a> = dyn FnMut(Result<(&Record<'_>, &RecordBatch), Unreadable>) -> ControlFlow<()> + 'a;

/// May return the same batch without compression. The read then takes the records from there.
type PlainCopy<'a> = dyn FnMut(&mut Worker, &RecordBatch) -> Option<RecordBatch> + 'a;

#[derive(Clone)]
pub struct RecordReader {
    workers: RecordWorkers,
    conditions: Conditions,
}

/// The state of a read between its attempts.
struct Cursor {
    reader: RecordReader,
    log: Arc<dyn Log>,
    read: VisibleRead,
    /// The offsets that the visitor has yet to see.
    rest: Range<Offset>,
}

#[derive(Clone, Copy, PartialEq)]
enum Thread {
    Network,
    Blocking,
}

/// Why an attempt has ended early.
enum AttemptError {
    NeedsLargerJob,
    Read(ReadError),
}

impl RecordReader {
    pub(crate) fn new(workers: RecordWorkers, conditions: Conditions) -> Self {
        Self { workers, conditions }
    }

    /// A reader for loading the broker's own state, which it may have written with a larger budget.
    pub fn for_own_state(&self) -> Self {
        let limits = WorkerLimits { large: u32::MAX as usize, ..self.workers.limits() };
        Self::new(RecordWorkers::new(limits), self.conditions.clone())
    }

    /// Reads a page from the start of the offsets. `convert` may copy its record once, and must not wait.
    pub async fn read<T: Send + 'static>(
        &self,
        log: &Arc<dyn Log>,
        request: PageRequest,
        mut convert: impl FnMut(&Record<'_>) -> Option<T> + Send + 'static,
    ) -> Result<Page<T>, ReadError> {
        self.read_with_headers(log, request, move |record, _| convert(record)).await
    }

    /// Like [`read`](Self::read), but `convert` also gets the header of the record's batch.
    pub(crate) async fn read_with_headers<T: Send + 'static>(
        &self,
        log: &Arc<dyn Log>,
        request: PageRequest,
        mut convert: impl FnMut(&Record<'_>, &BatchHeader) -> Option<T> + Send + 'static,
    ) -> Result<Page<T>, ReadError> {
        let PageRequest { offsets, isolation, read_bytes, bytes_max, items_max } = request;
        let read = read_visible(log, offsets, read_bytes, isolation).await?;
        // A read of `INLINE_BYTES` may end with a whole batch.
        let is_small = read.bytes() <= 2 * INLINE_BYTES && read.is_in_memory();
        let usual_bytes = self.usual_bytes(read.bytes());
        let rest = read.offsets();
        let mut page = Page { deleted: read.deleted(), ..Page::empty(rest.end) };
        let mut bytes = 0;
        let mut cursor = Cursor { reader: self.clone(), log: log.clone(), read, rest };
        let mut fill = move |worker: &mut Worker, thread| {
            let covered = cursor.advance(worker, thread, &mut |_, _| None, &mut |found| {
                match found.map(|(record, batch)| (record, convert(record, batch.header()))) {
                    Ok((_, None)) => page.rejected += 1,
                    Ok((record, Some(item))) => {
                        page.items.push(item);
                        bytes += page_bytes(record);
                        if bytes >= bytes_max || page.items.len() >= items_max {
                            page.next = record.offset.plus(1);
                            return ControlFlow::Break(());
                        }
                    }
                    Err(unreadable) => {
                        page.next = unreadable.offsets.start;
                        page.unreadable = Some(unreadable);
                        return ControlFlow::Break(());
                    }
                }
                ControlFlow::Continue(())
            })?;
            page.next = page.next.min(covered.offsets.end);
            Ok::<_, AttemptError>(mem::replace(&mut page, Page::empty(Offset::ZERO)))
        };
        Ok(match is_small.then(|| fill(&mut Worker::inline(), Thread::Network)) {
            None | Some(Err(AttemptError::NeedsLargerJob)) => {
                self.workers.run(usual_bytes, move |worker| fill(worker, Thread::Blocking)).await?
            }
            Some(page) => page?,
        })
    }

    /// Visits the records of a read that are within `offsets`, on the caller's thread. It takes the pools' memory only if the
    /// caller's own worker has too little. The visitor must wait for no client and no log. Only the caller's worker asks for a
    /// `plain_copy` of each batch.
    pub fn visit_blocking(
        &self,
        own: &mut Worker,
        log: &Arc<dyn Log>,
        read: VisibleRead,
        offsets: Range<Offset>,
        plain_copy: &mut PlainCopy<'_>,
        visitor: &mut Visitor<'_>,
    ) -> Result<Covered, ReadError> {
        let mut cursor = Cursor { reader: self.clone(), log: log.clone(), read, rest: offsets };
        Ok(match cursor.advance(own, Thread::Blocking, plain_copy, visitor) {
            Err(AttemptError::NeedsLargerJob) => {
                let job =
                    |worker: &mut Worker| cursor.advance(worker, Thread::Blocking, &mut |_, _| None, visitor);
                self.workers.run_blocking(usize::MAX, job)?
            }
            covered => covered?,
        })
    }

    /// The first `max` offsets from `start` on that have a record in the batch at a position of a read. The size of the values
    /// does not matter. `None` if the batch cannot be decoded.
    pub(crate) async fn offsets_in(
        &self,
        mut read: Read,
        position: usize,
        header: BatchHeader,
        start: Offset,
        max: usize,
    ) -> Result<Option<Vec<i64>>, ReadError> {
        let list = move |worker: &mut Worker, read: &Read| {
            worker.take(header.length)?;
            let mut batch = vec![0; header.length];
            let mut offsets = Vec::new();
            if let Err(error) = ReadPiece::copy(&read.pieces, position, &mut batch) {
                return Ok(Err(error));
            }
            let batch = RecordBatch::parse(batch.into())?;
            batch.check_crc()?;
            worker.for_each_key(&batch, &mut |record| {
                offsets.extend((record.offset >= start && offsets.len() < max).then_some(record.offset.0));
            })?;
            Ok::<_, ConvertError>(Ok(offsets))
        };
        let job = move |worker: &mut Worker| list(worker, &read).inspect_err(|_| read.release_arena());
        self.workers.run(self.usual_bytes(header.length), job).await.ok().transpose()
    }

    /// The first job fits into the reserve for small jobs, which no writer holds. See [`Read::release_arena`].
    fn usual_bytes(&self, stored_bytes: usize) -> usize {
        (stored_bytes + DECODER_BYTES).min(self.workers.limits().small)
    }
}

impl Cursor {
    /// Visits the rest of the records, until the visitor breaks.
    fn advance(
        &mut self,
        worker: &mut Worker,
        thread: Thread,
        plain_copy: &mut PlainCopy<'_>,
        visitor: &mut Visitor<'_>,
    ) -> Result<Covered, AttemptError> {
        let bytes = self.read.bytes();
        let covered = match worker.take(bytes) {
            Ok(()) => {
                let covered = self.visit_batches(worker, thread, plain_copy, visitor);
                worker.give_back(bytes);
                covered
            }
            Err(_) if worker.is_last_attempt() => {
                // A read of this size has only one batch.
                let (header, covered) = self.read.pass_first_batch()?;
                if let Some(header) = header {
                    let _ =
                        self.report_too_large(self.reader.workers.limits().batch_too_large(&header), visitor);
                }
                Ok(covered)
            }
            Err(_) => Err(AttemptError::NeedsLargerJob),
        };
        if thread == Thread::Blocking && matches!(covered, Err(AttemptError::NeedsLargerJob)) {
            self.read.stored.iter_mut().for_each(Read::release_arena);
        }
        covered
    }

    fn visit_batches(
        &mut self,
        worker: &mut Worker,
        thread: Thread,
        plain_copy: &mut PlainCopy<'_>,
        visitor: &mut Visitor<'_>,
    ) -> Result<Covered, AttemptError> {
        let mut batches = self.read.load()?;
        let mut flow = ControlFlow::Continue(());
        while flow.is_continue()
            && let Some(batch) = batches.next()
        {
            let offset = batches.covered.offsets.end;
            let batch =
                batch.map_err(|error| ReadError::Damaged { offset, detail: error.to_string().into() })?;
            let header = batch.header();
            if header.next_offset() <= self.rest.start {
                continue;
            } else if thread == Thread::Network && header.compression() != Ok(Compression::None) {
                return Err(AttemptError::NeedsLargerJob);
            }
            let plain = plain_copy(worker, &batch);
            let visited = worker.for_each(plain.as_ref().unwrap_or(&batch), self.rest.start, &mut |found| {
                flow = match found {
                    Ok(record) if record.offset >= self.rest.end => ControlFlow::Break(()),
                    Ok(record) => {
                        self.rest.start = record.offset.plus(1);
                        visitor(Ok((record, &batch)))
                    }
                    Err(error) => self.report_too_large(error, visitor),
                };
                if self.rest.is_empty() { ControlFlow::Break(()) } else { flow }
            });
            match visited {
                Ok(()) => {}
                Err(ConvertError::Memory) => return Err(AttemptError::NeedsLargerJob),
                Err(error) => {
                    let fault = UnreadableBatch::Invalid(header.base_offset, error);
                    flow = self.report(header.base_offset..header.next_offset(), fault, visitor);
                }
            }
        }
        Ok(batches.covered)
    }

    fn report_too_large(&mut self, error: RecordTooLarge, visitor: &mut Visitor<'_>) -> ControlFlow<()> {
        self.report(error.offset..error.next, UnreadableBatch::TooLarge(error), visitor)
    }

    /// Tells the visitor of unreadable records, if it wants any of them.
    fn report(
        &mut self,
        offsets: Range<Offset>,
        fault: UnreadableBatch,
        visitor: &mut Visitor<'_>,
    ) -> ControlFlow<()> {
        let offsets = offsets.start.max(self.rest.start)..offsets.end.min(self.rest.end);
        self.rest.start = self.rest.start.max(offsets.end);
        if offsets.is_empty() {
            return ControlFlow::Continue(());
        }
        let log = self.log.name();
        if let UnreadableBatch::TooLarge(error) = &fault {
            self.reader.conditions.raise(&RECORD_TOO_LARGE, Case::of_log(&log, error));
        }
        visitor(Err(Unreadable { offsets, log, fault }))
    }
}

impl JobError for AttemptError {
    fn needs_memory(&self) -> bool {
        matches!(self, Self::NeedsLargerJob)
    }
}

impl From<ReadError> for AttemptError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl From<AttemptError> for ReadError {
    fn from(error: AttemptError) -> Self {
        match error {
            AttemptError::Read(error) => error,
            AttemptError::NeedsLargerJob => Self::Failed(ConvertError::Memory.to_string().into()),
        }
    }
}

/// The bytes that a record counts in a page.
pub(crate) fn page_bytes(record: &Record<'_>) -> usize {
    let len = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers: usize = record.headers.clone().map(|it| HEADER_BYTES + it.key.len() + len(it.value)).sum();
    RECORD_BYTES + len(record.key) + len(record.value) + headers
}
