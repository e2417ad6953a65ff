//! The file of `ottla user add --save`. It may have the only copy of a password, so it changes only after the broker has the new one.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
    process,
};

/// A complete copy beside the file that it will replace. Dropping it removes the copy.
pub struct StagedFile {
    staged: PathBuf,
    target: PathBuf,
}

impl StagedFile {
    /// Only the owner can read the copy, and the group of the old file if it could read that.
    pub fn write(path: &Path, text: &str) -> io::Result<Self> {
        let old = fs::metadata(path).ok();
        if old.as_ref().is_some_and(|it| !it.is_file()) {
            return Err(io::Error::other("it is not a regular file"));
        }
        // A symbolic link keeps pointing to the file.
        let target = if old.is_some() { fs::canonicalize(path)? } else { path.to_owned() };
        let staged = target.with_added_extension(format!("{}.new", process::id()));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&staged)?;
        let this = Self { staged, target };
        if let Some(old) = old {
            // Root must not take the file from its owner. Other users cannot change the owner, and need not.
            let _ = fchown(&file, Some(old.uid()), None);
            // Another group must not get the permissions of the old one.
            if fchown(&file, None, Some(old.gid())).is_ok() {
                file.set_permissions(Permissions::from_mode(0o600 | (old.mode() & 0o070)))?;
            }
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        Ok(this)
    }

    pub fn replace_target(self) -> io::Result<()> {
        fs::rename(&self.staged, &self.target)
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        // After the rename, there is nothing to remove.
        let _ = fs::remove_file(&self.staged);
    }
}
