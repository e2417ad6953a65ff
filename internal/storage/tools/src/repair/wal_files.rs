//! Finds the files of a damaged write-ahead log. There can be thousands, so none stays open.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind};
use ottla_storage_files::{
    sealed::SealedFile,
    wal::{
        FileHeader, FileHeaderError, LONGEST_FILE, RecordHeader, number_of, read_blocks, read_header,
        salvage_records,
    },
};
use ottla_storage_local::WalError;

use super::error::{RepairError, failed};

/// A file with its header, which may come from its first record or from the checkpoint.
#[derive(Debug)]
pub(super) struct FoundFile {
    disk: Arc<dyn Disk>,
    pub(super) path: PathBuf,
    pub(super) number: u64,
    /// Its length is at most that of the file.
    pub(super) header: FileHeader,
    pub(super) has_intact_header: bool,
    /// Whether the CRCs of record headers can be trusted. They cannot if the file header comes from the only record.
    pub(super) is_proven: bool,
}

impl FoundFile {
    pub(super) fn open(&self) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(&self.path, Access::Read, FileKind::Cached)
    }

    pub(super) fn read(&self) -> Result<Bytes, RepairError> {
        self.open()
            .and_then(|file| read_blocks(file.as_ref(), self.header.file_len))
            .map_err(failed(&self.path))
    }
}

/// The names in `wal/`. `None` if it is missing.
pub(super) fn names(disk: &dyn Disk, dir: &Path) -> Result<Option<Vec<PathBuf>>, RepairError> {
    match disk.list(dir) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        names => names.map(Some).map_err(failed(dir)),
    }
}

/// The files in the order of their use.
pub(super) fn list(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    names: &[PathBuf],
    sealed: &[SealedFile],
) -> Result<Arc<[FoundFile]>, RepairError> {
    let sequences = BTreeMap::from_iter(sealed.iter().map(|it| (it.number, it.sequence)));
    let mut files = Vec::new();
    for (number, path) in names.iter().filter_map(|name| Some((number_of(name)?, dir.join(name)))) {
        let file = disk.open(&path, Access::Read, FileKind::Cached).map_err(failed(&path))?;
        let file_len = file.len().map_err(failed(&path))?.min(LONGEST_FILE);
        let (header, has_intact_header, is_proven) =
            match read_header(file.as_ref()).map_err(failed(&path))? {
                Ok(header) if !is_outdated(&header, file.as_ref()).map_err(failed(&path))? => {
                    (FileHeader { file_len: header.file_len.min(file_len), ..header }, true, true)
                }
                Err(FileHeaderError::Newer(version)) => return Err(WalError::Newer { path, version }.into()),
                // A header of zeros may be a lost block.
                Ok(_) | Err(FileHeaderError::Unused | FileHeaderError::Damaged) => {
                    let bytes = read_blocks(file.as_ref(), file_len).map_err(failed(&path))?;
                    let found = bytes.get(BLOCK..).and_then(|it| FileHeader::from_first_record(it, file_len));
                    // With this header, only the file's directory leads to its batches.
                    let listed = sequences.get(&number).map(|&sequence| FileHeader {
                        sequence,
                        file_len,
                        ..FileHeader::default()
                    });
                    let Some(header) = found.or(listed) else { continue };
                    let mut records = 0;
                    salvage_records(&bytes, &header, |_, _, _| records += 1);
                    (header, false, records > 1)
                }
            };
        files.push(FoundFile { disk: disk.clone(), path, number, header, has_intact_header, is_proven });
    }
    files.sort_by_key(|file| file.header.sequence);
    Ok(files.into())
}

/// Whether the header is that of an earlier use of the file, because the disk has lost a write. The first record then has both a
/// higher sequence and a higher number, which no flipped bit explains.
fn is_outdated(header: &FileHeader, file: &dyn DiskFile) -> io::Result<bool> {
    let bytes = read_blocks(file, 2 * BLOCK as u64)?;
    let first = bytes.get(BLOCK..).and_then(RecordHeader::peek);
    Ok(first.is_some_and(|first| first.file_sequence > header.sequence && first.lsn > header.first_lsn))
}
