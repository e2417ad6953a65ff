//! Batches that a mirror copies from another log, with their offsets.
//!
//! A copy has no producer and belongs to no transaction, because producer ids mean nothing in another cluster. Unlike a
//! produced batch, it may be compacted, and may have the append time of its first broker.

use bytes::Bytes;

use crate::batch::{
    ATTRIBUTES_AT, BatchError, BatchHeader, Compression, HEADER_SIZE, RecordBatch, RecordFault,
    TRANSACTIONAL_FLAG, seal,
};
use crate::compression::head::begins_as;
use crate::control::commit_batch;
use crate::crc;
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use crate::walk::Body;

/// The most batches in one request. Each takes more memory in the broker than on the wire.
pub const BATCHES_MAX: usize = 4096;
/// The most offsets that one request may cover in a partition. A segment holds no more.
pub const OFFSETS_MAX: i64 = i32::MAX as i64;
/// The producer ids of `ottla storage undelete` begin here. No broker gives them to a client.
#[doc(hidden)]
pub const UNDELETE_PRODUCERS_FROM: i64 = 3 << 61;
/// An offset of this group marks a topic that `ottla storage undelete` has not completed.
#[doc(hidden)]
pub const UNDELETE_GROUP: &str = "ottla-undelete";

/// The header of the copy of a batch. The bytes after the header stay the same.
#[must_use]
pub fn header_of_copy(old: &BatchHeader) -> BatchHeader {
    let new = BatchHeader {
        attributes: old.attributes & !TRANSACTIONAL_FLAG,
        leader_epoch: LeaderEpoch::NONE,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: Sequence::NONE,
        ..*old
    };
    let before = old.to_bytes();
    let after = new.to_bytes();
    let rest = old.length.saturating_sub(HEADER_SIZE);
    BatchHeader {
        crc: crc::crc32c_with_head(old.crc, &before[ATTRIBUTES_AT..], &after[ATTRIBUTES_AT..], rest),
        ..new
    }
}

/// An empty batch that covers `offsets` offsets.
#[must_use]
pub fn gap(start: Offset, offsets: i32, time: TimestampMs) -> Bytes {
    let mut bytes = vec![0; HEADER_SIZE];
    seal(
        BatchHeader { max_timestamp: time, ..BatchHeader::empty(start, offsets, LeaderEpoch::NONE) },
        &mut bytes,
    );
    bytes.into()
}

/// A marker that covers one offset, and ends no transaction.
#[must_use]
pub fn gap_marker(offset: Offset, time: TimestampMs) -> Bytes {
    commit_batch(offset, LeaderEpoch::NONE, time, (ProducerId::NONE, ProducerEpoch::NONE), 0)
}

/// Checks a batch from a mirror. As for a produced batch, compressed records are not checked.
///
/// # Errors
///
/// If the batch is damaged, has the producer of a client, or is a marker that [`gap_marker`] has not made.
pub fn check_copied(batch: &RecordBatch) -> Result<(), BatchError> {
    let header = batch.header();
    let &BatchHeader {
        producer_id,
        producer_epoch,
        base_sequence,
        last_offset_delta,
        record_count: count,
        ..
    } = header;
    batch.check_crc()?;
    if header.is_control() {
        return if *batch.bytes() == gap_marker(header.base_offset, header.max_timestamp) {
            Ok(())
        } else {
            Err(BatchError::ControlBatch)
        };
    }
    let is_undeleted = producer_id.0 >= UNDELETE_PRODUCERS_FROM && header.has_sequence();
    if (producer_id != ProducerId::NONE && !is_undeleted) || header.is_transactional() {
        return Err(BatchError::Producer { producer_id, producer_epoch, base_sequence });
    }
    if count < 0 || last_offset_delta < (count - 1).max(0) {
        return Err(BatchError::LastOffsetDelta { last_offset_delta, count });
    }
    match header.compression()? {
        Compression::None => check_records(header, batch.payload()),
        compression if begins_as(compression, batch.payload()) => Ok(()),
        compression => Err(BatchError::OtherCompression { compression }),
    }
}

fn check_records(header: &BatchHeader, mut rest: &[u8]) -> Result<(), BatchError> {
    let mut last = -1;
    for index in 0..header.record_count as u32 {
        let invalid = |fault| BatchError::Record { index, fault };
        let offset_delta = Body::read(&mut rest).map_err(invalid)?.offset_delta;
        if offset_delta <= last || offset_delta > header.last_offset_delta {
            return Err(invalid(RecordFault::OffsetDelta { offset_delta }));
        }
        last = offset_delta;
    }
    match rest.len() {
        0 => Ok(()),
        extra => Err(BatchError::AfterLastRecord { extra, count: header.record_count }),
    }
}
