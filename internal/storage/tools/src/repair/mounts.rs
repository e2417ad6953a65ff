//! Finds parts of a data directory that lie on another file system. A repair renames files, which works only
//! within one mount.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use ottla_storage_files::disk::mount_id;

use super::error::{RepairError, failed};

/// Checks that all these directories, if they exist, are in the same mount as the data directory `dir`.
pub(super) fn check(dir: &Path, parts: impl IntoIterator<Item = PathBuf>) -> Result<(), RepairError> {
    let expected = mount_of(dir).map_err(failed(dir))?;
    for part in parts {
        let found = match mount_of(&part) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            found => found.map_err(failed(&part))?,
        };
        if found != expected {
            return Err(RepairError::Mounted { part });
        }
    }
    Ok(())
}

/// The device and the mount that a path leads to.
fn mount_of(path: &Path) -> io::Result<(u64, Option<u64>)> {
    Ok((fs::metadata(path)?.dev(), mount_id(path)))
}
