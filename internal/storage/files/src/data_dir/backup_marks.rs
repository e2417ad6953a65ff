//! The files by which a start recognises an incomplete backup.
//!
//! The state database has a temporary name until the backup is complete.
//!
//! Old backups have no watermarks. There, `backup.lengths` reveals a write-ahead log that was truncated
//! later, as by an interrupted transfer. The file's first line has the CRC-32C of the checkpoint, and each other line a file of
//! the log and its length. A broker shortens no such file before its next checkpoint. So the list holds for as long as the
//! checkpoint is the same, and nobody has to remove it.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use ottla_records::crc::crc32c;

use crate::{file_names::STATE_FILE, wal::path};

pub const LENGTHS_FILE: &str = "backup.lengths";

/// Says what to do about a file that [`cut_file`] has found.
pub const CUT: &str = "is missing or shorter than when this backup was made: copy it again. To use what is left, delete its file backup.lengths";

/// The name of the state database until the backup is complete.
pub const UNFINISHED_STATE: &str = "state.db.incomplete";

/// Says what to do about an incomplete copy.
pub const DELETE_INCOMPLETE: &str = "delete it, and repeat the backup or the restore";

/// Whether the directory is a backup that was interrupted.
pub fn is_incomplete(dir: &Path) -> bool {
    !dir.join(STATE_FILE).exists() && dir.join(UNFINISHED_STATE).exists()
}

/// A file of the write-ahead log that has lost bytes since the directory was made as a backup.
pub fn cut_file(dir: &Path) -> Option<PathBuf> {
    let text = fs::read_to_string(dir.join(LENGTHS_FILE)).ok()?;
    let mut lines = text.lines();
    if lines.next()?.parse() != Ok(checkpoint_crc(dir).ok()?) {
        return None;
    }
    lines.find_map(|line| {
        let (number, len) = line.split_once(' ')?;
        let file = path(&dir.join("wal"), number.parse().ok()?);
        let len = len.parse::<u64>().ok()?;
        (fs::metadata(&file).map_or(0, |about| about.len()) < len).then_some(file)
    })
}

fn checkpoint_crc(dir: &Path) -> io::Result<u32> {
    let mut crc = 0;
    for entry in fs::read_dir(dir.join("checkpoint"))? {
        let file = entry?.path();
        if file.extension().is_some_and(|extension| extension == "checkpoint") {
            // The CRC of bytes that end with their own CRC is a constant.
            let bytes = fs::read(&file)?;
            crc ^= crc32c(&bytes[bytes.len().min(1)..])
                ^ crc32c(file.file_name().unwrap_or_default().as_encoded_bytes());
        }
    }
    Ok(crc)
}
