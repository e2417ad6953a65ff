//! Creates the files of `ottla init`: never in the place of an existing file, and all of them or none.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, lchown},
    path::{Path, PathBuf},
};

use ottla_cli::Failure;

/// The files and directories that were created so far. Dropping this removes them.
#[derive(Default)]
pub struct NewFiles(Vec<PathBuf>);

impl NewFiles {
    /// Creates a file with exactly these permissions.
    pub fn write(&mut self, path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
        let file = File::options().write(true).create_new(true).mode(mode).open(path);
        let mut file = file.map_err(|error| failure(path, &error))?;
        self.0.push(path.into());
        file.set_permissions(Permissions::from_mode(mode))
            .and_then(|()| file.write_all(text.as_bytes()))
            .and_then(|()| file.sync_all())
            .map_err(|error| failure(path, &error))
    }

    /// Creates a directory in which only its owner can write.
    pub fn create_dir(&mut self, path: &Path) -> Result<(), Failure> {
        DirBuilder::new().mode(0o755).create(path).map_err(|error| failure(path, &error))?;
        self.0.push(path.into());
        Ok(())
    }

    /// Keeps everything.
    pub fn keep(mut self) {
        self.0.clear();
    }
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        for path in self.0.iter().rev() {
            // The command reports the failure that led here.
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }
}

pub fn check_absent(path: &Path) -> Result<(), Failure> {
    path.symlink_metadata().map_or(Ok(()), |_| Err(failure(path, &ErrorKind::AlreadyExists.into())))
}

pub fn set_owner(path: &Path, uid: u32, gid: u32) -> Result<(), Failure> {
    lchown(path, Some(uid), Some(gid)).map_err(|error| failure(path, &error))
}

pub fn rename(from: &Path, to: &Path) -> Result<(), Failure> {
    fs::rename(from, to).map_err(|error| failure(to, &error))
}

fn failure(path: &Path, error: &io::Error) -> Failure {
    match error.kind() {
        ErrorKind::AlreadyExists => Failure::other(format!("{} exists; nothing was changed", path.display()))
            .hint("`ottla init` overwrites nothing. To start again, move it away first."),
        _ => Failure::other(format!("cannot write {}: {error}", path.display())),
    }
}
