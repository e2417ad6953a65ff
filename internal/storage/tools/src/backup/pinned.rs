//! Holds the files of a compacted log open, as they were at one moment. Beyond the limit of open files, it remembers which
//! files they were, and notices later if the broker has replaced one.
//!
//! Segments of different moments do not fit together: a newer one may have lost the tombstone for a value in an older one.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    rc::Rc,
};

use ottla_records::Offset;
use ottla_storage::Disk;
use ottla_storage_files::segment::Part;
use ottla_storage_local::formats::{SegmentPaths, list_log_dir, paths_after_swap};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{BackupError, error::failed, open_if_exists};

/// How often a directory is listed again, if swaps keep changing it.
const ATTEMPTS: u32 = 1000;

/// The segments of a log, by base offset.
pub(super) type PinnedLog = BTreeMap<Offset, PinnedSegment>;

/// The files of a segment. The broker may still cut a large one after it has replaced it.
pub(super) struct PinnedSegment(pub(super) Vec<PinnedFile>);

pub(super) struct PinnedFile {
    pub(super) part: Part,
    pub(super) about: Metadata,
    path: PathBuf,
    /// The file, and its place among the [`OpenFiles`].
    open: Option<(File, Rc<()>)>,
}

/// Limits how many files are held open.
pub(super) struct OpenFiles {
    /// Each open file has a clone.
    places: Rc<()>,
    max: usize,
}

impl OpenFiles {
    /// Raises the limit of this process as far as possible, and allows half of it.
    pub(super) fn within_limit() -> Self {
        let limit = getrlimit(Resource::Nofile);
        // macOS reports no maximum, but may refuse more than 10,240.
        let current = limit.maximum.or(limit.current.map(|files| files.max(10_240)));
        // If this fails, the old limit stays.
        let _ = setrlimit(Resource::Nofile, Rlimit { current, ..limit });
        let files = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
        Self { places: Rc::default(), max: files.unwrap_or(usize::MAX) / 2 }
    }

    fn pin(&self, part: Part, path: &Path) -> io::Result<PinnedFile> {
        let file = File::open(path)?;
        let about = file.metadata()?;
        let open = (Rc::strong_count(&self.places) <= self.max).then(|| (file, self.places.clone()));
        Ok(PinnedFile { part, about, path: path.to_path_buf(), open })
    }
}

impl PinnedFile {
    /// Whether the file was held open.
    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Takes the file, or opens it again. `None` if the broker has replaced or removed it.
    pub(super) fn take(&mut self, is_cleaned: bool) -> Result<Option<File>, BackupError> {
        if let Some((file, _)) = self.open.take() {
            return Ok(Some(file));
        }
        let Some(file) = open_if_exists(&self.path)? else { return Ok(None) };
        let now = file.metadata().map_err(failed(&self.path))?;
        // A replacement can get the inode of a removed file. It is always cleaned, and cleaned files never change.
        let is_same = match is_cleaned {
            true => Version::of(&now) == Version::of(&self.about),
            false => {
                now.ino() == self.about.ino() && !self.path.with_extension(Part::Cleaned.suffix()).exists()
            }
        };
        Ok(is_same.then_some(file))
    }
}

/// Tells apart the cleaned segments that have had the same name. An inode alone can be reused.
#[derive(Clone, Copy, Eq, Hash, PartialEq)]
pub(super) struct Version {
    inode: u64,
    len: u64,
    modified: (i64, i64),
}

impl Version {
    fn of(file: &Metadata) -> Self {
        Self { inode: file.ino(), len: file.len(), modified: (file.mtime(), file.mtime_nsec()) }
    }
}

impl PinnedSegment {
    /// `None` if the segment was never cleaned.
    pub(super) fn version(&self) -> Option<Version> {
        self.about(Part::Cleaned).and(self.about(Part::Log)).map(Version::of)
    }

    fn about(&self, part: Part) -> Option<&Metadata> {
        self.0.iter().find(|it| it.part == part).map(|it| &it.about)
    }
}

/// Opens the segments up to the one at `last`.
pub(super) fn pin(
    disk: &dyn Disk,
    open: &OpenFiles,
    dir: &Path,
    last: Offset,
) -> Result<PinnedLog, BackupError> {
    undisturbed(dir, || {
        let paths = paths_until(disk, dir, last)?;
        let mut pinned = PinnedLog::new();
        // Retention removes the `.log` file first.
        for (base, parts) in paths.iter().skip_while(|(_, parts)| !parts.contains_key(&Part::Log)) {
            let files = parts.iter().map(|(part, path)| open.pin(*part, path));
            pinned.insert(*base, PinnedSegment(files.collect::<io::Result<_>>()?));
        }
        let mut is_same = paths == paths_until(disk, dir, last)?;
        for (base, segment) in &pinned {
            for PinnedFile { part, about, .. } in &segment.0 {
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

/// The files of a log up to the segment at `last`. The result changes whenever the broker removes or replaces one.
pub(super) fn identities(
    disk: &dyn Disk,
    dir: &Path,
    last: Offset,
) -> Result<Vec<(PathBuf, Option<Version>)>, BackupError> {
    let mut files = Vec::new();
    for parts in list(disk, dir, last)?.values() {
        for part in Part::ALL {
            let Some(path) = parts.get(&part) else { continue };
            let about = if part == Part::Cleaned { fs::metadata(path).ok() } else { None };
            files.push((path.clone(), about.as_ref().map(Version::of)));
        }
    }
    Ok(files)
}

fn paths_until(disk: &dyn Disk, dir: &Path, last: Offset) -> io::Result<SegmentPaths> {
    let mut paths = paths_after_swap(disk, dir, &list_log_dir(disk, dir)?)?;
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
