//! Changes that a broker makes to a batch that it has accepted, in place.
//!
//! The CRC does not cover the base offset and the leader epoch. It covers the timestamps and the sequence, so their setters
//! update the CRC. They do this without reading the records again: a CRC that matched still matches, and
//! damage to the records since their check stays detectable.

use crate::batch::{
    APPEND_TIME_FLAG, ATTRIBUTES_AT, BASE_OFFSET_AT, BatchError, BatchHeader, CRC_AT, LEADER_EPOCH_AT,
    MAX_TIMESTAMP_AT, PRODUCER_ID_AT, check_exact_size,
};
use crate::crc;
use crate::ids::{LeaderEpoch, Offset, Sequence, TimestampMs};

/// A record batch with a header that can be changed.
#[derive(Debug)]
pub struct BatchMut<'a> {
    header: BatchHeader,
    bytes: &'a mut [u8],
}

impl<'a> BatchMut<'a> {
    /// Parses `bytes`, which must be exactly one batch.
    ///
    /// # Errors
    ///
    /// The errors of [`RecordBatch::parse`](crate::RecordBatch::parse).
    pub fn parse(bytes: &'a mut [u8]) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(bytes)?;
        check_exact_size(&header, bytes.len())?;
        Ok(Self { header, bytes })
    }

    /// The header, including the changes so far.
    #[must_use]
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Sets the offset of the first record. The offsets of the others follow from it.
    pub fn set_base_offset(&mut self, offset: Offset) {
        self.header.base_offset = offset;
        self.put(BASE_OFFSET_AT, &offset.0.to_be_bytes());
    }

    /// Sets the epoch of the leader that appends the batch.
    pub fn set_leader_epoch(&mut self, epoch: LeaderEpoch) {
        self.header.leader_epoch = epoch;
        self.put(LEADER_EPOCH_AT, &epoch.0.to_be_bytes());
    }

    /// Sets `now` as the timestamp of every record, for topics with `message.timestamp.type=LogAppendTime`.
    pub fn set_append_time(&mut self, now: TimestampMs) {
        self.set_timestamp(self.header.attributes | APPEND_TIME_FLAG, now);
    }

    /// Corrects the greatest timestamp in the header. The timestamps of the records stay the same.
    pub fn set_max_timestamp(&mut self, max_timestamp: TimestampMs) {
        self.set_timestamp(self.header.attributes, max_timestamp);
    }

    /// Sets the base sequence to -1. The producer's id and epoch stay.
    pub fn remove_sequence(&mut self) {
        let BatchHeader { producer_id, producer_epoch, base_sequence, .. } = self.header;
        if base_sequence != Sequence::NONE {
            self.header = self.header.with_producer(producer_id, producer_epoch, Sequence::NONE);
            self.put(0, &self.header.to_bytes());
        }
    }

    fn set_timestamp(&mut self, attributes: i16, max_timestamp: TimestampMs) {
        // Both fields, and the bytes between them.
        const CHANGED: std::ops::Range<usize> = ATTRIBUTES_AT..PRODUCER_ID_AT;
        let mut old = [0; CHANGED.end - CHANGED.start];
        old.copy_from_slice(&self.bytes[CHANGED]);
        self.put(ATTRIBUTES_AT, &attributes.to_be_bytes());
        self.put(MAX_TIMESTAMP_AT, &max_timestamp.0.to_be_bytes());
        let after = self.bytes.len() - CHANGED.end;
        let crc = crc::crc32c_with_head(self.header.crc, &old, &self.bytes[CHANGED], after);
        self.put(CRC_AT, &crc.to_be_bytes());
        self.header = BatchHeader { attributes, max_timestamp, crc, ..self.header };
    }

    fn put(&mut self, at: usize, field: &[u8]) {
        self.bytes[at..at + field.len()].copy_from_slice(field);
    }
}
