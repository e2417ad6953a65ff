//! The output of a conversion, which is compressed piece by piece: [`Output`].

use bytes::Bytes;

use super::{ConvertError, usual_memory};
use crate::batch::Compression;
use crate::compression::{Encode, Level, Lz4Checksum, PART_SIZE, encoder_size, encoder_within};
use crate::memory::Memory;

/// Compresses records as they arrive, and only keeps the compressed bytes.
pub(super) struct Output<'a> {
    compression: Compression,
    encoder: Box<dyn Encode>,
    /// Space for a header, and after it the compressed records.
    bytes: Vec<u8>,
    /// Records that [`Output::extend`] has not compressed yet: less than one part.
    pending: Vec<u8>,
    memory: &'a Memory,
}

impl<'a> Output<'a> {
    /// An output with `head_size` bytes for a header at its start. `size` is the expected number of bytes
    /// after it.
    pub(super) fn new(
        level: impl Into<Level>,
        checksum: Lz4Checksum,
        head_size: usize,
        size: usize,
        memory: &'a Memory,
    ) -> Result<Self, ConvertError> {
        let level = level.into();
        let compression = level.compression();
        let bytes_max = memory.left().saturating_sub(usual_memory(size));
        memory.take(encoder_size(level, bytes_max))?;
        let mut encoder = encoder_within(level, checksum, bytes_max)?;
        let mut bytes = Vec::new();
        memory.reserve(&mut bytes, head_size + size)?;
        bytes.resize(head_size, 0);
        encoder.start(&mut bytes, memory).map_err(|fault| ConvertError::encode(compression, fault))?;
        Ok(Self { compression, encoder, bytes, pending: Vec::new(), memory })
    }

    pub(super) fn compression(&self) -> Compression {
        self.compression
    }

    /// Compresses all complete parts in `records` after the first `from` bytes, and removes them from there.
    #[inline]
    pub(super) fn take_parts(&mut self, records: &mut Vec<u8>, from: usize) -> Result<(), ConvertError> {
        if records.len() - from < PART_SIZE { Ok(()) } else { self.compress_parts(records, from) }
    }

    fn compress_parts(&mut self, records: &mut Vec<u8>, from: usize) -> Result<(), ConvertError> {
        let parts = (records.len() - from) / PART_SIZE * PART_SIZE;
        for part in records[from..from + parts].chunks(PART_SIZE) {
            self.write(part)?;
        }
        records.drain(from..from + parts);
        Ok(())
    }

    /// Compresses one part.
    pub(super) fn write(&mut self, part: &[u8]) -> Result<(), ConvertError> {
        self.encoder
            .write(part, &mut self.bytes, self.memory)
            .map_err(|fault| ConvertError::encode(self.compression, fault))
    }

    /// Compresses records of any size.
    #[inline]
    pub(super) fn extend(&mut self, records: &[u8]) -> Result<(), ConvertError> {
        if self.pending.len() + records.len() < PART_SIZE {
            self.memory.reserve(&mut self.pending, records.len())?;
            self.pending.extend_from_slice(records);
            return Ok(());
        }
        self.compress_pending(records)
    }

    fn compress_pending(&mut self, records: &[u8]) -> Result<(), ConvertError> {
        let mut part = std::mem::take(&mut self.pending);
        let (first, rest) = records.split_at(PART_SIZE - part.len());
        self.memory.reserve(&mut part, first.len())?;
        part.extend_from_slice(first);
        self.write(&part)?;
        let (parts, remainder) = rest.as_chunks::<PART_SIZE>();
        part.clear();
        part.extend_from_slice(remainder);
        self.pending = part;
        parts.iter().try_for_each(|part| self.write(part))
    }

    /// Compresses what [`Output::extend`] has left, and returns the same as [`Output::finish`].
    pub(super) fn finish_pending(mut self) -> Result<Vec<u8>, ConvertError> {
        let pending = std::mem::take(&mut self.pending);
        self.finish(&pending)
    }

    /// Compresses the last records. Returns the space for the header, followed by all compressed bytes.
    pub(super) fn finish(mut self, records: &[u8]) -> Result<Vec<u8>, ConvertError> {
        self.encoder
            .finish(records, &mut self.bytes, self.memory)
            .map_err(|fault| ConvertError::encode(self.compression, fault))?;
        Ok(self.bytes)
    }
}

/// Removes the unused capacity of a result, if there is memory for a copy.
pub(super) fn trim(bytes: Vec<u8>, memory: &Memory) -> Bytes {
    let wasted = bytes.capacity() - bytes.len();
    if wasted > bytes.len() / 8 && bytes.len() <= memory.left() {
        Bytes::copy_from_slice(&bytes)
    } else {
        Bytes::from(bytes)
    }
}
