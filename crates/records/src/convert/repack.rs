//! Puts stored records into new batches, as a producer would send them: [`Repacker`].

use std::{mem, ops::Range};

use bytes::Bytes;

use super::ConvertError;
use super::decompressed::DecompressedRecords;
use super::output::Output;
use crate::batch::{BatchError, BatchHeader, Compression, HEADER_SIZE, RecordBatch, RecordFault, seal};
use crate::compression::{Decompressor, Lz4Checksum};
use crate::ids::{LeaderEpoch, Offset, TimestampMs};
use crate::memory::Memory;
use crate::varint;
use crate::walk::Base;

/// The most bytes that a record grows by: a longer length, timestamp and offset.
const GROWTH_MAX: usize = 16;

/// A new batch. Its records have consecutive offsets, from that of the first.
#[derive(Clone, Debug)]
pub struct Repacked {
    /// The batch.
    pub bytes: Bytes,
    /// The offsets that its records had.
    pub offsets: Range<Offset>,
    /// The number of its records.
    pub records: i32,
}

/// Joins and splits batches. Keys, values, headers, timestamps and codecs stay.
#[derive(Debug)]
pub struct Repacker {
    decompressor: Decompressor,
    batches: NewBatches,
}

#[derive(Debug)]
struct NewBatches {
    size_max: usize,
    memory_max: usize,
    keeps_offsets: bool,
    /// The header of the open batch.
    header: BatchHeader,
    /// Its uncompressed records.
    records: Vec<u8>,
    /// The old offset after the last record.
    next: Offset,
    closed: Vec<Repacked>,
    closed_bytes: usize,
}

impl Repacker {
    /// A new batch has one record, or at most `size_max` bytes before compression. With `keeps_offsets`, it also ends at a
    /// gap. Decompression and the new batches may each take `memory_max` bytes.
    #[must_use]
    pub fn new(size_max: usize, memory_max: usize, keeps_offsets: bool) -> Self {
        let header = BatchHeader::empty(Offset::ZERO, 1, LeaderEpoch::NONE);
        let next = Offset::ZERO;
        let batches = NewBatches {
            size_max,
            memory_max,
            keeps_offsets,
            header,
            records: Vec::new(),
            next,
            closed: Vec::new(),
            closed_bytes: 0,
        };
        Self { decompressor: Decompressor::new(), batches }
    }

    /// Adds the records of a batch, from the offset `start` on. The caller must have checked its CRC.
    ///
    /// # Errors
    ///
    /// If the records cannot be read within the memory, or their offsets do not ascend within the batch.
    pub fn push(&mut self, batch: &RecordBatch, start: Offset) -> Result<(), ConvertError> {
        let header = batch.header();
        let memory = Memory::new(self.batches.memory_max);
        let base = Base::of(header);
        let compression = header.compression()?;
        let mut records = DecompressedRecords::new(batch, compression, &mut self.decompressor, &memory)?;
        let mut index = 0;
        let mut last = -1;
        while let Some((bytes, body)) = records.next_encoded()? {
            let offset_delta = body.offset_delta;
            let record = base.record(body);
            let invalid = |fault| BatchError::Record { index, fault };
            if offset_delta <= last || offset_delta > header.last_offset_delta {
                return Err(invalid(RecordFault::OffsetDelta { offset_delta }).into());
            }
            if record.offset >= start {
                let content = content(bytes).ok_or(invalid(RecordFault::Layout))?;
                self.batches.add(compression, record.offset, record.timestamp, content)?;
            }
            index += 1;
            last = offset_delta;
        }
        Ok(())
    }

    /// Returns the records since the last call.
    ///
    /// # Errors
    ///
    /// If they cannot be compressed within the memory.
    pub fn take(&mut self) -> Result<Vec<Repacked>, ConvertError> {
        self.batches.close()?;
        Ok(mem::take(&mut self.batches.closed))
    }
}

impl NewBatches {
    fn add(
        &mut self,
        compression: Compression,
        offset: Offset,
        time: TimestampMs,
        content: &[u8],
    ) -> Result<(), ConvertError> {
        let is_full = HEADER_SIZE + self.records.len() + GROWTH_MAX + content.len() > self.size_max;
        if is_full
            || self.header.attributes != compression as i16
            || (self.keeps_offsets && offset != self.next)
        {
            self.close()?;
        }
        if self.records.is_empty() {
            self.header = BatchHeader {
                attributes: compression as i16,
                base_offset: offset,
                base_timestamp: time,
                max_timestamp: time,
                record_count: 0,
                ..self.header
            };
        }
        let Self { header, records, .. } = self;
        let index = header.record_count;
        let delta = time.0.wrapping_sub(header.base_timestamp.0);
        let length = 1 + varint::size_of_i64(delta) + varint::size_of_i64(index.into()) + content.len();
        varint::write_i32(i32::try_from(length).map_err(|_| ConvertError::TooLarge)?, records);
        records.push(0);
        varint::write_i64(delta, records);
        varint::write_i32(index, records);
        records.extend_from_slice(content);
        header.last_offset_delta = index;
        header.record_count = index + 1;
        header.max_timestamp = header.max_timestamp.max(time);
        self.next = offset.plus(1);
        Ok(())
    }

    fn close(&mut self) -> Result<(), ConvertError> {
        if self.records.is_empty() {
            return Ok(());
        }
        let memory = Memory::new(self.memory_max.saturating_sub(self.closed_bytes));
        let size = HEADER_SIZE + self.records.len();
        let mut output =
            Output::new(self.header.compression()?, Lz4Checksum::Standard, HEADER_SIZE, size, &memory)?;
        output.extend(&self.records)?;
        let mut bytes = output.finish_pending()?;
        bytes.shrink_to_fit();
        seal(self.header, &mut bytes);
        self.records.clear();
        self.closed_bytes += bytes.len() + size_of::<Repacked>();
        self.closed.push(Repacked {
            bytes: bytes.into(),
            offsets: self.header.base_offset..self.next,
            records: self.header.record_count,
        });
        Ok(())
    }
}

/// The key, value and headers of an encoded record.
fn content(mut record: &[u8]) -> Option<&[u8]> {
    varint::read_i32(&mut record)?;
    let (_attributes, mut rest) = record.split_first()?;
    varint::read_i64(&mut rest)?;
    varint::read_i32(&mut rest)?;
    Some(rest)
}
