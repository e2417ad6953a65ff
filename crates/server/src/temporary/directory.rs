//! The directory of a temporary broker.
//!
//! A process that gets SIGKILL cannot delete its directory, so later single brokers do. They know such a directory by a file that only a
//! temporary broker writes, and that it keeps locked while it lives.

use std::{
    env,
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use tempfile::TempDir;

use crate::Error;

const PREFIX: &str = "ottla-temporary-";
const OWNER_FILE: &str = "owner.lock";

/// Dropping this deletes the directory.
pub struct Directory {
    dir: TempDir,
    _owner: File,
}

impl Directory {
    /// Creates one in the system's directory for temporary files.
    pub fn create() -> Result<Self, Error> {
        let parent = parent();
        Self::create_in(&parent).map_err(|error| Error::TemporaryDirectory { parent, error })
    }

    fn create_in(parent: &Path) -> io::Result<Self> {
        remove_abandoned_in(parent);
        let private = Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new().prefix(PREFIX).permissions(private).tempdir_in(parent)?;
        // The file gets its name only when it is locked. Where locks do not work, nobody else deletes the directory.
        let unnamed = dir.path().join("owner.new");
        let owner = File::create_new(&unnamed)?;
        if owner.try_lock().is_ok() {
            fs::rename(unnamed, dir.path().join(OWNER_FILE))?;
        }
        Ok(Self { dir, _owner: owner })
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    pub fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }
}

/// An empty `TMPDIR` would mean the working directory.
fn parent() -> PathBuf {
    Some(env::temp_dir()).filter(|it| !it.as_os_str().is_empty()).unwrap_or_else(|| "/tmp".into())
}

fn remove_abandoned_in(parent: &Path) {
    // The directories of others are no reason to fail.
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX)) {
        let _ = remove_if_abandoned(&entry.path());
    }
}

fn remove_if_abandoned(dir: &Path) -> io::Result<()> {
    let about = fs::symlink_metadata(dir)?;
    if !about.is_dir() || about.uid() != rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    let owner = File::open(dir.join(OWNER_FILE))?;
    owner.try_lock()?;
    fs::remove_dir_all(dir)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_abandoned_directories_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let path = |name: &str| parent.path().join(name);
        for name in ["ottla-temporary-abandoned", "other", "linked"] {
            fs::create_dir(path(name)).unwrap();
            fs::write(path(name).join(OWNER_FILE), "").unwrap();
        }
        fs::create_dir(path("ottla-temporary-of-a-user")).unwrap();
        std::os::unix::fs::symlink(path("linked"), path("ottla-temporary-link")).unwrap();

        let living = Directory::create_in(parent.path()).unwrap();
        drop(Directory::create_in(parent.path()).unwrap());
        assert!(living.dir.path().join(OWNER_FILE).exists());
        drop(living);
        let mut left = Vec::from_iter(fs::read_dir(parent.path()).unwrap().map(|it| it.unwrap().file_name()));
        left.sort();
        assert_eq!(left, ["linked", "other", "ottla-temporary-link", "ottla-temporary-of-a-user"]);
        assert!(path("linked").join(OWNER_FILE).exists());
    }
}
