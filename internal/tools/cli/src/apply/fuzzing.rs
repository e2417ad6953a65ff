//! The file of `ottla apply`, for the fuzz target `texts`.

use std::path::Path;

/// Whether the file has no mistakes.
pub fn is_setup(path: &Path) -> bool {
    super::file::read(path, true).is_ok_and(|(_, mistakes)| mistakes.is_empty())
}
