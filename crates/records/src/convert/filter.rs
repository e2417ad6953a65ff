//! Removes records from a batch, as compaction does: [`BatchFilter`].

use std::ops::ControlFlow;

use bytes::Bytes;

use super::ConvertError;
use super::decompressed::DecompressedRecords;
use super::output::Output;
use crate::batch::{
    BatchError, BatchHeader, DELETE_HORIZON_FLAG, HEADER_SIZE, RecordBatch, RecordFault, SIZE_MAX,
    TimestampType, seal,
};
use crate::compression::{Decompressor, Lz4Checksum};
use crate::ids::{Offset, TimestampMs};
use crate::memory::Memory;
use crate::varint;
use crate::walk::{Base, Body, Record};

/// A decoder may take this much memory, even if the largest record would then not fit. It holds a window of 8 MiB.
const DECODER_BYTES_MIN: usize = 9 << 20;
/// The buffer for a record is at most this much larger than the record.
const BUFFER_SLACK_BYTES: usize = 64 << 10;

/// Gets the offset and the size of a record, and the record itself unless it is skipped.
type EachSized<'a> =
    dyn FnMut(Offset, usize, Option<&Record<'_>>) -> Result<ControlFlow<()>, ConvertError> + 'a;

/// The part of a record that decides whether compaction keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordKey<'a> {
    /// The record's offset.
    pub offset: Offset,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// False for a tombstone.
    pub has_value: bool,
}

/// Reads and rewrites batches of any codec. The caller must have checked their CRCs.
#[derive(Debug)]
pub struct BatchFilter {
    decompressor: Decompressor,
    memory_max: usize,
}

impl BatchFilter {
    /// A filter that uses at most `memory_max` bytes, besides a batch and a copy of it.
    #[must_use]
    pub fn new(memory_max: usize) -> Self {
        Self { decompressor: Decompressor::new(), memory_max }
    }

