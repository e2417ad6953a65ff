//! The file of `ottla apply`, for the fuzz target `texts`.

use std::path::Path;

use super::sources::Sources;

/// Whether the file has no mistakes.
pub fn is_setup(path: &Path) -> bool {
    Sources::read(&[path.into()])
        .and_then(|it| super::file::read(&it, true))
        .is_ok_and(|(_, mistakes)| mistakes.is_empty())
}
