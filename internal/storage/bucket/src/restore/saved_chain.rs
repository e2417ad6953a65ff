//! Keeps the downloaded objects of a chain in a file, so that an interrupted restore need not download them again.
//!
//! Each chunk has a header with its CRC, its length, and whether it ends an object. The CRC also covers the bucket, the base and
//! the key. The file is never synced, and is given up if the disk is short of space.

use std::{
    fs::File,
    io::{self, ErrorKind},
    iter::Peekable,
    os::unix::fs::{FileExt, OpenOptionsExt},
};

use bytes::{Buf, BufMut};
use ottla_records::crc::{crc32c, crc32c_append};

use super::directory::NewDirectory;
use crate::{
    bucket::{Bucket, BucketError, Chunk, Downloads},
    cuts::Chain,
};

const HEADER_BYTES: usize = 4 + 4 + 1;
/// No chunk is longer.
const CHUNK_BYTES_MAX: usize = 16 << 20;

type Keys<'a> = Box<dyn Iterator<Item = String> + 'a>;

/// The chunks of a chain: first the saved ones, and then those from the bucket.
pub(super) struct SavedChain<'a> {
    directory: &'a NewDirectory<'a>,
    /// `None` once it is given up.
    file: Option<File>,
    /// The CRC of the bucket's URL and the base's key.
    seed: u32,
    /// The first one is the key of the next chunk.
    keys: Peekable<Keys<'a>>,
    position: u64,
    /// The end of the whole objects that an earlier attempt has saved.
    saved_end: u64,
    downloads: Downloads<Keys<'a>>,
}

impl<'a> SavedChain<'a> {
    pub(super) fn open(directory: &'a NewDirectory<'a>, chain: &'a Chain, bucket: &Bucket) -> Self {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(directory.saved_chain_file()).ok();
        let seed = crc32c(format!("{} {}", bucket.url(), chain.base.key()).as_bytes());
        let mut position = 0;
        let mut saved_end = 0;
        let mut is_saved = |key: &String| {
            while let Some(chunk) = file.as_ref().and_then(|file| read(file, &mut position, seed, key).ok()) {
                if chunk.is_last {
                    saved_end = position;
                    return true;
                }
            }
            false
        };
        let saved_objects = chain.keys().take_while(&mut is_saved).count();
        let keys = |skipped| Box::new(chain.keys().skip(skipped)) as Keys<'a>;
        let downloads = bucket.read_all(keys(saved_objects));
        Self { directory, file, seed, keys: keys(0).peekable(), position: 0, saved_end, downloads }
    }

    fn save(&mut self, key: &str, chunk: &Chunk) {
        let mut header = Vec::with_capacity(HEADER_BYTES);
        header.put_u32_le(crc(self.seed, key, chunk));
        header.put_u32_le(chunk.bytes.len() as u32);
        header.put_u8(chunk.is_last.into());
        let Some(file) = &self.file else { return };
        let is_saved = self.directory.has_spare_space(0)
            && file.write_all_at(&header, self.position).is_ok()
            && file.write_all_at(&chunk.bytes, self.position + HEADER_BYTES as u64).is_ok();
        self.position += (HEADER_BYTES + chunk.bytes.len()) as u64;
        if !is_saved {
            self.file = None;
            self.directory.remove_saved_chain();
        }
    }
}

impl Iterator for SavedChain<'_> {
    type Item = Result<Chunk, BucketError>;

    fn next(&mut self) -> Option<Self::Item> {
        let key = self.keys.peek()?.clone();
        let chunk = match &self.file {
            Some(file) if self.position < self.saved_end => read(file, &mut self.position, self.seed, &key)
                .map_err(|error| {
                    BucketError::Unavailable(format!("cannot read the saved {key}: {error}").into())
                }),
            _ => self.downloads.next()?.inspect(|chunk| self.save(&key, chunk)),
        };
        self.keys.next_if(|_| chunk.as_ref().is_ok_and(|chunk| chunk.is_last));
        Some(chunk)
    }
}

/// Reads the chunk at `position`, and advances that.
fn read(file: &File, position: &mut u64, seed: u32, key: &str) -> io::Result<Chunk> {
    let mut header = [0; HEADER_BYTES];
    file.read_exact_at(&mut header, *position)?;
    let mut header = &header[..];
    let expected = header.get_u32_le();
    let len = header.get_u32_le();
    let is_last = header.get_u8() != 0;
    let mut bytes = vec![0; CHUNK_BYTES_MAX.min(len as usize)];
    file.read_exact_at(&mut bytes, *position + HEADER_BYTES as u64)?;
    *position += (HEADER_BYTES + bytes.len()) as u64;
    let chunk = Chunk { bytes: bytes.into(), is_last };
    if crc(seed, key, &chunk) == expected { Ok(chunk) } else { Err(ErrorKind::InvalidData.into()) }
}

fn crc(seed: u32, key: &str, chunk: &Chunk) -> u32 {
    [key.as_bytes(), &[chunk.is_last.into()], &chunk.bytes].into_iter().fold(seed, crc32c_append)
}
