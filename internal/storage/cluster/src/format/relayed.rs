//! The calls with which a broker changes the logs of another one, and their answers. They are never stored.

use bytes::{Buf, BufMut, Bytes};
use ottla_records::{LeaderEpoch, LogId, Offset, ProducerEpoch, Sequence, TimestampMs};
use ottla_storage::{AppendError, Appended, Stamp};

use super::{FormatError, LogState, decode, encode, get_list, put_list};
use crate::objects::{IncarnationId, ObjectId};

/// A request to the owner of a log.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum WriteCall {
    Append(Shipment),
    /// Deletes the records before an offset, or all.
    DeleteRecords(LogId, Option<Offset>),
    Producers(LogId),
}

/// The answer to a [`WriteCall`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum WriteAnswer {
    /// One result for each batch.
    Appended(Vec<Result<Appended, AppendError>>),
    LogStart(Offset),
    /// Only the producers and the open transactions are set.
    Producers(LogState),
    Refused(AppendError),
}

/// The batches of one call, in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Shipment {
    /// The object with the staged batches, and the position of the first one. The others follow it without gaps.
    pub(crate) staged_at: Option<(ObjectId, u64)>,
    pub(crate) batches: Vec<RelayedBatch>,
}

/// A batch for another broker's log.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RelayedBatch {
    pub(crate) log: LogId,
    pub(crate) order_view: Option<LogId>,
    /// The owner refuses the batch in any other leader epoch.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) stamp: Stamp,
    /// Set if an earlier batch of its producer is unanswered or was refused. Unless the log has that batch, this is the answer.
    pub(crate) gap_error: Option<AppendError>,
    pub(crate) payload: Payload,
}

/// The bytes of a batch.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Payload {
    Inline(Bytes),
    Staged { len: u32, crc: u32 },
}

impl Payload {
    /// Its length in the staged object.
    pub(crate) fn staged_len(&self) -> usize {
        match self {
            Self::Inline(_) => 0,
            Self::Staged { len, .. } => *len as usize,
        }
    }
}

impl WriteCall {
    pub(crate) fn encode(&self) -> Bytes {
        encode(|out| match self {
            Self::Append(Shipment { staged_at, batches }) => {
                out.put_u8(0);
                put_list(out, staged_at.as_slice(), |out, (object, at)| {
                    out.put_i64(object.incarnation.0);
                    out.put_i64(object.seq);
                    out.put_u64(*at);
                });
                put_list(out, batches, put_batch);
            }
            Self::DeleteRecords(log, before) => {
                out.put_u8(1);
                out.put_u64(log.0);
                put_list(out, before.as_slice(), |out, offset| out.put_i64(offset.0));
            }
            Self::Producers(log) => {
                out.put_u8(2);
                out.put_u64(log.0);
            }
        })
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, FormatError> {
        decode(bytes, |input| match input.try_get_u8()? {
            0 => Ok(Self::Append(Shipment {
                staged_at: get_option(input, |input| {
                    let incarnation = IncarnationId(input.try_get_i64()?);
                    Ok((ObjectId { incarnation, seq: input.try_get_i64()? }, input.try_get_u64()?))
                })?,
                batches: get_list(input, |input| get_batch(bytes, input))?,
            })),
            1 => Ok(Self::DeleteRecords(
                LogId(input.try_get_u64()?),
                get_option(input, |input| Ok(Offset(input.try_get_i64()?)))?,
            )),
            2 => Ok(Self::Producers(LogId(input.try_get_u64()?))),
            _ => Err(FormatError::Damaged),
        })
    }
}

impl WriteAnswer {
    pub(crate) fn encode(&self) -> Bytes {
        encode(|out| match self {
            Self::Appended(results) => {
                out.put_u8(0);
                put_list(out, results, put_result);
            }
            Self::LogStart(offset) => {
                out.put_u8(1);
                out.put_i64(offset.0);
            }
            Self::Producers(state) => {
                out.put_u8(2);
                out.put_slice(&state.encode());
            }
            Self::Refused(error) => {
                out.put_u8(3);
                put_error(out, error);
            }
        })
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, |input| match input.try_get_u8()? {
            0 => get_list(input, get_result).map(Self::Appended),
            1 => Ok(Self::LogStart(Offset(input.try_get_i64()?))),
            2 => LogState::decode(std::mem::take(input)).map(Self::Producers),
            3 => get_error(input).map(Self::Refused),
            _ => Err(FormatError::Damaged),
        })
    }
}

fn get_option<T>(
    input: &mut &[u8],
    get: impl FnMut(&mut &[u8]) -> Result<T, FormatError>,
) -> Result<Option<T>, FormatError> {
    Ok(get_list(input, get)?.pop())
}

