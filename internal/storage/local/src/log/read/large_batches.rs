//! Remembers a CRC for each chunk of the large batches that are being re-read.
//!
//! A batch has only one CRC. Without those of its chunks, the re-read of each part would have to verify the whole batch.

use std::{collections::VecDeque, io, ops::Range, sync::Arc};

use bytes::Bytes;
use crc32c::crc32c;
use ottla_records::{LogId, Offset, batch::HEADER_SIZE};
use parking_lot::Mutex;

/// The first chunk begins after the header, because readers may correct the leader epoch there.
const CHUNK_BYTES: usize = 64 << 10;
/// This covers 1 GiB of batches, in about 100 KiB.
const CHUNKS_MAX: usize = 16 << 10;

/// Identifies a batch, wherever it is stored.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct BatchId {
    pub(super) log: LogId,
    pub(super) base: Offset,
    pub(super) crc: u32,
    pub(super) len: usize,
}

/// The oldest batch comes first.
#[derive(Default)]
pub(super) struct LargeBatches(Mutex<VecDeque<(BatchId, Arc<[u32]>)>>);

impl LargeBatches {
    /// `verified` begins with the batch, which has just passed its checks.
    pub(super) fn remember(&self, id: BatchId, verified: &[u8]) {
        let Some(body) = verified.get(HEADER_SIZE..id.len) else { return };
        let crcs = body.chunks(CHUNK_BYTES).map(crc32c).collect();
        let mut batches = self.0.lock();
        batches.retain(|it| it.0 != id);
        while batches.iter().map(|it| it.1.len()).sum::<usize>() > CHUNKS_MAX {
            batches.pop_front();
        }
        batches.push_back((id, crcs));
    }

    /// Reads a range up to the end of the batch. All positions count from its start. `None` if the caller must verify the whole
    /// batch, which also reports any damage.
    pub(super) fn read_part(
        &self,
        id: BatchId,
        part: Range<usize>,
        read_at: &dyn Fn(&mut [u8], u64) -> io::Result<usize>,
    ) -> Option<Bytes> {
        let crcs = self.0.lock().iter().find(|it| it.0 == id)?.1.clone();
        let first = part.start.checked_sub(HEADER_SIZE)? / CHUNK_BYTES;
        let end = part.end.min(id.len);
        let from = HEADER_SIZE + first * CHUNK_BYTES;
        let mut bytes = vec![0; end.checked_sub(from)?.next_multiple_of(CHUNK_BYTES).min(id.len - from)];
        let is_intact = read_at(&mut bytes, from as u64).ok()? == bytes.len()
            && bytes.chunks(CHUNK_BYTES).zip(first..).all(|(chunk, at)| crcs.get(at) == Some(&crc32c(chunk)));
        // The caller has reserved memory only for the range.
        bytes.get(part.start - from..end - from).filter(|_| is_intact).map(Bytes::copy_from_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_header_and_a_damaged_chunk_need_the_whole_batch() {
        let mut batch = Vec::from_iter((0..200_000).map(|at| (at % 251) as u8));
        let id = BatchId { log: LogId(1), base: Offset(0), crc: 0, len: batch.len() };
        let batches = LargeBatches::default();
        batches.remember(id, &batch);
        batch[100_000] ^= 1;
        let read = |id, part| {
            batches.read_part(id, part, &|buf, at| io::Read::read(&mut &batch[at as usize..], buf))
        };
        assert!(read(id, 61..65_597).unwrap() == batch[61..65_597]);
        assert!(read(id, 140_000..usize::MAX).unwrap() == batch[140_000..]);
        assert!(read(id, 60..100).is_none() && read(id, 61..65_598).is_none());
        assert!(read(BatchId { crc: 1, ..id }, 61..100).is_none());
    }
}
