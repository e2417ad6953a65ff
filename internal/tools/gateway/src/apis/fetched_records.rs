//! Converts the fetched records of a partition to a format that the client can read.
//!
//! A log of Kafka 4 can still contain messages of formats 0 and 1 that an earlier release wrote.

use bytes::{Buf, Bytes};
use ottla_records::{
    BatchError, Batches, Compression, Offset,
    convert::{
        ConvertError, FetchedMessages, MessageFormat, downgrade, is_compressed, is_message_set, recompress,
    },
};

use crate::translation::Allowance;

/// The position of the format's number in a message.
const MAGIC_AT: usize = 16;
/// Converted records need this many times their size until the response is encoded.
const COPIES: usize = 3;

/// The records that a client wants of a partition.
pub(super) struct Wanted {
    /// `None` for batches with any codec but zstd.
    pub(super) format: Option<MessageFormat>,
    pub(super) from: Offset,
    /// The first batch may be larger, because the client could never pass it otherwise.
    pub(super) bytes_max: usize,
}

/// The outcome for one batch, or for some old messages.
struct Step {
    converted: Bytes,
    consumed: usize,
    next: Offset,
}

impl Wanted {
    /// Returns the converted records, and an offset before which they omit nothing. An error after the first records only
    /// ends them: the client's next fetch starts there.
    pub(super) fn convert(
        &self,
        allowance: &Allowance,
        mut records: Bytes,
    ) -> Result<(Vec<u8>, Offset), ConvertError> {
        let mut all = Vec::new();
        let mut next = self.from;
        let allowance_bytes = allowance.for_records(false)? / COPIES;
        while !records.is_empty() {
            let step = self.step(allowance, all.capacity(), &records).and_then(|step| {
                if all.len() + step.converted.len() > allowance_bytes {
                    Err(ConvertError::Memory)
                } else {
                    Ok(step)
                }
            });
            match step {
                Ok(step) if all.is_empty() || all.len() + step.converted.len() <= self.bytes_max => {
                    all.extend_from_slice(&step.converted);
                    records.advance(step.consumed);
                    next = next.max(step.next);
                }
                // The broker cuts the last batch off at the size limit.
                Err(ConvertError::Batch(BatchError::Torn { .. })) => break,
                Err(error) if all.is_empty() || (error == ConvertError::Memory && !allowance.is_largest) => {
                    return Err(error);
                }
                _ => break,
            }
        }
        all.shrink_to_fit();
        Ok((all, next))
    }

    /// Converts the start of `records`, while `used` bytes of the allowance are taken.
    fn step(&self, allowance: &Allowance, used: usize, records: &Bytes) -> Result<Step, ConvertError> {
        let memory =
            |is_compressed| allowance.for_records(is_compressed).map(|bytes| bytes.saturating_sub(used));
        if is_message_set(records) {
            let messages = FetchedMessages::new(records)?;
            if self.format != Some(MessageFormat::V0) || records[MAGIC_AT] == 0 {
                let consumed = messages.first_size();
                return Ok(Step {
                    converted: records.slice(..consumed),
                    consumed,
                    next: messages.offset_after_first(),
                });
            }
            let half = memory(is_compressed(records))? / 2;
            let (batch, consumed) = messages.to_batch(half)?;
            let converted = downgrade(&batch, MessageFormat::V0, self.from, half)?;
            return Ok(Step { converted, consumed, next: batch.header().next_offset() });
        }
        let batch = Batches::new(records.clone()).next().ok_or(ConvertError::NoMessages)??;
        let converted = match (self.format, batch.header().compression()?) {
            (Some(format), codec) => {
                downgrade(&batch, format, self.from, memory(codec != Compression::None)?)?
            }
            (None, Compression::Zstd) => recompress(&batch, Compression::Gzip, memory(true)?)?,
            (None, _) => batch.bytes().clone(),
        };
        Ok(Step { converted, consumed: batch.bytes().len(), next: batch.header().next_offset() })
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, NewRecord, RecordBatch};

    use super::*;

    #[test]
    fn a_log_may_have_all_three_formats() {
        let v0 = Some(MessageFormat::V0);
        let v1 = Some(MessageFormat::V1);
        let log = |formats: &[Option<MessageFormat>]| -> Vec<u8> {
            let record = |(format, offset): (&Option<_>, _)| {
                let mut batch = BatchBuilder::new().base_offset(Offset(offset));
                batch.push(&NewRecord { value: Some(b"a"), ..Default::default() }).unwrap();
                let batch = RecordBatch::parse(batch.build().unwrap()).unwrap();
                format.map_or(batch.bytes().clone(), |it| downgrade(&batch, it, Offset(0), 1000).unwrap())
            };
            formats.iter().zip(0..).flat_map(record).collect()
        };
        let mut stored = log(&[v0, v1, None, None]);
        stored.pop();
        for (format, expected) in [(v0, [v0; 3]), (v1, [v0, v1, v1]), (None, [v0, v1, None])] {
            let wanted = Wanted { format, from: Offset(0), bytes_max: 1000 };
            assert_eq!(
                wanted.convert(&Allowance::inline(), stored.clone().into()),
                Ok((log(&expected), Offset(3)))
            );
        }
    }
}
