//! Puts pieces into objects, and records them in the catalog once the objects are stored.

use std::{io, mem};

use ottla_storage::BucketCall;
use ottla_storage_local::catalog::{Catalog, CatalogChange, FileId, ObjectId, Piece};
use thiserror::Error;

use crate::bucket::{Bucket, BucketError, Uploads};

/// A failed upload costs at most this many objects.
const UNRECORDED_OBJECTS: usize = 16;
/// Commits of offsets wait while the catalog records this many changes.
const UNRECORDED_CHANGES: usize = 1024;

/// Why no base can be taken now. The next attempt continues with the pieces that were stored.
#[derive(Debug, Error)]
pub enum PiecesError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("cannot back up the files of the data directory: {0}")]
    Local(#[from] io::Error),
    #[error(
        "the disk has lost data that the bucket has: {0}; to keep that data, restore the broker into an empty directory now, because the backup \
         goes on without a damaged file within an hour"
    )]
    Unhealed(io::Error),
}

/// The objects that this run has begun.
#[derive(Default)]
pub(super) struct BegunObjects {
    count: u64,
    /// Those that the catalog lacks.
    unrecorded: Vec<ObjectId>,
    /// The keys of those that the catalog certainly lacks. A failed change of the catalog may have taken effect.
    unused: Vec<String>,
}

/// Writes the objects and the rows of one base.
pub(super) struct Packer<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) catalog: &'a Catalog,
    claim: u64,
    base: u64,
    begun: &'a mut BegunObjects,
    uploads: Uploads,
    /// The object that small pieces are added to.
    shared: Option<(ObjectId, Vec<u8>)>,
    changes: Vec<CatalogChange>,
}

impl<'a> Packer<'a> {
    /// Deletes the objects of a failed attempt. It also releases them, because they may still arrive.
    pub(super) fn new(
        bucket: &'a Bucket,
        catalog: &'a Catalog,
        claim: u64,
        base: u64,
        begun: &'a mut BegunObjects,
    ) -> Result<Self, PiecesError> {
        bucket.discard(&mem::take(&mut begun.unused));
        let changes = begun.unrecorded.iter().copied().map(CatalogChange::Abandoned).collect();
        let mut packer =
            Self { bucket, catalog, claim, base, begun, uploads: bucket.uploads(), shared: None, changes };
        packer.record().map(|()| packer)
    }

    /// Shorter pieces share objects.
    pub(super) fn small_bytes(&self) -> u64 {
        (self.bucket.object_bytes() as u64 / 4).min(1 << 20)
    }

    /// The size of the next large piece.
    pub(super) fn piece_bytes(&self) -> usize {
        self.bucket.request_bytes(BucketCall::Put).max(self.small_bytes() as usize)
    }

    pub(super) fn add_piece(
        &mut self,
        file: FileId,
        position: u64,
        bytes: Vec<u8>,
    ) -> Result<(), BucketError> {
        let len = bytes.len() as u64;
        let crc = Piece::crc_of(&bytes);
        let (object, at) = if len < self.small_bytes() {
            self.share(&bytes)?
        } else {
            let object = self.begin();
            self.store(object, bytes)?;
            (object, 0)
        };
        self.changes.push(CatalogChange::Piece(file, Piece { position, len, object, at, crc }));
        Ok(())
    }

    /// Adds a change. It is recorded together with the pieces before it.
    pub(super) fn change(&mut self, change: CatalogChange) -> Result<(), PiecesError> {
        self.changes.push(change);
        self.record_if_due()
    }

    pub(super) fn record_if_due(&mut self) -> Result<(), PiecesError> {
        let is_due =
            self.changes.len() >= UNRECORDED_CHANGES || self.begun.unrecorded.len() >= UNRECORDED_OBJECTS;
        if is_due { self.record() } else { Ok(()) }
    }

    /// Waits for all objects, and makes all changes durable.
    pub(super) fn record(&mut self) -> Result<(), PiecesError> {
        if let Some((object, bytes)) = self.shared.take() {
            self.store(object, bytes)?;
        }
        self.uploads.finish()?;
        self.begun.unused.clear();
        if !self.changes.is_empty() {
            self.catalog.change(self.base, mem::take(&mut self.changes))?;
        }
        self.begun.unrecorded.clear();
        Ok(())
    }

    fn share(&mut self, piece: &[u8]) -> Result<(ObjectId, u64), BucketError> {
        // This object stays in memory while those of large pieces are filled.
        let capacity = self.piece_bytes().min(self.bucket.object_bytes() / 2);
        if let Some((object, bytes)) = self.shared.take_if(|(_, bytes)| bytes.len() + piece.len() > capacity)
        {
            self.store(object, bytes)?;
        }
        let (object, mut bytes) =
            self.shared.take().unwrap_or_else(|| (self.begin(), Vec::with_capacity(capacity)));
        let at = bytes.len() as u64;
        bytes.extend_from_slice(piece);
        self.shared = Some((object, bytes));
        Ok((object, at))
    }

    fn begin(&mut self) -> ObjectId {
        self.begun.count += 1;
        let object = ObjectId { claim: self.claim, number: self.begun.count };
        self.begun.unrecorded.push(object);
        self.begun.unused.push(object.key());
        object
    }

    fn store(&mut self, object: ObjectId, bytes: Vec<u8>) -> Result<(), BucketError> {
        self.changes.push(CatalogChange::Stored(object, bytes.len() as u64));
        self.uploads.write(&object.key(), bytes.into())
    }
}

impl Drop for Packer<'_> {
    /// After a failure, cuts may need the space of the unused objects.
    fn drop(&mut self) {
        // This cancels the running uploads.
        self.uploads = self.bucket.uploads();
        self.bucket.discard(&self.begun.unused);
    }
}
