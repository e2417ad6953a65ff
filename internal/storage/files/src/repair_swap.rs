//! Replaces the old files by those of a repair, in steps that can be interrupted.
//!
//! | in the data directory | meaning |
//! |---|---|
//! | `repair.new/new/` | the new files while they are being written; a start ignores them |
//! | `repair.ready/new/` | complete new files that are not in their places yet |
//! | `repair.ready/` | also holds the old files that were moved aside already |
//! | `before-repair-N/` | the old files after the repair |
//!
//! One rename, from `repair.new` to `repair.ready`, commits the repair. The next start or command
//! finishes it first. While a new file is still in `new/`, a file in its place is the old one.
//!
//! An empty file in `new/wal/` stands for the sealed file with this name, which stays in use. It reserves the name, so that the move
//! needs no disk space.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use ottla_storage::{Access, Disk, FileKind};

use crate::{disk::unless_missing, file_names::STATE_FILE};

/// Where new files are written.
const UNFINISHED: &str = "repair.new";
/// The same directory once all its files are durable.
const READY: &str = "repair.ready";
/// The directory of the new files in either.
const NEW: &str = "new";
/// The text that the repair has printed.
const REPORT: &str = "report.txt";
/// Begins the name of the directory that keeps the old files.
const KEPT: &str = "before-repair-";

/// SQLite's files beside the state database. It would apply them to a new one.
const BESIDE_STATE: [&str; 3] = ["state.db-wal", "state.db-shm", "state.db-journal"];

/// Up to this many directories are synced one by one. For more, one sync of the file system is faster.
const SINGLE_SYNCS: usize = 16;

/// The path that failed, and the cause.
pub type Failure = (PathBuf, io::Error);

/// Whether a repair was decided but is not finished.
pub fn is_unfinished(disk: &dyn Disk, root: &Path) -> Result<bool, Failure> {
    Ok(names(disk, root)?.iter().any(|name| name == Path::new(READY)))
}

/// Whether a repair gives this name to something in the data directory.
pub fn is_ours(name: &str) -> bool {
    name == UNFINISHED || name == READY || name.starts_with(KEPT)
}

/// Creates an empty directory for the new files. Removes what an interrupted repair left there.
pub fn begin(disk: &dyn Disk, root: &Path) -> Result<PathBuf, Failure> {
    discard(disk, root)?;
    let unfinished = root.join(UNFINISHED);
    let new = unfinished.join(NEW);
    for dir in [&unfinished, &new] {
        disk.create_dir(dir).map_err(|error| (dir.clone(), error))?;
    }
    sync(disk, [root, unfinished.as_path()])?;
    Ok(new)
}

/// Removes the new files of a repair that was not committed.
pub fn discard(disk: &dyn Disk, root: &Path) -> Result<(), Failure> {
    remove_all(disk, &root.join(UNFINISHED))
}

/// Stores the list of losses and tasks. It stays beside the old files.
pub fn save_report(disk: &dyn Disk, root: &Path, report: &str) -> Result<(), Failure> {
    let path = root.join(UNFINISHED).join(REPORT);
    let saved = disk.open(&path, Access::CreateNew, FileKind::Cached).and_then(|file| {
        file.write_all_at(&[io::IoSlice::new(report.as_bytes())], 0)?;
        Ok(file.sync()?)
    });
    saved.map_err(|error| (path, error))
}

/// The report of a repair that is decided but not finished.
pub fn saved_report(root: &Path) -> Option<String> {
    fs::read_to_string(root.join(READY).join(REPORT)).ok()
}

/// Decides the repair. All new files must be durable.
pub fn decide(disk: &dyn Disk, root: &Path) -> Result<(), Failure> {
    let unfinished = root.join(UNFINISHED);
    let ready = root.join(READY);
    // `finish` needs these directories. If the disk is full, the repair must fail here.
    let dirs: Vec<PathBuf> =
        new_files(disk, &unfinished.join(NEW))?.dirs.iter().map(|dir| unfinished.join(dir)).collect();
    for dir in &dirs {
        disk.create_dir(dir).map_err(|error| (dir.clone(), error))?;
    }
    sync_all(disk, root, &dirs)?;
    disk.rename(&unfinished, &ready).map_err(|error| (ready, error))?;
    sync(disk, [root])
}

