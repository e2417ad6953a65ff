//! Copies the sealed files of a checkpoint, and their directories.
//!
//! They never change, so a copy serves all attempts. The broker removes the oldest first, and cuts a file only after it has
//! removed its name.

use std::{collections::HashSet, path::PathBuf};

use ottla_storage_files::{
    sealed::{SealedFile, directory_number, directory_path},
    wal::{number_of, path},
};

use super::{
    Backup, BackupError,
    error::{Finding, failed},
    files::complete,
    names, open_if_exists, remove_if_exists,
};

impl Backup<'_> {
    /// Removes all files from the copy of `wal/`, except for the complete copies of these files and of their directories.
    pub(super) fn keep_only_sealed(&mut self, files: &[SealedFile]) -> Result<(), BackupError> {
        let dir = self.target.join("wal");
        let kept = Vec::from_iter(files.iter().filter(|file| self.sealed.contains(&file.sequence)));
        self.sealed = kept.iter().map(|file| file.sequence).collect();
        let numbers = HashSet::<u64>::from_iter(kept.iter().map(|file| file.number));
        let directories = HashSet::<u64>::from_iter(kept.iter().map(|file| file.directory));
        for name in names(&dir)? {
            if number_of(&name).is_some_and(|it| !numbers.contains(&it))
                || directory_number(&name).is_some_and(|it| !directories.contains(&it))
            {
                remove_if_exists(&dir.join(name))?;
            }
        }
        Ok(())
    }

    /// Copies at most `max` of the files that the copy lacks. Goes on after a missing one, because the next attempt needs the others.
    pub(super) fn copy_sealed(&mut self, files: &[SealedFile], max: usize) -> Result<(), BackupError> {
        let dirs = [self.data, self.target].map(|root| root.join("wal"));
        for file in
            Vec::from_iter(files.iter().filter(|file| !self.sealed.contains(&file.sequence)).take(max))
        {
            // A broker rebuilds a missing directory.
            copy_once(&dirs.each_ref().map(|dir| directory_path(dir, file.directory)))?;
            if copy_once(&dirs.each_ref().map(|dir| path(dir, file.number)))? {
                self.sealed.insert(file.sequence);
            }
        }
        Ok(())
    }

    /// Whether the copy has all these files. A later checkpoint never lists a file that the broker has removed.
    pub(super) fn has_sealed(&mut self, files: &[SealedFile]) -> Result<bool, BackupError> {
        let Some(file) = files.iter().rfind(|file| !self.sealed.contains(&file.sequence)) else {
            return Ok(true);
        };
        let path = path(&self.data.join("wal"), file.number);
        self.suspect::<()>(Finding::new(&path, None, "it is missing, and held unsorted records"), 0)?;
        Ok(false)
    }
}

/// Copies a file, unless its copy exists. Returns `false`, and leaves no copy, if the file is missing or was removed meanwhile.
fn copy_once([from, to]: &[PathBuf; 2]) -> Result<bool, BackupError> {
    if to.exists() {
        return Ok(true);
    }
    let Some(mut file) = open_if_exists(from)? else { return Ok(false) };
    let len = file.metadata().map_err(failed(from))?.len();
    let is_whole = complete(from, &mut file, to, len)? && from.exists();
    if !is_whole {
        remove_if_exists(to)?;
    }
    Ok(is_whole)
}
