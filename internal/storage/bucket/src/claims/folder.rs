//! Checks the location of a bucket that is a folder.

use std::{os::unix::fs::MetadataExt, path::Path};

use ottla_storage::bucket_folder;

use super::{ClaimError, stored};

/// Whether the bucket is a folder with a copy on the file system of the data directory. An empty mount point has no copy.
pub fn shares_file_system(dir: &Path, url: &str) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|about| about.dev());
    bucket_folder(url)
        .and_then(|folder| device(&folder.join(stored::PREFIX)))
        .is_some_and(|folder| Some(folder) == device(dir))
}

pub(super) fn refuse_nested(dir: &Path, url: &str) -> Result<(), ClaimError> {
    let resolve = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.into());
    match bucket_folder(url).map(|folder| (resolve(folder), resolve(dir))) {
        Some((folder, dir)) if folder.starts_with(&dir) || dir.starts_with(&folder) => {
            Err(ClaimError::Nested { url: url.into() })
        }
        _ => Ok(()),
    }
}
