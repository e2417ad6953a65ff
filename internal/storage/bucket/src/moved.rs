//! The marks that keep a single broker from starting by mistake, once a cluster has imported its data.
//!
//! Only their existence counts. Their text is for people.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
};

use crate::{Bucket, BucketError, OpenError};

/// The name of the file in the data directory, and of the object in the backup.
pub const MOVED_MARK: &str = "moved-to-cluster";
const TEXT: &str =
    "A cluster has imported this data. While this mark exists, the old broker does not start.\n";

/// Marks a data directory, unless it has the mark.
pub fn mark_directory(dir: &Path) -> io::Result<()> {
    match File::create_new(dir.join(MOVED_MARK)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => {
            created?.write_all(TEXT.as_bytes())?;
            File::open(dir)?.sync_all()
        }
    }
}

/// Marks a backup, so that no new machine fails over to it.
pub fn mark_backup(bucket: &Bucket) -> Result<(), BucketError> {
    bucket.write(MOVED_MARK, TEXT.into())
}

/// Refuses a data directory with the mark, and a new one directly inside it.
pub fn refuse_directory(dir: &Path) -> Result<(), OpenError> {
    let existing = dir.parent().filter(|_| !dir.exists()).unwrap_or(dir);
    let mark = existing.join(MOVED_MARK);
    if mark.exists() { Err(OpenError::Moved(mark.display().to_string())) } else { Ok(()) }
}

pub(crate) fn refuse_backup(bucket: &Bucket) -> Result<(), OpenError> {
    if bucket.exists(MOVED_MARK)? {
        return Err(OpenError::Moved(format!("{}/{MOVED_MARK}", bucket.url().trim_end_matches('/'))));
    }
    Ok(())
}
