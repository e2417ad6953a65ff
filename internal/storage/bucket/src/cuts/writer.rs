//! Uploads a stream in parts while it is written.

use std::{mem, ops::Range};

use bytes::Bytes;

use super::{
    keys::key,
    stream::{END, FileKind, Item, START},
};
use crate::bucket::{Bucket, BucketError, Uploads};

/// A reader holds one frame in memory.
const FILE_FRAME_BYTES: usize = 256 << 10;

/// Dropping it abandons the stream. The history later deletes its parts.
pub(crate) struct StreamWriter<'a> {
    uploads: Uploads,
    folder: &'static str,
    claim: u64,
    first_part: u64,
    /// It outlives the stream, because a failed upload can still arrive, and must not replace a later part.
    next_part: &'a mut u64,
    object: Vec<u8>,
    object_bytes: usize,
}

impl<'a> StreamWriter<'a> {
    pub(crate) fn new(bucket: &Bucket, folder: &'static str, claim: u64, next_part: &'a mut u64) -> Self {
        let (uploads, object_bytes) = (bucket.uploads(), bucket.object_bytes().max(START.len()));
        Self {
            uploads,
            folder,
            claim,
            first_part: *next_part,
            next_part,
            object: START.to_vec(),
            object_bytes,
        }
    }

    pub(crate) fn write(&mut self, item: &Item<'_>) -> Result<(), BucketError> {
        let (first, second) = item.encode();
        self.extend(&first)?;
        self.extend(second)
    }

    pub(crate) fn write_file(&mut self, kind: FileKind, bytes: &[u8]) -> Result<(), BucketError> {
        let mut frames = bytes.chunks(FILE_FRAME_BYTES).zip((0..).step_by(FILE_FRAME_BYTES));
        frames.try_for_each(|(bytes, at)| self.write(&Item::File { kind, at, bytes }))
    }

    /// The length of the stream so far.
    pub(crate) fn bytes(&self) -> u64 {
        (*self.next_part - self.first_part) * self.object_bytes as u64 + self.object.len() as u64
    }

    /// Waits until the parts are stored. Returns their numbers, and the rest of the stream, which belongs into the head.
    pub(crate) fn finish_with_head(mut self) -> Result<(Range<u64>, Bytes), BucketError> {
        self.extend(END)?;
        self.uploads.finish()?;
        Ok((self.first_part..*self.next_part, self.object.into()))
    }

    /// Stores the whole stream as parts, and returns their numbers.
    pub(crate) fn finish(mut self) -> Result<Range<u64>, BucketError> {
        self.extend(END)?;
        self.upload_part()?;
        self.uploads.finish()?;
        Ok(self.first_part..*self.next_part)
    }

    fn extend(&mut self, mut bytes: &[u8]) -> Result<(), BucketError> {
        while !bytes.is_empty() {
            if self.object.len() == self.object_bytes {
                self.upload_part()?;
            }
            let room = self.object_bytes - self.object.len();
            let (taken, rest) = bytes.split_at(room.min(bytes.len()));
            // Doubling would copy a large object several times, and could exceed its share of the memory.
            if self.object.len() + taken.len() > self.object_bytes / 32 {
                self.object.reserve_exact(room);
            }
            self.object.extend_from_slice(taken);
            bytes = rest;
        }
        Ok(())
    }

    fn upload_part(&mut self) -> Result<(), BucketError> {
        let key = key(self.folder, self.claim, *self.next_part, &[]);
        *self.next_part += 1;
        self.uploads.write(&key, mem::take(&mut self.object).into())
    }
}
