//! Finds missing parts of a data directory, before a start creates or changes anything in it.
//!
//! A first start creates the state database, then the directories, then the first checkpoint. Only after that
//! can there be topics and WAL files. So a directory that holds any data also holds a checkpoint. If the
//! checkpoint is missing, recovery must not take this for a first start: it would remove all segments,
//! because no checkpoint lists them.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::{checkpoint, disk::unless_missing, segment::parse_dir_name, wal};

/// Which parts are missing, and whether there is any data.
#[derive(Debug)]
pub struct DataDirParts {
    /// Missing parts that every start except the first one needs. `logs/` is not included: recovery itself
    /// notices missing segments.
    pub missing: Vec<PathBuf>,
    /// Whether there is a checkpoint, a log or a WAL file.
    pub has_data: bool,
}

impl DataDirParts {
    /// Examines the data directory `dir`.
    ///
    /// # Errors
    /// The path that cannot be read, and the cause.
    pub fn find(dir: &Path) -> Result<Self, (PathBuf, io::Error)> {
        let [checkpoint, wal, logs] = ["checkpoint", "wal", "logs"].map(|part| dir.join(part));
        let newest_checkpoint = newest(&checkpoint, checkpoint::number_of)?;
        let newest_wal_file = newest(&wal, wal::number_of)?;
        let is_log = |name: &Path| parse_dir_name(name).filter(|_| logs.join(name).is_dir());
        let newest_log = newest(&logs, |name| is_log(name).map(|id| id.0))?;
        let has_data = newest_checkpoint.or(newest_wal_file).or(newest_log).is_some();
        let has_wal = wal.is_dir();
        let missing = [(checkpoint, newest_checkpoint.is_some()), (wal, has_wal)];
        let missing = missing.into_iter().filter(|(_, there)| !there).map(|(path, _)| path).collect();
        Ok(Self { missing, has_data })
    }
}

/// The largest number in the file names of a directory. `None` if there is none, or if the directory does not
/// exist.
fn newest(dir: &Path, number_of: impl Fn(&Path) -> Option<u64>) -> Result<Option<u64>, (PathBuf, io::Error)> {
    let fail = |error| (dir.to_path_buf(), error);
    let Some(entries) = unless_missing(fs::read_dir(dir)).map_err(fail)? else { return Ok(None) };
    let mut newest = None;
    for entry in entries {
        newest = newest.max(number_of(Path::new(&entry.map_err(fail)?.file_name())));
    }
    Ok(newest)
}

/// Whether a directory is missing, or is as empty as a new mount.
pub fn is_unused(dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut entries) => entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}
