//! The broker's file system: a tmpfs that the test can fill. The process must have its own mount namespace.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    path::PathBuf,
    process::Command,
};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

/// A small file system. If retention or compaction stop, the load fills it and the run fails.
pub struct Disk(TempDir);

impl Disk {
    /// Mounts an empty file system.
    pub fn mount() -> Result<Self> {
        // libfaketime leaves files there when its process is killed.
        mount_tmpfs("/dev/shm".into())?;
        let directory = TempDir::with_prefix("ottla-soak-")?;
        mount_tmpfs(directory.path().into())?;
        Ok(Self(directory))
    }

    /// The broker's data directory.
    pub fn data(&self) -> PathBuf {
        self.0.path().join("data")
    }

    /// Takes all space that is free now.
    pub fn fill(&self) -> Result<()> {
        let mut filler = File::options().create(true).append(true).open(self.filler())?;
        match io::copy(&mut io::repeat(0), &mut filler) {
            Err(error) if error.kind() != ErrorKind::StorageFull => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Returns the space that [`Self::fill`] took.
    pub fn free(&self) -> Result<()> {
        Ok(fs::remove_file(self.filler())?)
    }

    fn filler(&self) -> PathBuf {
        self.0.path().join("filler")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A mount point cannot be deleted.
        let _ = Command::new("umount").arg("--lazy").arg(self.0.path()).status();
    }
}

fn mount_tmpfs(path: PathBuf) -> Result<()> {
    let status = Command::new("mount").args(["-t", "tmpfs", "-o", "size=384m", "soak"]).arg(&path).status();
    ensure!(status.context("cannot run mount")?.success(), "cannot mount a tmpfs on {}", path.display());
    Ok(())
}