/// Finishes a repair that was decided. Returns the directory that keeps the old files, or `None` if there was no
/// such repair.
pub fn finish(disk: &dyn Disk, root: &Path) -> Result<Option<PathBuf>, Failure> {
    if !is_unfinished(disk, root)? {
        return Ok(None);
    }
    let ready = root.join(READY);
    let new = root.join(READY).join(NEW);
    take_over_sealed(disk, &root.join("wal"), &new.join("wal"))?;
    let NewFiles { dirs, files: moves } = new_files(disk, &new)?;
    let places = [ready.as_path(), root, new.as_path()];
    let all: Vec<PathBuf> = places.iter().flat_map(|place| dirs.iter().map(|dir| place.join(dir))).collect();
    let sync_all = || sync_all(disk, root, &all);
    for dir in places[..2].iter().flat_map(|place| dirs.iter().map(|dir| place.join(dir))) {
        disk.create_dir(&dir).map_err(|error| (dir, error))?;
    }
    sync_all()?;
    let beside_state = if moves.contains(&STATE_FILE.into()) { &BESIDE_STATE[..] } else { &[] };
    for name in moves.iter().map(PathBuf::as_path).chain(beside_state.iter().map(Path::new)) {
        let old = root.join(name);
        unless_missing(disk.rename(&old, &ready.join(name))).map_err(|error| (old, error))?;
    }
    // The old files must be durable in their new place before others take their names.
    sync_all()?;
    for name in &moves {
        disk.rename(&new.join(name), &root.join(name)).map_err(|error| (root.join(name), error))?;
    }
    sync_all()?;
    remove_all(disk, &new)?;
    sync(disk, [ready.as_path()])?;
    let kept = kept_dir(disk, root)?;
    disk.rename(&ready, &kept).map_err(|error| (kept.clone(), error))?;
    sync(disk, [root])?;
    Ok(Some(kept))
}

/// Replaces the empty files of the new write-ahead log by the old files with their names.
fn take_over_sealed(disk: &dyn Disk, old: &Path, new: &Path) -> Result<(), Failure> {
    for name in names(disk, new)? {
        let (from, to) = (old.join(&name), new.join(&name));
        let moved =
            disk.file_len(&to).and_then(|len| if len == 0 { disk.rename(&from, &to) } else { Ok(()) });
        // The loss of a file must not keep this repair from ending. The next one names the offsets.
        unless_missing(moved).map_err(|error| (from, error))?;
    }
    sync(disk, [new, old])
}

/// The directory that will keep the old files.
pub fn kept_dir(disk: &dyn Disk, root: &Path) -> Result<PathBuf, Failure> {
    let number = |name: &PathBuf| name.to_str()?.strip_prefix(KEPT)?.parse::<u32>().ok();
    let last = names(disk, root)?.iter().filter_map(number).max().unwrap_or(0);
    Ok(root.join(format!("{KEPT}{}", last.saturating_add(1))))
}

/// The files to move, relative to the data directory: the write-ahead log and the checkpoint as a whole, and
/// all other files one by one.
struct NewFiles {
    /// The directories of these files. Each comes after the one that contains it.
    dirs: BTreeSet<PathBuf>,
    files: Vec<PathBuf>,
}

fn new_files(disk: &dyn Disk, new: &Path) -> Result<NewFiles, Failure> {
    let mut dirs = BTreeSet::from([PathBuf::new()]);
    let mut files = Vec::new();
    for name in names(disk, new)? {
        if name != Path::new("logs") {
            files.push(name);
            continue;
        }
        // An interrupted attempt may have moved all files of a directory, but not made that durable.
        for log in names(disk, &new.join(&name))? {
            let dir = name.join(log);
            files.extend(names(disk, &new.join(&dir))?.into_iter().map(|file| dir.join(file)));
            dirs.insert(dir);
        }
        dirs.insert(name);
    }
    Ok(NewFiles { dirs, files })
}

/// The names in a directory; none if it does not exist.
fn names(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let names = unless_missing(disk.list(dir)).map_err(|error| (dir.to_path_buf(), error))?;
    Ok(names.unwrap_or_default())
}

/// Makes the names in these directories durable.
fn sync_all(disk: &dyn Disk, root: &Path, dirs: &[PathBuf]) -> Result<(), Failure> {
    let is_done = dirs.len() > SINGLE_SYNCS
        && disk.sync_fs(root).map_err(|error| (root.to_path_buf(), error.into()))?;
    if is_done { Ok(()) } else { sync(disk, dirs.iter().map(PathBuf::as_path)) }
}

fn sync<'a>(disk: &dyn Disk, dirs: impl IntoIterator<Item = &'a Path>) -> Result<(), Failure> {
    for dir in dirs {
        match disk.sync_dir(dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            synced => synced.map_err(|error| (dir.to_path_buf(), error.into()))?,
        }
    }
    Ok(())
}

/// Removes a directory with everything in it, if it exists.
fn remove_all(disk: &dyn Disk, dir: &Path) -> Result<(), Failure> {
    let fail = |error| (dir.to_path_buf(), error);
    let Some(names) = unless_missing(disk.list(dir)).map_err(fail)? else { return Ok(()) };
    for name in names {
        let path = dir.join(name);
        match disk.remove_file(&path) {
            Ok(()) => {}
            // It is a directory.
            Err(_) => remove_all(disk, &path)?,
        }
    }
    disk.remove_dir(dir).map_err(fail)
}
