//! Watermarks: small files that say how much of the WAL, the checkpoint and the state database is known to be durable.
//!
//! A crash can tear the last write to a log. Damage at the end of that log looks the same, so the log alone cannot tell them
//! apart. A watermark is raised only after the write is durable. So whichever version of it reaches the disk is true, and
//! no request waits for its sync. A log that ends below its watermark is damaged.

use std::{
    io::{self, ErrorKind, IoSlice},
    path::Path,
    sync::Arc,
    time::Duration,
};

use ottla_storage::{Access, Disk, DiskFile, FileKind};

use crate::disk::{is_bad_block, is_full, unless_missing};

/// Holds the number after that of the last durable WAL record.
pub const WAL_MARK: &str = "wal.mark";
/// Holds the number of the newest durable checkpoint file.
pub const CHECKPOINT_MARK: &str = "checkpoint.mark";
/// Holds the number of durable commits of the state database.
pub const STATE_MARK: &str = "state.mark";
pub const MARKS: [&str; 3] = [WAL_MARK, CHECKPOINT_MARK, STATE_MARK];

/// A raised watermark is synced after about this time. A power cut can take it back that far.
pub const SYNC_DELAY: Duration = Duration::from_secs(2);

const MAGIC: [u8; 8] = *b"OTTLAMRK";
const VERSION: u32 = 1;
const LEN: usize = 24;

/// The open file of a watermark.
#[derive(Debug)]
pub struct Watermark {
    file: Arc<dyn DiskFile>,
}

impl Watermark {
    /// `None` if the file is missing or damaged. Nothing is known to be durable then, as in old data.
    pub fn read(disk: &dyn Disk, path: &Path) -> io::Result<Option<u64>> {
        let mut bytes = [0; LEN];
        match disk.open(path, Access::Read, FileKind::Cached).and_then(|file| file.read_at(&mut bytes, 0)) {
            Err(error) if error.kind() == ErrorKind::NotFound || is_bad_block(&error) => return Ok(None),
            read => read?,
        };
        let value = u64::from_le_bytes(bytes[12..20].try_into().unwrap_or_default());
        Ok((encode(value) == bytes).then_some(value))
    }

    /// Durably replaces a watermark. Only this may lower one. The caller syncs the directory.
    pub fn store(disk: &dyn Disk, path: &Path, value: u64) -> io::Result<()> {
        let mark = Self::open(disk, path)?;
        mark.write(value)?;
        mark.sync()
    }

    /// Opens the file, and creates it if it is missing.
    pub fn open(disk: &dyn Disk, path: &Path) -> io::Result<Self> {
        Ok(Self { file: open_or_create(disk, path)? })
    }

    /// Writes the value into the page cache, where it survives a crash of the broker.
    pub fn write(&self, value: u64) -> io::Result<()> {
        self.file.write_all_at(&[IoSlice::new(&encode(value))], 0)
    }

    pub fn sync(&self) -> io::Result<()> {
        Ok(self.file.sync()?)
    }
}

/// `None` for the error of a full disk. The broker must work there, and an earlier watermark stays true.
pub fn unless_full<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_full(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// Opens a small file that the caller will overwrite.
pub fn open_or_create(disk: &dyn Disk, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
    let Some(file) = unless_missing(disk.open(path, Access::Write, FileKind::Cached))? else {
        return disk.open(path, Access::CreateNew, FileKind::Cached);
    };
    // The system reads a block before it overwrites a part of it.
    if file.read_at(&mut [0], 0).is_err_and(|error| is_bad_block(&error)) {
        file.set_len(0)?;
    }
    Ok(file)
}

fn encode(value: u64) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
    bytes[12..20].copy_from_slice(&value.to_le_bytes());
    let crc = crc32c::crc32c(&bytes[..20]);
    bytes[20..].copy_from_slice(&crc.to_le_bytes());
    bytes
}
