//! The format of the checkpoint file. `docs/internals/formats/checkpoint.md` describes it.
//!
//! There is no I/O here, and the input is not trusted.

use std::path::Path;

use bytes::{Buf, BufMut, BytesMut};
use ottla_records::{
    LeaderEpoch, LogId, Offset, ProducerEpoch, ProducerId, ProducerInstance, Sequence, TimestampMs,
};
use ottla_storage::{OpenTransaction, ProducerBatch, ProducerEntry};

use super::{
    content::{Increment, LogCheckpoint, VERSION},
    error::CheckpointError,
    transactions::LogTransactions,
};
use crate::{
    sealed::{SealedFile, Unsorted},
    segment::{ActiveSegment, TXN_ENTRY, TxnIndex, txn_index},
};

const MAGIC: [u8; 8] = *b"OTTLACKP";
/// Length of the file header in bytes.
pub(super) const FILE_HEADER: usize = 16;
/// Length of a frame header in bytes.
const FRAME_HEADER: usize = 16;
/// Length of a frame without any logs in bytes.
const SHORTEST_FRAME: usize = FRAME_HEADER + 21;
/// Flags for the optional parts of a log.
const HAS_ACTIVE: u8 = 1;
const HAS_TRANSACTIONS: u8 = 2;
const HAS_UNSORTED: u8 = 4;

fn check_header(bytes: &[u8], path: &Path) -> Result<(), CheckpointError> {
    let damaged = |what| CheckpointError::Damaged { path: path.to_path_buf(), at: 0, what };
    let header = bytes.get(..FILE_HEADER).ok_or_else(|| damaged("it is shorter than its header"))?;
    if header[..8] != MAGIC {
        return Err(damaged("it is not a checkpoint"));
    }
    let version = u32::from_le_bytes([header[8], header[9], header[10], header[11]]);
    if version > VERSION {
        // No CRC covers the version. Later versions repeat it, so that a flipped bit cannot pass for one of them.
        if (2..=VERSION).any(|known| (version ^ known).is_power_of_two()) && header[8..12] != header[12..16] {
            return Err(damaged("its version is invalid"));
        }
        return Err(CheckpointError::Newer { path: path.to_path_buf(), version });
    }
    Ok(())
}

/// Calls `each` with the position and content of every frame. Returns where the last whole frame ends; a torn
/// frame may follow.
pub fn decode_frames(
    bytes: &[u8],
    path: &Path,
    mut each: impl FnMut(usize, Increment),
) -> Result<usize, CheckpointError> {
    check_header(bytes, path)?;
    let damaged = |at, what| CheckpointError::Damaged { path: path.to_path_buf(), at, what };
    let mut at = FILE_HEADER;
    let mut number = 0;
    while at < bytes.len() {
        let Some((frame, len)) = decode_frame(&bytes[at..], number) else { break };
        each(at, frame);
        at += len;
        number += 1;
    }
    if number == 0 {
        return Err(damaged(at, "its base is damaged"));
    }
    // Only the last frame can be torn. A whole frame after an invalid one proves damage.
    if frame_after(bytes, at, number).is_some() {
        return Err(damaged(at, "a frame is damaged, but an intact one follows"));
    }
    Ok(at)
}

/// Calls `each` with the number and content of every intact frame, also of those after damage. Returns whether
/// no frame is damaged.
///
/// # Errors
/// If a newer version wrote the file.
pub fn salvage_frames(
    bytes: &[u8],
    path: &Path,
    mut each: impl FnMut(u64, Increment),
) -> Result<bool, CheckpointError> {
    if let Err(error @ CheckpointError::Newer { .. }) = check_header(bytes, path) {
        return Err(error);
    }
    let mut at = FILE_HEADER;
    let mut number = 0;
    let mut is_whole = true;
    while at < bytes.len() {
        if let Some((frame, len)) = decode_frame(&bytes[at..], number) {
            each(number, frame);
            at += len;
            number += 1;
            continue;
        }
        is_whole = false;
        let Some(found) = frame_after(bytes, at, number) else { break };
        number = frame_number(&bytes[found..]);
        at = found;
    }
    Ok(is_whole && number > 0)
}

