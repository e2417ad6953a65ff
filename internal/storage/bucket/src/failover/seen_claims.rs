//! Remembers that the bucket has had a claim, so that a machine never takes an emptied bucket for a new one.

use std::{
    cell::Cell,
    fs::File,
    io,
    path::{Path, PathBuf},
};

use ottla_storage_files::file_names::STANDBY_FILE;

use crate::claims::ClaimError;

/// The claims that this machine has seen while it waited. A file keeps the fact across restarts, and in the image of a machine.
pub(super) struct SeenClaims {
    highest: Cell<u64>,
    pub(super) file: PathBuf,
}

impl SeenClaims {
    pub(super) fn of(dir: &Path) -> Self {
        let file = dir.join(STANDBY_FILE);
        Self { highest: Cell::new(file.exists().into()), file }
    }

    /// The bucket has had a claim with at least this number. It is 0 if none is known.
    pub(super) fn highest(&self) -> u64 {
        self.highest.get()
    }

    pub(super) fn add(&self, claim: u64) -> Result<(), ClaimError> {
        if self.highest() == 0 && claim > 0 {
            self.create_file().map_err(|error| ClaimError::Io { path: self.file.clone(), error })?;
        }
        self.highest.set(self.highest().max(claim));
        Ok(())
    }

    fn create_file(&self) -> io::Result<()> {
        File::create(&self.file)?;
        File::open(self.file.with_file_name("."))?.sync_all()
    }
}
