//! The state that a log's owner derives from its batches. Merged objects have no notes, so the log's row keeps it.

use bytes::{Buf, BufMut, Bytes};
use ottla_records::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use ottla_storage::{Aborted, OpenTransaction, ProducerBatch, ProducerEntry};

use super::{FormatError, decode, encode, get_aborted, get_list, get_open, put_aborted, put_list, put_open};

/// The state of a log at some offset.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LogState {
    /// Each leader epoch that has records, with its first offset.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    pub open: Vec<OpenTransaction>,
    /// The aborted transactions that no segment lists yet.
    pub aborted: Vec<Aborted>,
    /// The idempotent producers. They may include later batches.
    pub producers: Vec<ProducerEntry>,
}

impl LogState {
    /// Its bytes.
    pub fn encode(&self) -> Bytes {
        encode(|out| {
            put_list(out, &self.epochs, |out, (epoch, first)| {
                out.put_i32(epoch.0);
                out.put_i64(first.0);
            });
            put_list(out, &self.open, put_open);
            put_list(out, &self.aborted, put_aborted);
            put_list(out, &self.producers, |out, producer| {
                out.put_i64(producer.producer_id.0);
                out.put_i16(producer.producer_epoch.0);
                out.put_i64(producer.last_timestamp.0);
                put_list(out, &producer.batches, |out, batch| {
                    out.put_i32(batch.first_sequence.0);
                    out.put_i32(batch.last_sequence.0);
                    out.put_i64(batch.base_offset.0);
                    out.put_i64(batch.append_time.unwrap_or(TimestampMs::NONE).0);
                });
            });
        })
    }

    /// Reads a state. No bytes are the state of an empty log.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        decode(bytes, |input| {
            Ok(Self {
                epochs: get_list(input, |input| {
                    Ok((LeaderEpoch(input.try_get_i32()?), Offset(input.try_get_i64()?)))
                })?,
                open: get_list(input, get_open)?,
                aborted: get_list(input, get_aborted)?,
                producers: get_list(input, get_producer)?,
            })
        })
    }
}

fn get_producer(input: &mut &[u8]) -> Result<ProducerEntry, FormatError> {
    Ok(ProducerEntry {
        producer_id: ProducerId(input.try_get_i64()?),
        producer_epoch: ProducerEpoch(input.try_get_i16()?),
        last_timestamp: TimestampMs(input.try_get_i64()?),
        batches: get_list(input, |input| {
            Ok(ProducerBatch {
                first_sequence: Sequence(input.try_get_i32()?),
                last_sequence: Sequence(input.try_get_i32()?),
                base_offset: Offset(input.try_get_i64()?),
                append_time: Some(TimestampMs(input.try_get_i64()?))
                    .filter(|time| *time != TimestampMs::NONE),
            })
        })?,
    })
}
