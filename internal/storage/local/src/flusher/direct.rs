//! Writes past the page cache. They consist of whole blocks, so they begin with the bytes that the segment's last block has
//! already, and end with zeros.
//!
//! A torn write cannot damage earlier records, because the old and the new version of each sector both contain them.

use std::{
    io::{self, IoSlice},
    mem,
    ops::Range,
    sync::Arc,
};

use ottla_storage::{BLOCK, Disk, DiskFile, FileWrite};

use crate::arena::Piece;

/// The most bytes that go to the disk at a time. A commit of the WAL may have to wait for them.
const BUFFER_BYTES: usize = 1 << 20;

/// Collects writes to several files in aligned memory, so that the disk gets them together.
pub(super) struct DirectWrites {
    disk: Arc<dyn Disk>,
    buffer: Option<Piece>,
    pending: Vec<Pending>,
}

/// A write that has not begun.
struct Pending {
    file: Arc<dyn DiskFile>,
    /// Its position in the file.
    at: u64,
    /// Its bytes in the buffer.
    range: Range<usize>,
}

impl DirectWrites {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, buffer: None, pending: Vec::new() }
    }

    /// Adds a write of these parts at `at`, which must be the start of a block. [`finish`](Self::finish) completes the write.
    /// Returns the bytes after its last whole block.
    pub(super) fn add<'a>(
        &mut self,
        file: &Arc<dyn DiskFile>,
        mut at: u64,
        parts: impl Iterator<Item = &'a [u8]>,
    ) -> io::Result<&[u8]> {
        let mut start = self.pending.last().map_or(0, |last| last.range.end);
        let mut end = start;
        for mut part in parts {
            while !part.is_empty() {
                if end == BUFFER_BYTES {
                    self.push(file, at, start..end);
                    self.finish()?;
                    at += (end - start) as u64;
                    (start, end) = (0, 0);
                }
                let (fitting, rest) = part.split_at(part.len().min(BUFFER_BYTES - end));
                self.buffer()[end..][..fitting.len()].copy_from_slice(fitting);
                (end, part) = (end + fitting.len(), rest);
            }
        }
        let padded_end = end.next_multiple_of(BLOCK);
        self.buffer()[end..padded_end].fill(0);
        self.push(file, at, start..padded_end);
        Ok(&self.buffer()[end / BLOCK * BLOCK..end])
    }

    /// Does the writes that were added.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        let (pending, Some(buffer)) = (mem::take(&mut self.pending), &self.buffer) else { return Ok(()) };
        let writes = Vec::from_iter(pending.iter().map(|Pending { file, at, range }| FileWrite {
            file: file.as_ref(),
            bytes: &buffer.as_slice()[range.clone()],
            at: *at,
        }));
        if self.disk.try_write_together(&writes) {
            return Ok(());
        }
        writes.iter().try_for_each(|write| write.file.write_all_at(&[IoSlice::new(write.bytes)], write.at))
    }

    /// Drops the writes that have not begun.
    pub(super) fn cancel(&mut self) {
        self.pending.clear();
    }

    fn push(&mut self, file: &Arc<dyn DiskFile>, at: u64, range: Range<usize>) {
        self.pending.extend((!range.is_empty()).then(|| Pending { file: file.clone(), at, range }));
    }

    fn buffer(&mut self) -> &mut [u8] {
        self.buffer.get_or_insert_with(|| Piece::standalone(BUFFER_BYTES)).as_mut_slice()
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::{Access, FileKind, Random, SeededRandom};

    use super::*;
    use crate::disk::RealDisk;

    #[test]
    fn runs_of_any_length_reach_their_files_in_whole_blocks() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(RealDisk::probe(dir.path()).unwrap());
        let (mut writes, random) = (DirectWrites::new(disk.clone()), SeededRandom::new(1));
        // The third run ends with the buffer, and the fifth needs several.
        let lens = [1, BLOCK, BUFFER_BYTES - 2 * BLOCK, BLOCK + 1, 2 * BUFFER_BYTES + 7, 16_000];
        let runs = lens.map(|len| {
            let (path, bytes) = (dir.path().join(len.to_string()), random.next_16().repeat(len / 13 + 1));
            let bytes = Vec::from_iter(bytes.into_iter().zip((0..251).cycle()).map(|(a, b)| a ^ b).take(len));
            let file = disk.open(&path, Access::CreateNew, FileKind::Direct).unwrap();
            let last = writes.add(&file, BLOCK as u64, bytes.chunks(5000)).unwrap();
            assert_eq!(last, &bytes[len / BLOCK * BLOCK..]);
            (path, bytes)
        });
        writes.finish().unwrap();
        for (path, bytes) in runs {
            let padding = vec![0; bytes.len().next_multiple_of(BLOCK) - bytes.len()];
            assert!(std::fs::read(path).unwrap() == [vec![0; BLOCK], bytes, padding].concat());
        }
    }
}
