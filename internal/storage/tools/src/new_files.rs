//! Makes the files that a tool has written durable, all at its end.

use std::{
    io,
    path::{Path, PathBuf},
};

use ottla_storage::{Access, Disk, FileKind};

/// With more files, one sync of the whole file system is faster.
const SINGLE_SYNCS_MAX: usize = 256;

/// Syncs files and directories. Each of them must be on the file system of one of the `roots`. A failure comes with its path.
pub(crate) fn sync(
    disk: &dyn Disk,
    roots: &[PathBuf],
    dirs: &[PathBuf],
    files: &[PathBuf],
) -> Result<(), (PathBuf, io::Error)> {
    let mut is_synced = files.len() > SINGLE_SYNCS_MAX;
    for root in roots {
        is_synced = is_synced && disk.sync_fs(root).map_err(at(root))?;
    }
    if is_synced {
        return Ok(());
    }
    for path in files {
        disk.open(path, Access::Read, FileKind::Cached).map_err(at(path))?.sync().map_err(at(path))?;
    }
    dirs.iter().try_for_each(|dir| disk.sync_dir(dir).map_err(at(dir)))
}

fn at<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> (PathBuf, io::Error) {
    move |error| (path.into(), error.into())
}

#[cfg(test)]
mod tests {
    use ottla_testing_internal::{Op, SimDisk};

    use super::*;

    /// The syncs of files, of directories and of the file system, for a directory with this many files.
    fn syncs(count: usize) -> [usize; 3] {
        let dirs = [PathBuf::from("/copy")];
        let disk = SimDisk::recording(&dirs[0]);
        let files = Vec::from_iter((0..count).map(|number| dirs[0].join(number.to_string())));
        for path in &files {
            disk.open(path, Access::CreateNew, FileKind::Cached).unwrap();
        }
        sync(&disk, &dirs, &dirs, &files).unwrap();
        let record = disk.record();
        let ops = record.ops();
        [
            ops.iter().filter(|op| matches!(op, Op::Sync { .. })).count(),
            ops.iter().filter(|op| matches!(op, Op::SyncDir(_))).count(),
            ops.iter().filter(|op| matches!(op, Op::SyncFs)).count(),
        ]
    }

    #[test]
    fn many_files_share_one_sync() {
        assert_eq!(syncs(SINGLE_SYNCS_MAX), [SINGLE_SYNCS_MAX, 1, 0]);
        assert_eq!(syncs(SINGLE_SYNCS_MAX + 1), [0, 0, 1]);
    }
}