/// The position of the first whole frame after the damaged one at `at`, which has this number.
fn frame_after(bytes: &[u8], at: usize, number: u64) -> Option<usize> {
    (at + 1..bytes.len().saturating_sub(FRAME_HEADER)).find(|&from| {
        let found = frame_number(&bytes[from..]);
        // Many producers look like a frame header. Without this check, the CRC would be computed for each.
        let skipped = ((from - at) / SHORTEST_FRAME) as u64;
        (number..=number + skipped).contains(&found) && decode_frame(&bytes[from..], found).is_some()
    })
}

fn frame_number(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(bytes[8..16].try_into().unwrap_or_default())
}

/// Writes the file header.
pub fn encode_header(out: &mut BytesMut) {
    out.put_slice(&MAGIC);
    out.put_u32_le(VERSION);
    out.put_u32_le(VERSION);
}

/// Whether a file has the format that this code writes.
pub(super) fn is_current_format(bytes: &[u8]) -> bool {
    bytes.get(8..12) == Some(&VERSION.to_le_bytes())
}

/// Writes a frame: length of the payload, CRC-32C of everything after this field, frame number, payload.
pub fn encode_frame(number: u64, increment: &Increment, out: &mut BytesMut) {
    let start = out.len();
    out.put_bytes(0, 8);
    out.put_u64_le(number);
    encode(increment, out);
    let len = (out.len() - start - FRAME_HEADER) as u32;
    let crc = crc32c::crc32c(&out[start + 8..]);
    out[start..start + 4].copy_from_slice(&len.to_le_bytes());
    out[start + 4..start + 8].copy_from_slice(&crc.to_le_bytes());
}

/// Decodes the frame at the start of `bytes`. Returns it with its length.
fn decode_frame(bytes: &[u8], number: u64) -> Option<(Increment, usize)> {
    let header = bytes.get(..FRAME_HEADER)?;
    let payload = u32::from_le_bytes(header[..4].try_into().ok()?) as usize;
    let crc = u32::from_le_bytes(header[4..8].try_into().ok()?);
    let end = FRAME_HEADER.checked_add(payload)?;
    let covered = bytes.get(8..end)?;
    if frame_number(header) != number || crc32c::crc32c(covered) != crc {
        return None;
    }
    let mut payload = &bytes[FRAME_HEADER..end];
    let increment = decode(&mut payload)?;
    payload.is_empty().then_some((increment, end))
}

fn encode(increment: &Increment, out: &mut BytesMut) {
    out.put_u64_le(increment.replay_from);
    out.put_i32_le(increment.epoch);
    out.put_u8(increment.clean.into());
    out.put_u32_le(increment.removed.len() as u32);
    for log in &increment.removed {
        out.put_u64_le(log.0);
    }
    out.put_u32_le(increment.changed.len() as u32);
    for (id, log) in &increment.changed {
        out.put_u64_le(id.0);
        encode_log(log, out);
    }
    for file in &increment.sealed {
        [file.sequence, file.number, file.len, file.directory].into_iter().for_each(|it| out.put_u64_le(it));
    }
}

fn decode(from: &mut &[u8]) -> Option<Increment> {
    let replay_from = from.try_get_u64_le().ok()?;
    let epoch = from.try_get_i32_le().ok()?;
    let clean = from.try_get_u8().ok()? != 0;
    let removed = list(from, |from| Some(LogId(from.try_get_u64_le().ok()?)))?;
    let changed = list(from, |from| Some((LogId(from.try_get_u64_le().ok()?), decode_log(from)?)))?;
    let sealed = decode_sealed(from, replay_from)?;
    Some(Increment { replay_from, epoch, clean, changed, removed, sealed })
}

