//! The intact batches of one log in the write-ahead log. Sealed files can hold many millions, so each takes about 8 bytes of memory.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    iter,
    ops::Range,
    sync::Arc,
};

use ottla_records::{BatchHeader, LeaderEpoch, Offset, batch::HEADER_SIZE};

use super::wal_files::FoundFile;

/// A search decodes at most about this many bytes.
const CHUNK_BYTES: usize = 1000;

/// An intact batch in the write-ahead log.
#[derive(Clone, Debug)]
pub(super) struct WalBatch {
    pub(super) base: Offset,
    pub(super) next: Offset,
    pub(super) epoch: LeaderEpoch,
    pub(super) is_transactional: bool,
    /// All files, and the index of the one with this batch.
    pub(super) files: Arc<[FoundFile]>,
    pub(super) file: usize,
    pub(super) at: u32,
    pub(super) len: u32,
}

impl WalBatch {
    /// Reads the batch and checks it, because the disk may be failing. Restores the leader epoch, which the CRC does not cover.
    pub(super) fn read(&self) -> io::Result<(BatchHeader, Vec<u8>)> {
        let mut bytes = vec![0; self.len as usize];
        let read = self.files[self.file].open()?.read_at(&mut bytes, self.at.into())?;
        let header = self.check(&bytes[..read])?;
        bytes[..HEADER_SIZE].copy_from_slice(&header.to_bytes());
        Ok((header, bytes))
    }

    /// Returns the header, or fails with `InvalidData` if these are not the bytes of the batch.
    pub(super) fn check(&self, bytes: &[u8]) -> io::Result<BatchHeader> {
        let is_same = |it: &BatchHeader| {
            it.base_offset == self.base && it.next_offset() == self.next && it.length == bytes.len()
        };
        let header = BatchHeader::parse(bytes).ok().filter(|it| is_same(it) && it.crc_matches(bytes));
        let what = "a batch of the write-ahead log was intact before, and now reads as damaged";
        Ok(BatchHeader {
            leader_epoch: self.epoch,
            ..header.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, what))?
        })
    }
}

/// Batches by offset. They do not overlap.
#[derive(Debug, Default)]
pub(super) struct WalBatches(BTreeMap<Offset, Chunk>);

impl WalBatches {
    /// Adds a batch. It replaces the batches with any of its offsets.
    pub(super) fn insert(&mut self, batch: WalBatch) {
        self.remove(batch.base..batch.next);
        let before = self.0.range(..batch.base).next_back().map(|(base, _)| *base);
        match before.and_then(|base| self.0.get_mut(&base)) {
            Some(chunk) if chunk.accepts(&batch) => chunk.push(batch),
            _ => {
                drop(self.0.insert(batch.base, Chunk { first: batch.clone(), last: batch, rest: Vec::new() }))
            }
        }
    }

    /// Removes the batches with any of these offsets.
    pub(super) fn remove(&mut self, offsets: Range<Offset>) {
        while let Some(chunk) = self.last_with(&offsets).and_then(|base| self.0.remove(&base)) {
            let others = chunk.iter().filter(|it| it.next <= offsets.start || offsets.end <= it.base);
            others.for_each(|batch| self.insert(batch));
        }
    }

    /// Whether a batch has any of these offsets.
    pub(super) fn has_any(&self, offsets: Range<Offset>) -> bool {
        self.last_with(&offsets).is_some()
    }

    /// The batches that end after this offset.
    pub(super) fn after(&self, offset: Offset) -> impl Iterator<Item = WalBatch> {
        let first = self.0.range(..=offset).next_back().map_or(offset, |(base, _)| *base);
        self.0.range(first..).flat_map(|(_, chunk)| chunk.iter()).filter(move |it| it.next > offset)
    }

    /// The batches that lie wholly in a range.
    pub(super) fn within(&self, Range { start, end }: Range<Offset>) -> impl Iterator<Item = WalBatch> {
        self.after(start).filter(move |it| it.base >= start).take_while(move |it| it.next <= end)
    }

    /// The base of the last chunk with any of these offsets.
    fn last_with(&self, offsets: &Range<Offset>) -> Option<Offset> {
        let (base, chunk) = self.0.range(..offsets.end).next_back()?;
        (chunk.last.next > offsets.start && !offsets.is_empty()).then_some(*base)
    }
}

/// Consecutive batches of one leader epoch.
#[derive(Debug)]
struct Chunk {
    first: WalBatch,
    last: WalBatch,
    /// Four varints for each batch after the first.
    rest: Vec<u8>,
}

impl Chunk {
    fn accepts(&self, batch: &WalBatch) -> bool {
        let Self { last, rest, .. } = self;
        last.next == batch.base
            && last.epoch == batch.epoch
            && last.file <= batch.file
            && rest.len() < CHUNK_BYTES
    }

    fn push(&mut self, batch: WalBatch) {
        let files = (batch.file - self.last.file) << 1 | usize::from(batch.is_transactional);
        for mut number in [(batch.next.0 - batch.base.0) as u32, files as u32, batch.at, batch.len] {
            while number >= 0x80 {
                self.rest.push(number as u8 | 0x80);
                number >>= 7;
            }
            self.rest.push(number as u8);
        }
        self.last = batch;
    }

    fn iter(&self) -> impl Iterator<Item = WalBatch> {
        let decode =
            |bytes: &[u8]| bytes.iter().rfold(0, |number, byte| number << 7 | u32::from(byte & 0x7f));
        let mut numbers = self.rest.split_inclusive(|byte| *byte < 0x80).map(decode);
        iter::successors(Some(self.first.clone()), move |last| {
            let offsets = numbers.next()?;
            let files = numbers.next()?;
            Some(WalBatch {
                base: last.next,
                next: last.next.plus(offsets.into()),
                is_transactional: files & 1 == 1,
                file: last.file + (files >> 1) as usize,
                at: numbers.next()?,
                len: numbers.next()?,
                ..last.clone()
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::{Random, SeededRandom};

    use super::*;

    #[test]
    fn batches_come_back_as_from_a_plain_list() {
        let random = SeededRandom::new(1);
        let mut batches = WalBatches::default();
        let mut expected = Vec::<WalBatch>::new();
        let below = |limit: u64| (random.next_u64() % limit) as u32;
        let mut next = Offset::ZERO;
        for number in 0..3000 {
            let base = if below(200) == 0 { Offset(below(200_000).into()) } else { next };
            next = base.plus(i64::from(below(300)) + 1);
            let batch = WalBatch {
                base,
                next,
                epoch: LeaderEpoch(i32::from(number > 2000)),
                is_transactional: below(2) == 0,
                files: Arc::default(),
                file: number / 7,
                at: below(1 << 32),
                len: below(20_000),
            };
            expected.retain(|it| it.next <= base || next <= it.base);
            expected.insert(expected.partition_point(|it| it.base < base), batch.clone());
            batches.insert(batch);
        }
        assert!(batches.0.len() < 100, "{} chunks", batches.0.len());
        let (start, end) = (Offset(5000), Offset(150_000));
        expected.retain(|it| start <= it.base && it.next <= end);
        assert_eq!(format!("{:?}", Vec::from_iter(batches.within(start..end))), format!("{expected:?}"));
    }
}
