//! The codecs of a job, within its memory. `internal/clippy.toml` forbids the rest of the broker to call them directly.

#![allow(clippy::disallowed_methods, reason = "the lint keeps the codecs in this file")]

use std::{cell::Cell, ops::ControlFlow};

use bytes::Bytes;
use ottla_records::{
    BatchError, BatchHeader, Compression, ConvertError, Level, MessageFormat, Offset, ProduceLimits, Record,
    RecordBatch, RecordFault, TimestampMs, check_produced,
    convert::{self, BatchFilter, DECOMPRESSED_MAX, RecordKey},
};

use super::limits::{HEADROOM_BYTES, RecordTooLarge, WorkerLimits};

/// A network thread may work on this many uncompressed bytes, which takes less than a millisecond.
pub const INLINE_BYTES: usize = 64 << 10;
/// Each job gets at least this much memory.
pub(super) const JOB_BYTES_MIN: usize = 1 << 20;
/// A compacted topic accepts a batch only if its check leaves this much memory, because compaction also needs an encoder.
const COMPACTION_MARGIN_BYTES: usize = 4 << 20;

thread_local! {
    static ARE_CODECS_FORBIDDEN: Cell<bool> = const { Cell::new(false) };
}

/// Marks a thread that serves sockets. Debug builds then panic if it compresses or decompresses records.
pub fn forbid_codecs_on_this_thread() {
    ARE_CODECS_FORBIDDEN.set(true);
}

type EachRecord<'a> = dyn FnMut(Result<&Record<'_>, RecordTooLarge>) -> ControlFlow<()> + 'a;

/// One attempt of a job. Its methods fail with [`ConvertError::Memory`] if they need more memory than it has left.
#[derive(Debug)]
pub struct Worker {
    limits: WorkerLimits,
    bytes_left: usize,
    is_last_attempt: bool,
    filter: BatchFilter,
}

impl Worker {
    /// A worker outside the pools, for up to [`INLINE_BYTES`] that need no codec.
    pub fn inline() -> Self {
        Self::new(WorkerLimits::default(), JOB_BYTES_MIN, false)
    }

    pub(super) fn new(limits: WorkerLimits, bytes: usize, is_last_attempt: bool) -> Self {
        Self { limits, bytes_left: bytes, is_last_attempt, filter: BatchFilter::new(bytes) }
    }

    /// The memory that the job may still allocate.
    pub fn bytes_left(&self) -> usize {
        self.bytes_left
    }

    /// Whether the job has the most memory that it can get.
    pub fn is_last_attempt(&self) -> bool {
        self.is_last_attempt
    }

    /// See [`WorkerLimits::record_bytes_max`].
    pub fn record_bytes_max(&self) -> usize {
        self.limits.record_bytes_max
    }

