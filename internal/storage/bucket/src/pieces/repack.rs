//! Uploads small pieces again. Joining them bounds the rows of a file, and moving them out of a partly used object erases
//! the deleted records there.

use std::{collections::BTreeMap, io, mem};

use ottla_records::TimestampMs;
use ottla_storage::DiskFile;
use ottla_storage_local::{
    capture::files::Files,
    catalog::{Catalog, CatalogFile, ObjectId, Piece},
};

use super::packer::{Packer, PiecesError};
use crate::bucket::{Bucket, BucketError};

/// An object waits this long for its other pieces to expire, unless it has lost a piece of an erased file.
const REPACK_DELAY_MS: i64 = 18 * 3_600_000;
/// One base repacks at most this many objects, and takes no further one beyond this many files.
const OBJECTS_MAX: usize = 64;
const FILES_MAX: usize = 2000;
/// A file ends with at least this many small pieces before they are joined, and with fewer than twice as many.
const JOINED_PIECES: u64 = 12;

/// The objects to repack. A time far in the future comes from a wrong clock.
pub(super) fn due_objects(catalog: &Catalog, now: TimestampMs) -> io::Result<Vec<ObjectId>> {
    catalog
        .partly_used(TimestampMs(now.0 - REPACK_DELAY_MS)..TimestampMs(now.0 + REPACK_DELAY_MS), OBJECTS_MAX)
}

/// Moves the pieces of due objects. Those of one file end up together, and so expire together.
pub(super) fn repack(packer: &mut Packer<'_>, files: &Files, now: TimestampMs) -> Result<(), PiecesError> {
    let mut objects = Vec::new();
    let mut affected = BTreeMap::new();
    for object in due_objects(packer.catalog, now)? {
        if affected.len() < FILES_MAX {
            affected.extend(packer.catalog.files_in(object)?.into_iter().map(|file| (file.id, file)));
            objects.push(object);
        }
    }
    for file in affected.values() {
        let mut pieces = packer.catalog.pieces(file.id, 0, usize::MAX)?;
        pieces.retain(|piece| objects.contains(&piece.object));
        upload_again(packer, files, file, &pieces)?;
    }
    packer.record()?;
    // An object with an unreadable piece stays, and must not keep the others waiting.
    Ok(packer.catalog.postpone(&objects, now)?)
}

/// Joins the small pieces at the end of a file if there are many.
pub(super) fn join_last_pieces(
    packer: &mut Packer<'_>,
    files: &Files,
    file: &CatalogFile,
) -> Result<(), PiecesError> {
    // Files that grow together must not all be due in the same base.
    let count = JOINED_PIECES + file.id.0 % JOINED_PIECES;
    let small = packer.small_bytes();
    let pieces = packer.catalog.pieces(file.id, file.len.saturating_sub(count * small), usize::MAX)?;
    let mut last = pieces.rsplit(|piece| piece.len >= small).next().unwrap_or_default();
    if (last.len() as u64) < count {
        return Ok(());
    }
    // Each upload of a byte at least doubles the length of its piece.
    while let [first, rest @ ..] = last
        && first.len > rest.iter().map(|piece| piece.len).sum()
    {
        last = rest;
    }
    upload_again(packer, files, file, last)
}

fn upload_again(
    packer: &mut Packer<'_>,
    files: &Files,
    file: &CatalogFile,
    pieces: &[Piece],
) -> Result<(), PiecesError> {
    let local = if file.is_remote { None } else { files.open(file.name) };
    let mut position = 0;
    let mut joined = Vec::new();
    for piece in pieces {
        let len = joined.len() as u64;
        if len > 0 && (position + len < piece.position || len + piece.len > packer.piece_bytes() as u64) {
            packer.add_piece(file.id, position, mem::take(&mut joined))?;
        }
        if joined.is_empty() {
            position = piece.position;
        }
        if let Some(bytes) = read(packer.bucket, local.as_deref(), piece)? {
            joined.reserve_exact(bytes.len());
            joined.extend_from_slice(&bytes);
        }
    }
    if !joined.is_empty() {
        packer.add_piece(file.id, position, joined)?;
    }
    packer.record_if_due()
}

/// Prefers the local bytes if they are unchanged. `None` if the piece is lost in both places.
fn read(
    bucket: &Bucket,
    local: Option<&dyn DiskFile>,
    piece: &Piece,
) -> Result<Option<Vec<u8>>, BucketError> {
    if let Some(local) = local.filter(|_| piece.len <= bucket.object_bytes() as u64) {
        let mut bytes = vec![0; piece.len as usize];
        if local.read_at(&mut bytes, piece.position).is_ok() && Piece::crc_of(&bytes) == piece.crc {
            return Ok(Some(bytes));
        }
    }
    match bucket.read(&piece.object.key(), piece.at..piece.at + piece.len) {
        Err(BucketError::Missing(_) | BucketError::Damaged(_)) => Ok(None),
        read => Ok(Some(read?.into())),
    }
}
