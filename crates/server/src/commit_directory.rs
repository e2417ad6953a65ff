//! The directory in which a broker without a bucket remembers its last commit. It should outlast the process.

use std::{
    env,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{self, Path, PathBuf},
};

use rustix::process::geteuid;

/// Creates it if necessary. systemd sets `CACHE_DIRECTORY`, and empties a private `/tmp` at each stop.
pub(crate) fn prepare() -> Option<PathBuf> {
    let parent = env::var_os("CACHE_DIRECTORY").map_or_else(env::temp_dir, PathBuf::from);
    let report = |error: &io::Error| {
        // No condition: a container's directory is lost at its restart too, and the broker works without it.
        tracing::warn!(
            "this broker will not notice a start on a disk snapshot of the database, because it cannot use {}: {error}",
            parent.display()
        );
    };
    prepare_in(&parent).inspect_err(report).ok()
}

/// Other users must not write there, because a forged file would abort the open transactions.
fn prepare_in(parent: &Path) -> io::Result<PathBuf> {
    let user = geteuid().as_raw();
    let directory = path::absolute(parent)?.join(format!("ottla-cluster-{user}"));
    DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
    let about = fs::symlink_metadata(&directory)?;
    if about.is_dir() && about.uid() == user {
        Ok(directory)
    } else {
        Err(io::Error::other(format!("{} is not a directory of this user", directory.display())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_private_and_never_a_link() {
        let parent = tempfile::tempdir().unwrap();
        let directory = prepare_in(parent.path()).unwrap();
        assert_eq!(prepare_in(parent.path()).unwrap(), directory);
        assert_eq!(directory.metadata().unwrap().mode() & 0o777, 0o700);
        fs::remove_dir(&directory).unwrap();
        std::os::unix::fs::symlink(parent.path(), &directory).unwrap();
        assert!(prepare_in(parent.path()).is_err());
    }
}