fn put_batch(out: &mut Vec<u8>, batch: &RelayedBatch) {
    out.put_u64(batch.log.0);
    put_list(out, batch.order_view.as_slice(), |out, view| out.put_u64(view.0));
    out.put_i32(batch.epoch.0);
    let (kind, value) = match batch.stamp {
        Stamp::Keep => (0, 0),
        Stamp::AppendTime(time) => (1, time.0),
        Stamp::MaxTimestamp(time) => (2, time.0),
        Stamp::Copy { is_first } => (3, is_first.into()),
    };
    out.put_u8(kind);
    out.put_i64(value);
    put_list(out, batch.gap_error.as_slice(), put_error);
    match &batch.payload {
        Payload::Inline(bytes) => {
            out.put_u8(0);
            out.put_u32(bytes.len() as u32);
            out.put_slice(bytes);
        }
        Payload::Staged { len, crc } => {
            out.put_u8(1);
            out.put_u32(*len);
            out.put_u32(*crc);
        }
    }
}

/// `input` is a part of `call`.
fn get_batch(call: &Bytes, input: &mut &[u8]) -> Result<RelayedBatch, FormatError> {
    Ok(RelayedBatch {
        log: LogId(input.try_get_u64()?),
        order_view: get_option(input, |input| Ok(LogId(input.try_get_u64()?)))?,
        epoch: LeaderEpoch(input.try_get_i32()?),
        stamp: match (input.try_get_u8()?, input.try_get_i64()?) {
            (0, _) => Stamp::Keep,
            (1, time) => Stamp::AppendTime(TimestampMs(time)),
            (2, time) => Stamp::MaxTimestamp(TimestampMs(time)),
            (3, is_first) => Stamp::Copy { is_first: is_first != 0 },
            _ => return Err(FormatError::Damaged),
        },
        gap_error: get_option(input, get_error)?,
        payload: match (input.try_get_u8()?, input.try_get_u32()?) {
            (0, len) => {
                Payload::Inline(call.slice_ref(input.split_off(..len as usize).ok_or(FormatError::Damaged)?))
            }
            (1, len) => Payload::Staged { len, crc: input.try_get_u32()? },
            _ => return Err(FormatError::Damaged),
        },
    })
}

fn put_result(out: &mut Vec<u8>, result: &Result<Appended, AppendError>) {
    out.put_u8(result.is_err().into());
    match result {
        Ok(appended) => {
            out.put_i64(appended.base_offset.0);
            out.put_i64(appended.log_start.0);
            put_list(out, appended.append_time.as_slice(), |out, time| out.put_i64(time.0));
            out.put_u8(appended.duplicate.into());
        }
        Err(error) => put_error(out, error),
    }
}

fn get_result(input: &mut &[u8]) -> Result<Result<Appended, AppendError>, FormatError> {
    if input.try_get_u8()? != 0 {
        return get_error(input).map(Err);
    }
    Ok(Ok(Appended {
        base_offset: Offset(input.try_get_i64()?),
        log_start: Offset(input.try_get_i64()?),
        append_time: get_option(input, |input| Ok(TimestampMs(input.try_get_i64()?)))?,
        duplicate: input.try_get_u8()? != 0,
    }))
}

fn put_error(out: &mut Vec<u8>, error: &AppendError) {
    let (kind, numbers): (u8, &[i64]) = match *error {
        // Another broker takes over from an owner that has stopped.
        AppendError::Moved | AppendError::NotCopied(_) | AppendError::Closed | AppendError::Failed(_) => {
            (0, &[])
        }
        AppendError::Unavailable | AppendError::DiskFull | AppendError::Backlog | AppendError::ReadOnly => {
            (1, &[])
        }
        AppendError::Deleted => (2, &[]),
        AppendError::InTransaction => (3, &[]),
        AppendError::NotInTransaction => (4, &[]),
        AppendError::OutOfOrderSequence { producer, expected, got } => {
            (5, &[producer, expected.0.into(), got.0.into()])
        }
        AppendError::StaleProducerEpoch { producer, current, got } => {
            (6, &[producer, current.0.into(), got.0.into()])
        }
        AppendError::Misplaced { offset, end } => (7, &[offset.0, end.0]),
        AppendError::TooLarge { bytes, limit } => (8, &[bytes as i64, limit as i64]),
        AppendError::NotLeader => (9, &[]),
    };
    out.put_u8(kind);
    put_list(out, numbers, |out, number| out.put_i64(*number));
}

fn get_error(input: &mut &[u8]) -> Result<AppendError, FormatError> {
    Ok(match (input.try_get_u8()?, &get_list(input, |input| Ok(input.try_get_i64()?))?[..]) {
        (0, []) => AppendError::Moved,
        (1, []) => AppendError::Unavailable,
        (2, []) => AppendError::Deleted,
        (3, []) => AppendError::InTransaction,
        (4, []) => AppendError::NotInTransaction,
        (5, &[producer, expected, got]) => AppendError::OutOfOrderSequence {
            producer,
            expected: Sequence(expected as i32),
            got: Sequence(got as i32),
        },
        (6, &[producer, current, got]) => AppendError::StaleProducerEpoch {
            producer,
            current: ProducerEpoch(current as i16),
            got: ProducerEpoch(got as i16),
        },
        (7, &[offset, end]) => AppendError::Misplaced { offset: Offset(offset), end: Offset(end) },
        (8, &[bytes, limit]) => AppendError::TooLarge { bytes: bytes as usize, limit: limit as usize },
        (9, []) => AppendError::NotLeader,
        _ => return Err(FormatError::Damaged),
    })
}
