//! Reads the records of a compressed batch one at a time: [`DecompressedRecords`].

use super::ConvertError;
use super::input::Input;
use crate::batch::{BatchError, Compression, RecordBatch};
use crate::compression::{Decompressor, Lz4Checksum};
use crate::memory::Memory;
use crate::varint;
use crate::walk::{Base, Body, Record};

/// The records of a compressed batch, one at a time.
pub(crate) struct DecompressedRecords<'a> {
    input: Input<'a>,
    base: Base,
    count: i32,
    index: i32,
    /// The size of the last returned record.
    given: usize,
}

impl<'a> DecompressedRecords<'a> {
    pub(crate) fn new(
        batch: &'a RecordBatch,
        compression: Compression,
        decompressor: &'a mut Decompressor,
        memory: &'a Memory,
    ) -> Result<Self, ConvertError> {
        let (header, payload) = (batch.header(), batch.payload());
        let count = header.record_count;
        if count < 0 {
            return Err(BatchError::RecordCount { count }.into());
        }
        let input = match compression {
            Compression::None => Input::Plain(payload),
            _ => Input::compressed(decompressor, compression, Lz4Checksum::Standard, payload, memory)?,
        };
        Ok(Self { input, base: Base::of(header), count, index: 0, given: 0 })
    }

    /// The next record; `None` after the last one.
    pub(crate) fn next(&mut self) -> Result<Option<Record<'_>>, ConvertError> {
        let base = self.base;
        Ok(self.next_encoded()?.map(|(_, body)| base.record(body)))
    }

    /// The next record with its encoded bytes; `None` after the last one.
    #[inline]
    pub(super) fn next_encoded(&mut self) -> Result<Option<(&[u8], Body<'_>)>, ConvertError> {
        self.input.skip(std::mem::take(&mut self.given));
        let (index, count) = (self.index, self.count);
        if index == count {
            let extra = self.input.peek(1)?.len();
            return if extra == 0 {
                Ok(None)
            } else {
                Err(BatchError::AfterLastRecord { extra, count }.into())
            };
        }
        let size = record_size(self.input.peek(5)?);
        let available = self.input.peek(size)?;
        let mut rest = available;
        let body =
            Body::read(&mut rest).map_err(|fault| BatchError::Record { index: index as u32, fault })?;
        self.index += 1;
        self.given = available.len() - rest.len();
        Ok(Some((&available[..self.given], body)))
    }
}

/// The size of the record that starts with `head`; 0 if it is invalid. In that case, reading the record
/// returns the error.
fn record_size(mut head: &[u8]) -> usize {
    let available = head.len();
    let length = varint::read_i32(&mut head).and_then(|length| usize::try_from(length).ok());
    length.map_or(0, |length| available - head.len() + length)
}
