//! Uploads a stream in parts while it is written.

use std::{mem, ops::Range};

use bytes::Bytes;
use ottla_storage::BucketCall;

use super::{
    keys::key,
    stream::{END, FileKind, Item, START},
};
use crate::bucket::{Bucket, BucketError, Uploads};

/// A reader holds one frame in memory.
const FILE_FRAME_BYTES: usize = 256 << 10;

/// The numbers of a folder's parts. None is used twice, because a failed upload can still arrive.
#[derive(Default)]
pub(crate) struct PartNumbers {
    next: u64,
    /// The parts of the last stream, unless it was finished.
    unfinished: Range<u64>,
}

/// Dropping it abandons the stream, and deletes its parts.
pub(crate) struct StreamWriter<'a> {
    bucket: &'a Bucket,
    uploads: Uploads,
    folder: &'static str,
    claim: u64,
    parts: &'a mut PartNumbers,
    object: Vec<u8>,
    /// The size at which `object` is full.
    object_bytes: usize,
    uploaded_bytes: u64,
}

impl<'a> StreamWriter<'a> {
    pub(crate) fn new(
        bucket: &'a Bucket,
        folder: &'static str,
        claim: u64,
        parts: &'a mut PartNumbers,
    ) -> Self {
        let uploads = bucket.uploads();
        let object_bytes = bucket.request_bytes(BucketCall::Put).max(START.len());
        let stream = Self {
            bucket,
            uploads,
            folder,
            claim,
            parts,
            object: START.to_vec(),
            object_bytes,
            uploaded_bytes: 0,
        };
        // Parts of an abandoned stream may have arrived after their deletion, or an outage may have prevented it.
        stream.discard_parts();
        stream.parts.unfinished = stream.parts.next..stream.parts.next;
        stream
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
        self.uploaded_bytes + self.object.len() as u64
    }

    /// Waits until the parts are stored. Returns their numbers, and the rest of the stream, which belongs in the head.
    pub(crate) fn finish_with_head(mut self) -> Result<(Range<u64>, Bytes), BucketError> {
        self.extend(END)?;
        self.uploads.finish()?;
        Ok((mem::take(&mut self.parts.unfinished), mem::take(&mut self.object).into()))
    }

    /// Stores the whole stream as parts, and returns their numbers.
    pub(crate) fn finish(mut self) -> Result<Range<u64>, BucketError> {
        self.extend(END)?;
        self.upload_part()?;
        self.uploads.finish()?;
        Ok(mem::take(&mut self.parts.unfinished))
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

    fn discard_parts(&self) {
        let keys = self.parts.unfinished.clone().map(|number| key(self.folder, self.claim, number, &[]));
        self.bucket.discard(&Vec::from_iter(keys));
    }

    fn upload_part(&mut self) -> Result<(), BucketError> {
        let key = key(self.folder, self.claim, self.parts.next, &[]);
        self.parts.next += 1;
        self.parts.unfinished.end = self.parts.next;
        self.uploaded_bytes += self.object.len() as u64;
        self.uploads.write(&key, mem::take(&mut self.object).into())?;
        self.object_bytes = self.bucket.request_bytes(BucketCall::Put);
        Ok(())
    }
}

impl Drop for StreamWriter<'_> {
    fn drop(&mut self) {
        // This cancels the running uploads.
        self.uploads = self.bucket.uploads();
        self.discard_parts();
    }
}
