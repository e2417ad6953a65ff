//! Frames of transactional producers, and the check of what they have written.
//!
//! Versions: FindCoordinator 3, InitProducerId 4, and those of each [`Protocol`].

use std::ops::Range;

use super::{
    BATCH_CRC_AT, BATCH_CRC_FROM, BATCH_HEADER, BATCH_LENGTH_AT, Batch, Malformed, NONE, Reader, Writer,
    field,
};

/// The previous transaction has not ended yet. The producer must repeat its request.
pub const CONCURRENT_TRANSACTIONS: i16 = 51;

const FIND_COORDINATOR: (i16, i16) = (10, 3);
const INIT_PRODUCER_ID: (i16, i16) = (22, 4);
const ADD_PARTITIONS_TO_TXN: (i16, i16) = (24, 3);

/// The position, in a batch, of the low byte of its attributes.
const FLAGS_AT: usize = 22;
const TRANSACTIONAL: u8 = 0x10;
const CONTROL: u8 = 0x20;
/// The position, in a batch, of the producer id, the epoch and the sequence number.
const PRODUCER_AT: Range<usize> = 43..57;
/// The position of the key in a control batch: after five fields of one byte each.
const MARKER_KEY_AT: Range<usize> = BATCH_HEADER + 5..BATCH_HEADER + 9;
const COMMIT_KEY: &[u8] = &[0, 0, 0, 1];

/// The two protocols for transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// AddPartitionsToTxn 3, Produce 9 and EndTxn 3.
    Old,
    /// Produce 12, which adds its partitions, and EndTxn 5, which raises the epoch (KIP-890).
    New,
}

/// A producer id with its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    id: i64,
    epoch: i16,
}

/// A FindCoordinator request for a transactional id.
pub fn find_coordinator(name: &str) -> Vec<u8> {
    let mut w = Writer::request(FIND_COORDINATOR);
    w.string(name);
    w.i8(1); // the key is a transactional id
    w.tags();
    w.finish()
}

/// An InitProducerId request for a transactional id.
pub fn init_producer_id(name: &str) -> Vec<u8> {
    let mut w = Writer::request(INIT_PRODUCER_ID);
    w.string(name);
    w.i32(60_000); // transaction timeout
    w.identity(Identity { id: -1, epoch: -1 });
    w.tags();
    w.finish()
}

/// An AddPartitionsToTxn request.
pub fn add_partitions(name: &str, identity: Identity, topic: &str, partitions: &[i32]) -> Vec<u8> {
    let mut w = Writer::request(ADD_PARTITIONS_TO_TXN);
    w.string(name);
    w.identity(identity);
    w.array(1);
    w.string(topic);
    w.array(partitions.len());
    partitions.iter().for_each(|&partition| w.i32(partition));
    w.tags();
    w.tags();
    w.finish()
}

/// Makes a batch transactional. Its last value, of at least eight bytes, then ends with `number`.
pub fn stamp(batch: &mut Batch, identity: Identity, sequence: i32, number: u64) {
    let bytes = &mut batch.bytes;
    let mut w = Writer { out: Vec::new() };
    w.identity(identity);
    w.i32(sequence);
    bytes[PRODUCER_AT].copy_from_slice(&w.out);
    bytes[FLAGS_AT] = TRANSACTIONAL;
    let at = number_at(bytes);
    bytes[at].copy_from_slice(&number.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[BATCH_CRC_FROM..]);
    bytes[BATCH_CRC_AT..BATCH_CRC_FROM].copy_from_slice(&crc.to_be_bytes());
}

/// A Produce request with the same batch for each partition.
pub fn produce(protocol: Protocol, name: &str, topic: &str, partitions: &[i32], batch: &Batch) -> Vec<u8> {
    let mut w = Writer::request((0, if protocol == Protocol::New { 12 } else { 9 }));
    w.string(name);
    w.i16(-1); // acks: all in-sync replicas
    w.i32(30_000);
    w.array(1);
    w.string(topic);
    w.array(partitions.len());
    for &partition in partitions {
        w.i32(partition);
        w.bytes(&batch.bytes);
        w.tags();
    }
    w.tags();
    w.tags();
    w.finish()
}

/// An EndTxn request that commits.
pub fn commit(protocol: Protocol, name: &str, identity: Identity) -> Vec<u8> {
    let mut w = Writer::request((26, if protocol == Protocol::New { 5 } else { 3 }));
    w.string(name);
    w.identity(identity);
    w.i8(1);
    w.tags();
    w.finish()
}