/// The sealed files fill the rest of a frame. Searches rely on their order.
fn decode_sealed(from: &mut &[u8], replay_from: u64) -> Option<Vec<SealedFile>> {
    let mut files = Vec::new();
    while !from.is_empty() {
        let mut next = || from.try_get_u64_le().ok();
        files.push(SealedFile { sequence: next()?, number: next()?, len: next()?, directory: next()? });
    }
    let is_sorted =
        files.is_sorted_by(|one, next| one.sequence < next.sequence && one.directory <= next.directory);
    let is_possible =
        |file: &SealedFile| (file.directory..replay_from).contains(&file.sequence) && file.len < 1 << 31;
    (is_sorted && files.iter().all(is_possible)).then_some(files)
}

fn encode_log(log: &LogCheckpoint, out: &mut BytesMut) {
    out.put_i64_le(log.log_start.0);
    out.put_i64_le(log.flushed_end.0);
    let has_transactions = log.transactions.end > Offset::ZERO;
    out.put_u8(
        u8::from(log.active.is_some()) * HAS_ACTIVE
            + u8::from(has_transactions) * HAS_TRANSACTIONS
            + u8::from(log.unsorted.is_some()) * HAS_UNSORTED,
    );
    if let Some(active) = &log.active {
        out.put_i64_le(active.base.0);
        out.put_u64_le(active.len);
        out.put_u64_le(active.index_len);
        out.put_u64_le(active.time_index_len);
        out.put_u64_le(active.since_index);
        out.put_i64_le(active.first_timestamp.0);
        out.put_i64_le(active.max_timestamp.0);
        out.put_i64_le(active.max_timestamp_offset.0);
        out.put_i64_le(active.indexed_timestamp.0);
    }
    if let Some(unsorted) = &log.unsorted {
        out.put_i64_le(unsorted.end.0);
        out.put_u64_le(unsorted.bytes);
        out.put_u64_le(unsorted.first_file);
        out.put_u64_le(unsorted.last_file);
        out.put_i64_le(unsorted.time.0);
    }
    out.put_u32_le(log.epochs.len() as u32);
    for (epoch, start) in &log.epochs {
        out.put_i32_le(epoch.0);
        out.put_i64_le(start.0);
    }
    out.put_i64_le(log.state_end.0);
    out.put_u32_le(log.producers.len() as u32);
    for producer in &log.producers {
        encode_producer(producer, out);
    }
    if has_transactions {
        encode_transactions(&log.transactions, out);
    }
}

fn decode_log(from: &mut &[u8]) -> Option<LogCheckpoint> {
    let log_start = offset(from)?;
    let flushed_end = offset(from)?;
    let parts = from.try_get_u8().ok()?;
    let active = match parts & HAS_ACTIVE {
        0 => None,
        _ => Some(ActiveSegment {
            base: offset(from)?,
            len: from.try_get_u64_le().ok()?,
            index_len: from.try_get_u64_le().ok()?,
            time_index_len: from.try_get_u64_le().ok()?,
            since_index: from.try_get_u64_le().ok()?,
            first_timestamp: timestamp(from)?,
            max_timestamp: timestamp(from)?,
            max_timestamp_offset: offset(from)?,
            indexed_timestamp: timestamp(from)?,
        }),
    };
    let unsorted = match parts & HAS_UNSORTED {
        0 => None,
        _ => Some(Unsorted {
            end: offset(from).filter(|end| *end > flushed_end)?,
            bytes: from.try_get_u64_le().ok()?,
            first_file: from.try_get_u64_le().ok()?,
            last_file: from.try_get_u64_le().ok()?,
            time: timestamp(from)?,
        }),
    };
    let epochs = list(from, |from| Some((LeaderEpoch(from.try_get_i32_le().ok()?), offset(from)?)))?;
    let state_end = offset(from)?;
    let producers = list(from, decode_producer)?;
    let transactions =
        if parts & HAS_TRANSACTIONS == 0 { LogTransactions::default() } else { decode_transactions(from)? };
    Some(LogCheckpoint {
        log_start,
        flushed_end,
        active,
        unsorted,
        epochs,
        state_end,
        producers,
        transactions,
    })
}

