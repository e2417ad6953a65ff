//! Holds the files of a compacted log open, as they were at one moment.
//!
//! Segments of different moments do not fit together: a newer one may have lost the tombstone for a value in an older one.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::Path,
};

use ottla_records::Offset;
use ottla_storage::Disk;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{BackupError, error::failed};
use crate::segment::{
    files::Part,
    swap::{self, SegmentPaths},
};

/// How often a swap may disturb a look at a directory.
const ATTEMPTS: u32 = 1000;

/// The segments of a log, by base offset.
pub(super) type PinnedLog = BTreeMap<Offset, PinnedSegment>;

/// The open files of a segment. The broker may still cut a large one after it has replaced it.
pub(super) struct PinnedSegment(pub(super) Vec<(Part, File, Metadata)>);

/// Tells apart the cleaned segments that have had the same name. An inode alone can be reused.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) struct Version {
    inode: u64,
    len: u64,
    modified: (i64, i64),
}

impl PinnedSegment {
    /// `None` if the segment was never cleaned.
    pub(super) fn version(&self) -> Option<Version> {
        let log = self.about(Part::Cleaned).and(self.about(Part::Log))?;
        Some(Version { inode: log.ino(), len: log.len(), modified: (log.mtime(), log.mtime_nsec()) })
    }

    fn about(&self, part: Part) -> Option<&Metadata> {
        self.0.iter().find(|it| it.0 == part).map(|it| &it.2)
    }
}

/// Opens the segments up to the one at `last`.
pub(super) fn pin(disk: &dyn Disk, dir: &Path, last: Offset) -> Result<PinnedLog, BackupError> {
    undisturbed(dir, || {
        let (paths, mut pinned) = (paths_until(disk, dir, last)?, PinnedLog::new());
        // Retention removes the `.log` file first.
        for (base, parts) in paths.iter().skip_while(|(_, parts)| !parts.contains_key(&Part::Log)) {
            let files = parts.iter().map(|(part, path)| {
                let file = File::open(path)?;
                file.metadata().map(|about| (*part, file, about))
            });
            pinned.insert(*base, PinnedSegment(files.collect::<io::Result<_>>()?));
        }
        let mut is_same = paths == paths_until(disk, dir, last)?;
        for (base, segment) in &pinned {
            for (part, _, about) in &segment.0 {
                is_same &= fs::metadata(&paths[base][part])?.ino() == about.ino();
            }
        }
        Ok(is_same.then_some(pinned))
    })
}

/// Lists the segments up to the one at `last`. A single listing can miss a file that is being renamed.
pub(super) fn list(disk: &dyn Disk, dir: &Path, last: Offset) -> Result<SegmentPaths, BackupError> {
    undisturbed(dir, || {
        let paths = paths_until(disk, dir, last)?;
        Ok((paths == paths_until(disk, dir, last)?).then_some(paths))
    })
}

/// Allows this process as many open files as possible.
pub(super) fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    // macOS reports no maximum, but may refuse more than 10,240.
    let current = limit.maximum.or(limit.current.map(|files| files.max(10_240)));
    // If this fails, the old limit may still be enough.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, ..limit });
}

fn paths_until(disk: &dyn Disk, dir: &Path, last: Offset) -> io::Result<SegmentPaths> {
    let mut paths = swap::paths_after(disk, dir, &swap::names(disk, dir)?)?;
    paths.retain(|base, _| *base <= last);
    Ok(paths)
}

fn undisturbed<T>(dir: &Path, look: impl Fn() -> io::Result<Option<T>>) -> Result<T, BackupError> {
    for _ in 0..ATTEMPTS {
        match look() {
            Ok(Some(found)) => return Ok(found),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(dir)(error)),
            _ => {}
        }
    }
    Err(BackupError::TooBusy)
}
