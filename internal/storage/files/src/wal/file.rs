//! The names of WAL files, and open ones.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_storage::DiskFile;

use super::format::FileHeader;
use crate::sealed::SealedFile;

/// The default length of a WAL file in bytes. A record that does not fit gets a file of its own.
pub const FILE_LEN: u64 = 8 << 20;

/// No ring is longer than this. The rest of `wal.max` is for sealed files.
pub const RING_BYTES_MAX: u64 = 1 << 30;

/// A WAL file in use. It is not reused while an `Arc` to it exists.
#[derive(Debug)]
pub struct WalFile {
    pub file: Arc<dyn DiskFile>,
    pub header: FileHeader,
    /// The number in the file name.
    pub number: u64,
}

/// A prepared file that is not in use.
#[derive(Debug)]
pub struct Spare {
    pub file: Arc<dyn DiskFile>,
    pub number: u64,
    pub len: u64,
}

/// The path of the WAL file with this number.
pub fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:010}.wal"))
}

/// Parses the number of a WAL file from its name.
pub fn number_of(name: &Path) -> Option<u64> {
    let name = name.to_str()?.strip_suffix(".wal")?;
    (name.len() == 10).then(|| name.parse().ok())?
}

const EXTENSION: &str = "keep";

/// The number of the file that a mark with this name keeps.
pub fn kept_number(name: &Path) -> Option<u64> {
    (name.extension()? == EXTENSION).then(|| number_of(&name.with_extension("wal")))?
}

/// The path of the mark that keeps a WAL file.
pub fn keep_mark(wal_file: &Path) -> PathBuf {
    wal_file.with_extension(EXTENSION)
}

impl WalFile {
    /// An open sealed file. Of its header, only the sequence and the length are set.
    pub fn sealed(
        file: Arc<dyn DiskFile>,
        SealedFile { sequence, number, len, .. }: SealedFile,
    ) -> Arc<Self> {
        Arc::new(Self {
            file,
            header: FileHeader { sequence, file_len: len, ..FileHeader::default() },
            number,
        })
    }
}
