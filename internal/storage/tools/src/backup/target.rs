//! The first and the last step of every copy of a data directory, whether it comes from a directory or from a bucket.
//!
//! The state database has a temporary name until everything is durable. So an interrupted copy never passes for a whole one.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use ottla_storage::Disk;
use ottla_storage_files::data_dir::{ACCESS_FILE, UNFINISHED_STATE, is_incomplete, is_unused};
use ottla_storage_local::STATE_FILE;

pub use super::clients::fence_clients;
use super::error::{BackupError, failed};
use crate::{
    inspect::{
        InspectError,
        data_dir::{self, DIRS},
    },
    new_files,
};

/// Fails unless the directory is missing, or has nothing of value. The `ignored` names do not count.
pub fn check_empty(target: &Path, ignored: &[&str]) -> Result<(), BackupError> {
    let mut entries = match fs::read_dir(target) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(failed(target))?,
    };
    // The parts may be mounts of their own.
    let is_spare = |name: &OsStr| {
        ["lost+found", ACCESS_FILE].iter().chain(ignored).any(|spare| name == *spare)
            || (DIRS.iter().any(|part| name == *part) && is_unused(&target.join(name)))
    };
    if !entries.any(|entry| entry.is_ok_and(|entry| !is_spare(&entry.file_name()))) {
        return Ok(());
    }
    let dir = target.to_path_buf();
    Err(match data_dir::lock(target) {
        Err(InspectError::InUse { .. }) => BackupError::TargetInUse { dir },
        _ if is_incomplete(target) => BackupError::TargetIncomplete { dir },
        _ => BackupError::NotEmpty { dir },
    })
}

/// Creates the directories of the copy, and an empty state database under its temporary name.
pub fn begin(disk: &dyn Disk, target: &Path) -> Result<(), BackupError> {
    fs::create_dir_all(target).map_err(failed(target))?;
    let unfinished = target.join(UNFINISHED_STATE);
    crate::private_file().create(true).truncate(true).open(&unfinished).map_err(failed(&unfinished))?;
    sync(target)?;
    DIRS.map(|part| target.join(part)).iter().try_for_each(|dir| disk.create_dir(dir).map_err(failed(dir)))
}

/// Makes the copy durable, and gives its state database the final name. Returns the length of all files in bytes.
pub fn complete(disk: &dyn Disk, target: &Path) -> Result<u64, BackupError> {
    let (dirs, files) = contents(disk, target).map_err(failed(target))?;
    let roots = &dirs[..dirs.len().min(1 + DIRS.len())];
    new_files::sync(disk, roots, &dirs, &files).map_err(|(path, error)| failed(&path)(error))?;
    let bytes = files.iter().map(|path| disk.file_len(path).map_err(failed(path))).sum::<Result<u64, _>>()?;
    let name = target.join(STATE_FILE);
    fs::rename(target.join(UNFINISHED_STATE), &name).map_err(failed(&name))?;
    sync(target).map(|()| bytes)
}

/// The directories of a copy, parents first, and its files.
pub fn contents(disk: &dyn Disk, target: &Path) -> io::Result<(Vec<PathBuf>, Vec<PathBuf>)> {
    let mut dirs = vec![target.to_path_buf()];
    let mut files = Vec::new();
    let mut listed = 0;
    while let Some(dir) = dirs.get(listed).cloned() {
        let has_logs = dir == target.join("logs");
        for name in disk.list(&dir)?.iter().filter(|name| !name.ends_with("lost+found")) {
            let is_dir = has_logs || DIRS.iter().any(|part| name.ends_with(part));
            if is_dir { &mut dirs } else { &mut files }.push(dir.join(name));
        }
        listed += 1;
    }
    Ok((dirs, files))
}

fn sync(dir: &Path) -> Result<(), BackupError> {
    File::open(dir).and_then(|file| file.sync_all()).map_err(failed(dir))
}