/// Decodes the response to [`init_producer_id`], or to [`commit`] with the new protocol: error code and
/// identity.
pub fn read_identity(response: &[u8]) -> Result<(i16, Identity), Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?; // throttle time
    Ok((r.i16()?, Identity { id: r.i64()?, epoch: r.i16()? }))
}

/// Decodes the response to [`add_partitions`] for `count` partitions: the first error code, or [`NONE`].
pub fn read_added(response: &[u8], count: usize) -> Result<i16, Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?; // throttle time
    first_partition_error(r, count, |_| Ok(()))
}

/// Decodes the response to [`produce`] for `count` partitions: the first error code, or [`NONE`].
pub fn read_produced(response: &[u8], count: usize) -> Result<i16, Malformed> {
    first_partition_error(Reader::response(response)?, count, |r| {
        r.skip(24)?; // base offset, append time, log start offset
        r.expect_array(0)?; // errors of records
        r.skip_string()
    })
}

/// Checks the complete batches in `records`, which start at `offset`. Offset 2n must have the record with the
/// number n, and the next offset a commit marker. Returns the offset after the batches.
pub fn verify(mut records: &[u8], mut offset: i64) -> Result<i64, String> {
    for _ in 0..super::verify(records, offset)? {
        let length = i32::from_be_bytes(field(records, BATCH_LENGTH_AT)) as usize;
        let (batch, rest) = records.split_at(BATCH_LENGTH_AT + 4 + length);
        let number = offset / 2;
        let flags = batch[FLAGS_AT];
        let (what, found) = if offset % 2 == 0 {
            ("record", flags == TRANSACTIONAL && batch[number_at(batch)] == number.to_be_bytes())
        } else {
            (
                "commit marker",
                flags == TRANSACTIONAL | CONTROL && batch.get(MARKER_KEY_AT) == Some(COMMIT_KEY),
            )
        };
        if !found {
            return Err(format!("offset {offset} is not the {what} of transaction {number}"));
        }
        records = rest;
        offset += 1;
    }
    Ok(offset)
}

/// The last eight bytes of the last value. Only the count of headers follows them.
fn number_at(batch: &[u8]) -> Range<usize> {
    batch.len() - 9..batch.len() - 1
}

fn first_partition_error(
    mut r: Reader<'_>,
    count: usize,
    skip_rest: fn(&mut Reader<'_>) -> Result<(), Malformed>,
) -> Result<i16, Malformed> {
    r.expect_array(1)?;
    r.skip_string()?;
    r.expect_array(count)?;
    for _ in 0..count {
        r.skip(4)?; // partition
        let code = r.i16()?;
        if code != NONE {
            return Ok(code);
        }
        skip_rest(&mut r)?;
        r.skip_tags()?;
    }
    Ok(NONE)
}

impl Writer {
    fn identity(&mut self, identity: Identity) {
        self.i64(identity.id);
        self.i16(identity.epoch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(number: u64) -> Vec<u8> {
        let mut batch = Batch::single(100, 0);
        stamp(&mut batch, Identity { id: 7, epoch: 0 }, 0, number);
        batch.bytes
    }

    fn marker(commits: bool) -> Vec<u8> {
        let record = [32, 0, 0, 0, 8, 0, 0, 0, commits.into(), 12, 0, 0, 0, 0, 0, 0, 0];
        let mut bytes = crate::frames::seal(&record, 1, 0);
        bytes[FLAGS_AT] = TRANSACTIONAL | CONTROL;
        let crc = crc32c::crc32c(&bytes[BATCH_CRC_FROM..]);
        bytes[BATCH_CRC_AT..BATCH_CRC_FROM].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    fn check(batches: &mut [Vec<u8>]) -> Result<i64, String> {
        for (offset, batch) in (0_i64..).zip(batches.iter_mut()) {
            batch[..8].copy_from_slice(&offset.to_be_bytes());
        }
        verify(&batches.concat(), 0)
    }

    #[test]
    fn each_transaction_must_appear_once_and_be_committed() {
        assert_eq!(check(&mut [record(0), marker(true), record(1), marker(true)]), Ok(4));
        let uncommitted = Err("offset 1 is not the commit marker of transaction 0".to_owned());
        assert_eq!(check(&mut [record(0), marker(false)]), uncommitted);
        assert_eq!(check(&mut [record(0), record(0)]), uncommitted);
        let lost = Err("offset 2 is not the record of transaction 1".to_owned());
        assert_eq!(check(&mut [record(0), marker(true), record(2)]), lost);
    }
}
