//! Downloads whole files of a catalog, with several requests at a time.
//!
//! Missing and damaged bytes become zeros, which the readers of all files take for damage. So they cost only their own records.
//! If an interrupted restore has left a file, its pieces with the right CRC are not downloaded again.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, ErrorKind, IoSlice},
    ops::Range,
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use ottla_storage::{Access, BucketCall, Disk, DiskFile, FileKind};
use ottla_storage_local::catalog::{Catalog, CatalogFile, Piece};

use super::{
    error::{RestoreError, failed},
    progress::Step,
};
use crate::bucket::{BLOCK_BYTES, Bucket, BucketError, Pending};

/// The most requests at a time. Only small pieces reach this number.
const REQUESTS_MAX: usize = 16;
/// The running requests have at most the bytes of this many [steps](Bucket::step_bytes).
const STEPS_MAX: usize = 4;
/// No broker writes a longer piece.
const REUSED_BYTES_MAX: u64 = 16 << 20;
/// How many pieces are looked up at a time.
const PAGE: usize = 256;

pub(super) struct Download<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) catalog: &'a Catalog,
    pub(super) disk: &'a dyn Disk,
    pub(super) dir: &'a Path,
    pub(super) step: Step<'a>,
    /// Gets each file that lacks bytes, and the reason.
    pub(super) report: &'a mut dyn FnMut(&CatalogFile, &BucketError),
}

struct NewFile {
    row: CatalogFile,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    is_reused: bool,
}

/// A running read of a piece, or of a part of it.
struct Request {
    target: Rc<NewFile>,
    piece: Piece,
    answer: Pending<Bytes>,
}

impl Download<'_> {
    pub(super) fn run(mut self, files: Vec<CatalogFile>) -> Result<(), RestoreError> {
        let bucket = self.bucket;
        let mut running = VecDeque::<Request>::new();
        // No broker runs yet, so the memory of both its uploads is free.
        let memory_bytes = 2 * bucket.parallel() * bucket.object_bytes();
        let bytes_max = || memory_bytes.min(STEPS_MAX * bucket.step_bytes(BucketCall::Get)) as u64;
        for row in files {
            let path = row.name.path(self.dir);
            let target = Rc::new(self.create(row, path.clone()).map_err(failed(&path))?);
            each_piece(self.catalog, &target.row, &mut |whole| {
                if target.has(&whole) {
                    self.step.add(whole.len);
                    return target.set_time().map_err(failed(&path));
                }
                for piece in split(whole, bucket.request_bytes(BucketCall::Get).next_multiple_of(BLOCK_BYTES))
                {
                    while (running.len() >= REQUESTS_MAX
                        || running.iter().map(|it| it.piece.len).sum::<u64>() >= bytes_max())
                        && let Some(oldest) = running.pop_front()
                    {
                        self.finish(oldest)?;
                    }
                    let answer = bucket.start_read(&piece.object.key(), range_of(&piece));
                    running.push_back(Request { target: target.clone(), piece, answer });
                }
                Ok(())
            })?;
        }
        running.into_iter().try_for_each(|request| self.finish(request))
    }

    fn create(&self, row: CatalogFile, path: PathBuf) -> io::Result<NewFile> {
        self.disk.create_dir(path.parent().unwrap_or(self.dir))?;
        let open = |access| self.disk.open(&path, access, FileKind::Cached);
        let (file, is_reused) = match open(Access::CreateNew) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && row.name.log().is_some() => {
                (open(Access::Write)?, true)
            }
            file => (file?, false),
        };
        file.set_len(row.content.as_ref().map_or(row.len, |content| content.len() as u64))?;
        row.content.iter().try_for_each(|content| file.write_all_at(&[IoSlice::new(content)], 0))?;
        Ok(NewFile { row, path, file, is_reused })
    }

    fn finish(&mut self, Request { target, piece, answer }: Request) -> Result<(), RestoreError> {
        let answer = answer.wait();
        if target.is_reused && matches!(answer, Err(BucketError::Missing(_) | BucketError::Damaged(_))) {
            target.write(&vec![0; piece.len as usize], piece.position)?;
        }
        match answer {
            Ok(bytes) => target.write(&bytes, piece.position)?,
            Err(error @ (BucketError::Unavailable(_) | BucketError::Key(_))) => return Err(error.into()),
            Err(error @ BucketError::Missing(_)) => (self.report)(&target.row, &error),
            Err(error @ BucketError::Damaged(_)) => {
                (self.report)(&target.row, &error);
                for block in split(piece, BLOCK_BYTES) {
                    match self.bucket.read(&block.object.key(), range_of(&block)) {
                        Err(BucketError::Damaged(_)) => {}
                        bytes => target.write(&bytes?, block.position)?,
                    }
                }
            }
        }
        self.step.add(piece.len);
        target.set_time().map_err(failed(&target.path))
    }
}

impl NewFile {
    /// Whether an earlier attempt has written this piece.
    fn has(&self, piece: &Piece) -> bool {
        let mut bytes =
            vec![0; if self.is_reused && piece.len <= REUSED_BYTES_MAX { piece.len as usize } else { 0 }];
        !bytes.is_empty()
            && self.file.read_at(&mut bytes, piece.position).is_ok()
            && Piece::crc_of(&bytes) == piece.crc
    }

    fn write(&self, bytes: &[u8], at: u64) -> Result<(), RestoreError> {
        self.file.write_all_at(&[IoSlice::new(bytes)], at).map_err(failed(&self.path))
    }

    /// Retention judges batches without timestamps by the time of their file.
    fn set_time(&self) -> io::Result<()> {
        let time = UNIX_EPOCH + Duration::from_millis(self.row.modified.0.max(0).cast_unsigned());
        self.file.as_fd().map_or(Ok(()), |fd| File::from(fd.try_clone_to_owned()?).set_modified(time))
    }
}

/// Calls `each` with the pieces of a file in their order. Fails unless they cover it.
pub(super) fn each_piece(
    catalog: &Catalog,
    file: &CatalogFile,
    each: &mut dyn FnMut(Piece) -> Result<(), RestoreError>,
) -> Result<(), RestoreError> {
    let mut at = 0;
    let mut page = Vec::new().into_iter();
    while at < file.len && file.content.is_none() {
        if page.len() == 0 {
            page = catalog.pieces(file.id, at, PAGE).map_err(RestoreError::Catalog)?.into_iter();
        }
        let fits = |it: &Piece| it.position == at && it.at.checked_add(it.len).is_some_and(|end| end > it.at);
        let Some(piece) = page.next().filter(fits) else {
            return Err(RestoreError::Invalid(format!("no object holds byte {at} of {}", file.name)));
        };
        let len = piece.len.min(file.len - at);
        each(Piece { len, ..piece })?;
        at += len;
    }
    Ok(())
}

fn range_of(piece: &Piece) -> Range<u64> {
    piece.at..piece.at + piece.len
}

/// Splits a piece at the multiples of `bytes` in its object.
fn split(piece: Piece, bytes: usize) -> impl Iterator<Item = Piece> {
    let Range { start, end } = range_of(&piece);
    let step = bytes as u64;
    (start / step * step..end).step_by(bytes).map(move |from| {
        let at = from.max(start);
        let until = from.saturating_add(step).min(end);
        Piece { position: piece.position + (at - start), at, len: until - at, ..piece }
    })
}
