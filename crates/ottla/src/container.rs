//! Advice for a container whose user or read-only root keeps the broker from writing temporary files.

use std::env;

use ottla_server::config::Config;
use rustix::fs::{Access, access};

/// For a broker of a cluster, which has no data directory for its temporary files.
pub fn temporary_directory_warning(config: &Config) -> Option<String> {
    let dir = env::temp_dir();
    let error = config.image.as_ref().and_then(|_| access(&dir, Access::WRITE_OK).err())?;
    let dir = dir.display();
    Some(format!(
        "cannot write temporary files to {dir}: {error}. Mount a volume there, or add `--tmpfs {dir}`"
    ))
}
