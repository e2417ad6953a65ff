//! The need for the disk space of sealed files, as retention, the flusher and the keeper tell it to each other.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use crate::space::Space;

#[derive(Debug, Default)]
pub(crate) struct SealedSpace {
    /// Unset in a store without a reserve.
    pub(crate) disk: OnceLock<Arc<Space>>,
    /// Whether dead records keep the disk above `log.retention.disk.percent`.
    pub(crate) is_wanted: AtomicBool,
    /// Whether the disk is nearly full.
    pub(crate) is_short: AtomicBool,
    /// Whether records were deleted since the disk became nearly full.
    pub(crate) has_deletions: AtomicBool,
}

impl SealedSpace {
    pub(crate) fn is_full(&self) -> bool {
        self.disk.get().is_some_and(|disk| disk.is_full())
    }

    /// Whether files must go as soon as no log needs them.
    pub(crate) fn is_urgent(&self) -> bool {
        self.is_wanted.load(Ordering::Acquire) || self.is_short.load(Ordering::Acquire)
    }
}

/// Whether `wal/` or `logs/` is on a file system of its own. Sorting would then free space on one and need it on another.
pub(crate) fn has_several_file_systems(root: &Path) -> bool {
    let [root, wal, logs] =
        ["", "wal", "logs"].map(|part| fs::metadata(root.join(part)).map(|it| it.dev()).ok());
    root != wal || root != logs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_to_another_file_system_counts_like_a_mount() {
        for (elsewhere, expected) in [("", false), ("wal", true), ("logs", true)] {
            let root = tempfile::tempdir().unwrap();
            for part in ["wal", "logs"] {
                let target = if part == elsewhere { "/dev" } else { "." };
                std::os::unix::fs::symlink(target, root.path().join(part)).unwrap();
            }
            assert_eq!(has_several_file_systems(root.path()), expected);
        }
    }
}
