//! Writes past the page cache. They consist of whole blocks, so they begin with the bytes that the segment's last block has
//! already, and end with zeros.
//!
//! A torn write cannot damage earlier records, because the old and the new version of each sector both contain them.

use std::io::{self, IoSlice};

use ottla_storage::{BLOCK, DiskFile};
use ottla_storage_files::disk::AlignedBuffer;

/// The most bytes that go to the disk at a time. A commit of the WAL may have to wait for them.
const WRITE_BYTES: usize = 1 << 20;

/// Writes from aligned memory. It copies a part only if its alignment in memory differs from its alignment in the file.
#[derive(Default)]
pub(super) struct DirectWriter {
    buffer: Option<AlignedBuffer>,
}

/// The bytes for one system call.
struct Gathered<'a> {
    buffer: &'a mut [u8],
    copied: usize,
    /// Whole blocks that stay where they are. Each follows this many bytes of the buffer.
    in_place: Vec<(usize, &'a [u8])>,
    len: usize,
}

impl DirectWriter {
    /// Writes these parts at `at`, which must be the start of a block. Returns the bytes after their last whole block.
    pub(super) fn write<'a>(
        &'a mut self,
        file: &dyn DiskFile,
        mut at: u64,
        parts: impl Iterator<Item = &'a [u8]>,
    ) -> io::Result<&'a [u8]> {
        let buffer = self.buffer.get_or_insert_with(|| AlignedBuffer::new(WRITE_BYTES));
        let mut next = Gathered { buffer, copied: 0, in_place: Vec::new(), len: 0 };
        for mut part in parts {
            while !part.is_empty() {
                if next.len == WRITE_BYTES {
                    next.write(file, at)?;
                    at += WRITE_BYTES as u64;
                }
                part = &part[next.add(&part[..part.len().min(WRITE_BYTES - next.len)])..];
            }
        }
        let last_block = next.copied / BLOCK * BLOCK..next.copied;
        next.write(file, at)?;
        Ok(&next.buffer[last_block])
    }
}

impl<'a> Gathered<'a> {
    /// Takes the first bytes of a part, and returns how many.
    fn add(&mut self, part: &'a [u8]) -> usize {
        let is_aligned = part.as_ptr().addr() % BLOCK == self.len % BLOCK;
        let len = if is_aligned && self.len.is_multiple_of(BLOCK) && part.len() >= BLOCK {
            let blocks = &part[..part.len() / BLOCK * BLOCK];
            self.in_place.push((self.copied, blocks));
            blocks.len()
        } else {
            let len = if is_aligned { part.len().min(BLOCK - self.len % BLOCK) } else { part.len() };
            self.buffer[self.copied..][..len].copy_from_slice(&part[..len]);
            self.copied += len;
            len
        };
        self.len += len;
        len
    }

    /// Fills the last block with zeros, writes everything, and begins again.
    fn write(&mut self, file: &dyn DiskFile, at: u64) -> io::Result<()> {
        let padded_end = self.copied.next_multiple_of(BLOCK);
        self.buffer[self.copied..padded_end].fill(0);
        let mut slices = Vec::new();
        let mut from = 0;
        for (to, blocks) in self.in_place.drain(..).chain([(padded_end, &[][..])]) {
            slices.extend(
                [&self.buffer[from..to], blocks].into_iter().filter(|it| !it.is_empty()).map(IoSlice::new),
            );
            from = to;
        }
        self.copied = 0;
        self.len = 0;
        file.write_all_at(&slices, at)
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::{Access, Disk, FileKind, Random, SeededRandom};
    use ottla_storage_files::disk::RealDisk;

    use super::*;

    #[test]
    fn runs_of_any_length_reach_their_files_in_whole_blocks() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::probe(dir.path()).unwrap();
        let mut writer = DirectWriter::default();
        let random = SeededRandom::new(1);
        // The third run ends with the buffer, and the fifth needs several.
        let lens = [1, BLOCK, WRITE_BYTES, BLOCK + 1, 2 * WRITE_BYTES + 7, 16_000];
        for len in lens {
            let path = dir.path().join(len.to_string());
            let bytes = random.next_16().repeat(len / 13 + 1);
            let bytes = Vec::from_iter(bytes.into_iter().zip((0..251).cycle()).map(|(a, b)| a ^ b).take(len));
            let file = disk.open(&path, Access::CreateNew, FileKind::Direct).unwrap();
            let last = writer.write(file.as_ref(), BLOCK as u64, bytes.chunks(5000)).unwrap();
            assert_eq!(last, &bytes[len / BLOCK * BLOCK..]);
            let padding = vec![0; bytes.len().next_multiple_of(BLOCK) - bytes.len()];
            assert!(std::fs::read(path).unwrap() == [vec![0; BLOCK], bytes, padding].concat());
        }
    }

    #[test]
    fn aligned_parts_are_written_without_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::probe(dir.path()).unwrap();
        let path = dir.path().join("file");
        let mut memory = AlignedBuffer::new(3 * WRITE_BYTES);
        memory.iter_mut().zip((1..=251).cycle()).for_each(|(byte, value)| *byte = value);
        // Only the third part lies elsewhere in its block than it will in the file.
        let parts =
            [&memory[..100], &memory[100..2_000_000], &memory[7..5007], &memory[2_005_000..2_300_000]];
        let mut writer = DirectWriter::default();
        let file = disk.open(&path, Access::CreateNew, FileKind::Direct).unwrap();
        let mut bytes = parts.concat();
        let last = writer.write(file.as_ref(), 0, parts.into_iter()).unwrap();
        assert_eq!(last, &bytes[bytes.len() / BLOCK * BLOCK..]);
        bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
        assert!(std::fs::read(path).unwrap() == bytes);
        assert!(writer.buffer.unwrap()[4 * BLOCK..].iter().all(|byte| *byte == 0));
    }
}