    /// Counts bytes that the job is about to allocate.
    pub fn take(&mut self, bytes: usize) -> Result<(), ConvertError> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(ConvertError::Memory)?;
        Ok(())
    }

    /// Counts bytes that the job has freed.
    pub fn give_back(&mut self, bytes: usize) {
        self.bytes_left += bytes;
    }

    /// Calls `each` with the records from the offset `from` on, until it breaks. It has memory for one copy of the current
    /// record. The caller must have checked the CRC.
    pub fn for_each(
        &mut self,
        batch: &RecordBatch,
        from: Offset,
        each: &mut EachRecord<'_>,
    ) -> Result<(), ConvertError> {
        let header = batch.header();
        let bytes_max = self.largest_record_in(batch.header(), HEADROOM_BYTES);
        let mut index = 0;
        let mut next = header.base_offset;
        let read = self.filter(batch).for_each_up_to(batch, from, bytes_max, &mut |offset, bytes, record| {
            if offset < next || offset > header.last_offset() {
                let offset_delta = (offset.0 - header.base_offset.0) as i32;
                return Err(
                    BatchError::Record { index, fault: RecordFault::OffsetDelta { offset_delta } }.into()
                );
            }
            index += 1;
            next = offset.plus(1);
            if offset < from {
                return Ok(ControlFlow::Continue(()));
            }
            Ok(each(record.ok_or_else(|| RecordTooLarge::new(offset, bytes))))
        });
        self.report_unread(read, header, next.max(from), each)
    }

    /// Like [`for_each`](Self::for_each) for a producer's batch, which it checks first. Its records get no headroom. The
    /// offset in an error is the base offset plus the record's index.
    pub fn read_produced(
        &mut self,
        batch: &Bytes,
        limits: &ProduceLimits,
        each: &mut EachRecord<'_>,
    ) -> Result<(), ConvertError> {
        let header = check_produced(batch, limits)?.header;
        let bytes_max = self.largest_record_in(&header, 0);
        let batch = RecordBatch::parse(batch.clone())?;
        let limit = DECOMPRESSED_MAX.max(header.length).max(self.record_bytes_max());
        let mut next = header.base_offset;
        let mut total = 0;
        let read = self.filter(&batch).for_each_up_to(
            &batch,
            Offset(i64::MIN),
            bytes_max,
            &mut |_, bytes, record| {
                let flow = each(record.ok_or_else(|| RecordTooLarge::new(next, bytes)));
                next = next.plus(1);
                total = bytes.saturating_add(total);
                if flow.is_continue() && total > limit {
                    Err(ConvertError::Decompressed { limit })
                } else {
                    Ok(flow)
                }
            },
        );
        self.report_unread(read, &header, next, each)
    }

    /// See [`BatchFilter::for_each_key`].
    pub fn for_each_key(
        &mut self,
        batch: &RecordBatch,
        each: &mut dyn FnMut(&RecordKey<'_>),
    ) -> Result<(), ConvertError> {
        self.filter(batch).for_each_key(batch, each)
    }

    /// See [`BatchFilter::retain`]. The result does not count.
    pub fn retain(
        &mut self,
        batch: &RecordBatch,
        kept: &[bool],
        horizon: Option<TimestampMs>,
    ) -> Result<Bytes, ConvertError> {
        self.filter(batch).retain(batch, kept, horizon)
    }

    /// See [`ottla_records::find_by_time`].
    pub fn find_by_time(
        &self,
        batch: &RecordBatch,
        from: Offset,
        at: TimestampMs,
    ) -> Result<Option<(Offset, TimestampMs)>, ConvertError> {
        check_thread(batch.bytes());
        ottla_records::find_by_time(batch, from, at, self.bytes_left)
    }

    /// See [`ottla_records::greatest_timestamp`].
    pub fn greatest_timestamp(&self, batch: &RecordBatch, from: Offset) -> Result<TimestampMs, ConvertError> {
        check_thread(batch.bytes());
        ottla_records::greatest_timestamp(batch, from, self.bytes_left)
    }

    /// See [`convert::upgrade`].
    pub fn upgrade(&mut self, messages: &Bytes) -> Result<Bytes, ConvertError> {
        self.convert(messages, &|bytes| convert::upgrade(messages, bytes))
    }

    /// See [`convert::downgrade`].
    pub fn downgrade(
        &mut self,
        batch: &RecordBatch,
        format: MessageFormat,
        from: Offset,
    ) -> Result<Bytes, ConvertError> {
        self.convert(batch.bytes(), &|bytes| convert::downgrade(batch, format, from, bytes))
    }

    /// See [`convert::recompress`].
    pub fn recompress(&mut self, batch: &RecordBatch, level: Level) -> Result<Bytes, ConvertError> {
        self.convert(batch.bytes(), &|bytes| convert::recompress(batch, level, bytes))
    }

    /// See [`convert::recompress_produced`].
    pub fn recompress_produced(
        &mut self,
        batch: &Bytes,
        level: Level,
        limits: &ProduceLimits,
    ) -> Result<Bytes, ConvertError> {
        let margin = self.compaction_margin(limits);
        self.convert(batch, &|bytes| convert::recompress_produced(batch, level, limits, bytes - margin))
    }

    /// See [`convert::check_all_records`].
    pub fn check_all_records(
        &mut self,
        batch: &Bytes,
        limits: &ProduceLimits,
    ) -> Result<Bytes, ConvertError> {
        let margin = self.compaction_margin(limits);
        self.convert(batch, &|bytes| convert::check_all_records(batch, limits, bytes - margin))
    }

    /// Runs a conversion with the memory that is left, and counts its result if that is a new buffer.
    fn convert(
        &mut self,
        input: &Bytes,
        convert: &dyn Fn(usize) -> Result<Bytes, ConvertError>,
    ) -> Result<Bytes, ConvertError> {
        check_thread(input);
        // This frees the window of the last batch. The conversion has its own decoder.
        self.filter = BatchFilter::new(0);
        let output = convert(self.bytes_left)?;
        check_thread(&output);
        if output.as_ptr() != input.as_ptr() {
            self.take(output.len())?;
        }
        Ok(output)
    }

    fn compaction_margin(&self, limits: &ProduceLimits) -> usize {
        if limits.key_required && self.is_last_attempt {
            COMPACTION_MARGIN_BYTES.min(self.bytes_left)
        } else {
            0
        }
    }

    fn largest_record_in(&self, header: &BatchHeader, headroom: usize) -> usize {
        let decompressed = self.record_bytes_max() + headroom;
        match header.compression() {
            // Only the copy needs memory.
            Ok(Compression::None) if self.is_last_attempt => self.bytes_left.max(decompressed),
            Ok(Compression::None) => usize::MAX,
            _ => decompressed,
        }
    }

    fn filter(&mut self, batch: &RecordBatch) -> &mut BatchFilter {
        check_thread(batch.bytes());
        self.filter.set_memory_max(self.bytes_left);
        &mut self.filter
    }

    /// If even the last attempt lacks memory, `each` gets one error for the records from `offset` on.
    fn report_unread(
        &self,
        read: Result<(), ConvertError>,
        header: &BatchHeader,
        offset: Offset,
        each: &mut EachRecord<'_>,
    ) -> Result<(), ConvertError> {
        if !self.is_last_attempt || read != Err(ConvertError::Memory) {
            return read;
        }
        if offset <= header.last_offset() {
            let _ = each(Err(RecordTooLarge { offset, ..self.limits.batch_too_large(header) }));
        }
        Ok(())
    }
}

fn check_thread(records: &[u8]) {
    debug_assert!(
        !(ARE_CODECS_FORBIDDEN.get() && is_compressed(records)),
        "a codec runs on a network thread"
    );
}

fn is_compressed(records: &[u8]) -> bool {
    if convert::is_message_set(records) {
        return convert::is_compressed(records);
    }
    BatchHeader::parse(records)
        .is_ok_and(|header| header.compression().is_ok_and(|it| it != Compression::None))
}