fn encode_transactions(transactions: &LogTransactions, out: &mut BytesMut) {
    out.put_i64_le(transactions.end.0);
    out.put_u32_le(transactions.open.iter().len() as u32);
    for open in transactions.open.iter() {
        out.put_i64_le(open.producer.id.0);
        out.put_i16_le(open.producer.epoch.0);
        out.put_i64_le(open.first.0);
    }
    out.put_u32_le(transactions.indexes.len() as u32);
    for index in &transactions.indexes {
        out.put_i64_le(index.base.0);
        out.put_u32_le(index.entries);
        out.put_u32_le(index.crc);
        out.put_i64_le(index.first.0);
        out.put_i64_le(index.last.0);
    }
    out.put_u32_le(transactions.unindexed.len() as u32);
    transactions.unindexed.iter().for_each(|aborted| txn_index::put_entry(aborted, out));
}

fn decode_transactions(from: &mut &[u8]) -> Option<LogTransactions> {
    let end = offset(from)?;
    let open = list(from, |from| {
        let producer = ProducerInstance::new(from.try_get_i64_le().ok()?, from.try_get_i16_le().ok()?);
        Some(OpenTransaction { producer, first: offset(from)? })
    })?;
    let indexes = list(from, |from| {
        Some(TxnIndex {
            base: offset(from)?,
            entries: from.try_get_u32_le().ok()?,
            crc: from.try_get_u32_le().ok()?,
            first: offset(from)?,
            last: offset(from)?,
            ..TxnIndex::empty(Offset::ZERO)
        })
    })?;
    let unindexed = list(from, |from| txn_index::entries(from.split_off(..TXN_ENTRY)?).next())?;
    Some(LogTransactions { end, open: open.into_iter().collect(), indexes, unindexed })
}

fn encode_producer(producer: &ProducerEntry, out: &mut BytesMut) {
    out.put_i64_le(producer.producer_id.0);
    out.put_i16_le(producer.producer_epoch.0);
    out.put_i64_le(producer.last_timestamp.0);
    out.put_u32_le(producer.batches.len() as u32);
    for batch in &producer.batches {
        out.put_i32_le(batch.first_sequence.0);
        out.put_i32_le(batch.last_sequence.0);
        out.put_i64_le(batch.base_offset.0);
        out.put_i64_le(batch.append_time.map_or(TimestampMs::NONE.0, |time| time.0));
    }
}

fn decode_producer(from: &mut &[u8]) -> Option<ProducerEntry> {
    Some(ProducerEntry {
        producer_id: ProducerId(from.try_get_i64_le().ok()?),
        producer_epoch: ProducerEpoch(from.try_get_i16_le().ok()?),
        last_timestamp: timestamp(from)?,
        batches: list(from, |from| {
            Some(ProducerBatch {
                first_sequence: Sequence(from.try_get_i32_le().ok()?),
                last_sequence: Sequence(from.try_get_i32_le().ok()?),
                base_offset: offset(from)?,
                append_time: Some(timestamp(from)?).filter(|time| *time != TimestampMs::NONE),
            })
        })?,
    })
}

/// Reads a count and as many items. Memory grows with the items present, not with the count.
fn list<T>(from: &mut &[u8], mut item: impl FnMut(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    let count = from.try_get_u32_le().ok()?;
    let mut items = Vec::new();
    for _ in 0..count {
        items.push(item(from)?);
    }
    Some(items)
}

fn offset(from: &mut &[u8]) -> Option<Offset> {
    Some(Offset(from.try_get_i64_le().ok()?))
}

fn timestamp(from: &mut &[u8]) -> Option<TimestampMs> {
    Some(TimestampMs(from.try_get_i64_le().ok()?))
}
