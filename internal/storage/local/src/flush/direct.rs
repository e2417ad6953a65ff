//! Writes past the page cache. They consist of whole blocks, so they begin with the bytes that the segment's last block has
//! already, and end with zeros.
//!
//! A torn write cannot damage earlier records, because the old and the new version of each sector both contain them.

use std::io::{self, IoSlice};

use ottla_storage::{BLOCK, DiskFile};
use ottla_storage_files::disk::AlignedBuffer;

/// The most bytes that go to the disk at a time. A commit of the WAL may have to wait for them.
const BUFFER_BYTES: usize = 1 << 20;

/// Copies bytes into aligned memory, and writes them from there.
#[derive(Default)]
pub(super) struct DirectWriter {
    buffer: Option<AlignedBuffer>,
}

impl DirectWriter {
    /// Writes these parts at `at`, which must be the start of a block. Returns the bytes after their last whole block.
    pub(super) fn write<'a>(
        &mut self,
        file: &dyn DiskFile,
        mut at: u64,
        parts: impl Iterator<Item = &'a [u8]>,
    ) -> io::Result<&[u8]> {
        let buffer = self.buffer.get_or_insert_with(|| AlignedBuffer::new(BUFFER_BYTES));
        let mut end = 0;
        for mut part in parts {
            while !part.is_empty() {
                if end == BUFFER_BYTES {
                    file.write_all_at(&[IoSlice::new(buffer)], at)?;
                    (at, end) = (at + end as u64, 0);
                }
                let (fitting, rest) = part.split_at(part.len().min(BUFFER_BYTES - end));
                buffer[end..][..fitting.len()].copy_from_slice(fitting);
                (end, part) = (end + fitting.len(), rest);
            }
        }
        let padded_end = end.next_multiple_of(BLOCK);
        buffer[end..padded_end].fill(0);
        file.write_all_at(&[IoSlice::new(&buffer[..padded_end])], at)?;
        Ok(&buffer[end / BLOCK * BLOCK..end])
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
        let (mut writer, random) = (DirectWriter::default(), SeededRandom::new(1));
        // The third run ends with the buffer, and the fifth needs several.
        let lens = [1, BLOCK, BUFFER_BYTES, BLOCK + 1, 2 * BUFFER_BYTES + 7, 16_000];
        for len in lens {
            let (path, bytes) = (dir.path().join(len.to_string()), random.next_16().repeat(len / 13 + 1));
            let bytes = Vec::from_iter(bytes.into_iter().zip((0..251).cycle()).map(|(a, b)| a ^ b).take(len));
            let file = disk.open(&path, Access::CreateNew, FileKind::Direct).unwrap();
            let last = writer.write(file.as_ref(), BLOCK as u64, bytes.chunks(5000)).unwrap();
            assert_eq!(last, &bytes[len / BLOCK * BLOCK..]);
            let padding = vec![0; bytes.len().next_multiple_of(BLOCK) - bytes.len()];
            assert!(std::fs::read(path).unwrap() == [vec![0; BLOCK], bytes, padding].concat());
        }
    }
}