    /// Calls `each` with every record.
    ///
    /// # Errors
    ///
    /// If the records cannot be read within the memory, or their offsets do not ascend within the batch.
    pub fn for_each(
        &mut self,
        batch: &RecordBatch,
        each: &mut dyn FnMut(&Record<'_>),
    ) -> Result<(), ConvertError> {
        self.visit(batch, true, each)
    }

    /// Calls `each` with the key of every record. Unlike [`for_each`](Self::for_each), this needs no memory for large values.
    ///
    /// # Errors
    ///
    /// Those of [`for_each`](Self::for_each).
    pub fn for_each_key(
        &mut self,
        batch: &RecordBatch,
        each: &mut dyn FnMut(&RecordKey<'_>),
    ) -> Result<(), ConvertError> {
        self.visit(batch, false, &mut |record| {
            each(&RecordKey { offset: record.offset, key: record.key, has_value: record.value.is_some() });
        })
    }

    /// Changes the limit for the following calls.
    #[doc(hidden)]
    pub fn set_memory_max(&mut self, memory_max: usize) {
        self.memory_max = memory_max;
    }

    /// Calls `each` for every record, and leaves it memory for a copy. Skips a large record if it lies before `from` or
    /// exceeds `record_bytes_max`. Does not check the offsets.
    #[doc(hidden)]
    pub fn for_each_up_to(
        &mut self,
        batch: &RecordBatch,
        from: Offset,
        record_bytes_max: usize,
        each: &mut EachSized<'_>,
    ) -> Result<(), ConvertError> {
        let header = batch.header();
        let base = Base::of(batch.header());
        let memory = Memory::new(self.memory_max);
        let mut records =
            DecompressedRecords::new(batch, header.compression()?, &mut self.decompressor, &memory)?;
        // The first read chooses the decoder's window, which would otherwise take the memory of the record and its copy.
        let for_records = record_bytes_max.saturating_add(BUFFER_SLACK_BYTES).saturating_mul(2);
        let withheld = for_records.min(memory.left().saturating_sub(DECODER_BYTES_MIN));
        memory.take(withheld)?;
        records.peek_large()?;
        memory.give_back(withheld);
        loop {
            if let Some((offset_delta, size)) = records.peek_large()? {
                let offset = header.base_offset.plus(offset_delta.into());
                if offset < from || size > record_bytes_max {
                    if each(offset, size, None)?.is_break() {
                        return Ok(());
                    }
                    records.skip(size)?;
                    continue;
                }
            }
            let Some((bytes, body)) = records.next_encoded()? else { return Ok(()) };
            if bytes.len() > memory.left() {
                return Err(ConvertError::Memory);
            }
            let record = base.record(body);
            if each(record.offset, bytes.len(), Some(&record))?.is_break() {
                return Ok(());
            }
        }
    }

    fn visit(
        &mut self,
        batch: &RecordBatch,
        needs_values: bool,
        each: &mut dyn FnMut(&Record<'_>),
    ) -> Result<(), ConvertError> {
        let header = batch.header();
        let memory = Memory::new(self.memory_max);
        let mut records =
            DecompressedRecords::new(batch, header.compression()?, &mut self.decompressor, &memory)?;
        let base = Base::of(header);
        let mut index = 0;
        let mut last = -1;
        while let Some((_, body)) =
            if needs_values { records.next_encoded()? } else { records.next_start()? }
        {
            let offset_delta = body.offset_delta;
            if offset_delta <= last || offset_delta > header.last_offset_delta {
                return Err(
                    BatchError::Record { index, fault: RecordFault::OffsetDelta { offset_delta } }.into()
                );
            }
            index += 1;
            last = offset_delta;
            each(&base.record(body));
        }
        Ok(())
    }

    /// The batch with only the records for which `kept` is true. Offsets, timestamps and the codec stay. With a `horizon`, the
    /// batch says that its tombstones may go at that time (KIP-534).
    ///
    /// # Errors
    ///
    /// If the records cannot be read or compressed within the memory.
    pub fn retain(
        &mut self,
        batch: &RecordBatch,
        kept: &[bool],
        horizon: Option<TimestampMs>,
    ) -> Result<Bytes, ConvertError> {
        let old = batch.header();
        let compression = batch.header().compression()?;
        let mut new = BatchHeader { record_count: 0, ..*old };
        if let Some(horizon) = horizon {
            new.base_timestamp = horizon;
            new.attributes = old.attributes | DELETE_HORIZON_FLAG;
        }
        // Timestamps that count from the horizon are longer.
        let size = old.length + old.length / 8;
        let memory = Memory::new(self.memory_max.saturating_add(size));
        let mut output = Output::new(compression, Lz4Checksum::Standard, HEADER_SIZE, size, &memory)?;
        let mut records = DecompressedRecords::new(batch, compression, &mut self.decompressor, &memory)?;
        let mut newest = TimestampMs::NONE;
        let mut head = Vec::new();
        for is_kept in kept {
            let Some((bytes, body)) = records.next_start()?.filter(|_| *is_kept) else { continue };
            new.record_count += 1;
            newest = newest.max(body.timestamp(old.base_timestamp));
            if horizon.is_none() {
                output.extend(bytes)?;
            } else {
                let shift = old.base_timestamp.0.wrapping_sub(new.base_timestamp.0);
                let rest = shift_time(bytes, &body, shift, &mut head).ok_or(ConvertError::TooLarge)?;
                output.extend(&head)?;
                output.extend(rest)?;
            }
            records.pass_rest(&mut |piece| output.extend(piece))?;
        }
        if old.timestamp_type() == TimestampType::CreateTime {
            new.max_timestamp = newest;
        }
        let mut bytes = output.finish_pending()?;
        if bytes.len() > SIZE_MAX {
            return Err(ConvertError::TooLarge);
        }
        seal(new, &mut bytes);
        Ok(bytes.into())
    }
}

/// Adds `shift` to the timestamp delta of a record. Writes the new start of the record to `head`, and returns the rest.
fn shift_time<'a>(mut record: &'a [u8], body: &Body<'_>, shift: i64, head: &mut Vec<u8>) -> Option<&'a [u8]> {
    let length = usize::try_from(varint::read_i32(&mut record)?).ok()?;
    let (attributes, mut rest) = record.split_first()?;
    varint::read_i64(&mut rest)?;
    let delta = body.timestamp_delta.wrapping_add(shift);
    // `record` may end before the value.
    let after_delta = length.checked_sub(record.len() - rest.len())?;
    head.clear();
    varint::write_i32(i32::try_from(1 + varint::size_of_i64(delta) + after_delta).ok()?, head);
    head.push(*attributes);
    varint::write_i64(delta, head);
    Some(rest)
}
