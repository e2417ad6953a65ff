//! Replaces consecutive segments by a cleaned one, which has the name of the first.
//!
//! 1. The new files are written and synced, each with `.new` after its name.
//! 2. [`commit`] renames `<base>.cleaned.new` to `<base>.swap`.
//! 3. [`move_in`] gives the other new files their names.
//! 4. [`finish`] removes the replaced files, and renames `<base>.swap` to `<base>.cleaned`.
//!
//! A start removes new files without a `.swap`. Otherwise it repeats steps 3 and 4.

use std::{
    collections::{BTreeMap, HashMap},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use ottla_records::{LogId, Offset};
use ottla_storage::{Access, Disk, FileKind};
use ottla_storage_files::{
    disk::unless_missing,
    segment::{Cleaned, Found, Part, Walk, committed_base, file_name, is_temporary, parse_name},
};

use super::files::SegmentFiles;

/// The files of a log's segments, by base offset.
pub type SegmentPaths = BTreeMap<Offset, HashMap<Part, PathBuf>>;

/// The path of a file before it gets its name.
pub(crate) fn new_path(files: &SegmentFiles, log: LogId, base: Offset, part: Part) -> PathBuf {
    files.path(log, base, part).with_added_extension("new")
}

/// Decides that the new files count.
pub(crate) fn commit(files: &SegmentFiles, log: LogId, base: Offset) -> io::Result<()> {
    rename_between_syncs(files, log, &new_path(files, log, base, Part::Cleaned), &swap_path(files, log, base))
}

/// Gives the new files the names of the first replaced segment.
pub(crate) fn move_in(files: &SegmentFiles, log: LogId, base: Offset) -> io::Result<()> {
    for part in Part::ALWAYS {
        unless_missing(files.disk().rename(&new_path(files, log, base, part), &files.path(log, base, part)))?;
    }
    drop(files.close(log, base, &Part::ALWAYS));
    Ok(())
}

/// Removes what is left of the replaced segments. `others` are those after the first.
pub(crate) fn finish(
    files: &SegmentFiles,
    log: LogId,
    base: Offset,
    others: impl IntoIterator<Item = Offset>,
) -> io::Result<()> {
    unless_missing(files.disk().remove_file(&files.path(log, base, Part::TxnIndex)))?;
    drop(files.close(log, base, &[Part::TxnIndex, Part::Cleaned]));
    others.into_iter().try_for_each(|other| files.remove(log, other, &mut drop))?;
    rename_between_syncs(files, log, &swap_path(files, log, base), &files.path(log, base, Part::Cleaned))
}

/// Removes new files that were not committed.
pub(crate) fn discard(files: &SegmentFiles, log: LogId, base: Offset) -> io::Result<()> {
    Part::ALL.into_iter().try_for_each(|part| {
        unless_missing(files.disk().remove_file(&new_path(files, log, base, part))).map(drop)
    })
}

/// Finishes or discards an interrupted swap. `names` are the files of the log.
pub fn recover_swap(files: &SegmentFiles, log: LogId, names: &[PathBuf]) -> io::Result<()> {
    // A killed broker may have left its last step unsynced.
    files.disk().sync_dir(&files.dir(log))?;
    for base in names.iter().filter_map(|name| committed_base(name)) {
        let end = committed_end(files.disk().as_ref(), &files.dir(log), base, names)?;
        move_in(files, log, base)?;
        let others = names
            .iter()
            .filter_map(|name| Some(parse_name(name)?.0))
            .filter(|other| base < *other && *other < end);
        finish(files, log, base, others)?;
    }
    names
        .iter()
        .filter(|name| is_temporary(name))
        .try_for_each(|name| unless_missing(files.disk().remove_file(&files.dir(log).join(name))).map(drop))
}

/// The names in a log's directory; none if it is missing.
pub fn list_log_dir(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(unless_missing(disk.list(dir))?.unwrap_or_default())
}

/// The segments that [`recover_swap`] would leave, with the present paths of their files. Changes nothing.
pub fn paths_after_swap(disk: &dyn Disk, dir: &Path, names: &[PathBuf]) -> io::Result<SegmentPaths> {
    let mut paths = SegmentPaths::new();
    for (name, (base, part)) in names.iter().filter_map(|name| Some((name, parse_name(name)?))) {
        paths.entry(base).or_default().insert(part, dir.join(name));
    }
    for (name, base) in names.iter().filter_map(|name| Some((name, committed_base(name)?))) {
        let end = committed_end(disk, dir, base, names)?;
        paths.retain(|other, _| !(base..end).contains(other));
        let parts = Part::ALWAYS
            .into_iter()
            .filter_map(|part| Some((part, dir.join(newest_name(names, base, part)?))));
        paths.insert(base, parts.chain([(Part::Cleaned, dir.join(name))]).collect());
    }
    Ok(paths)
}

/// The offset after the segments that a swap replaces. If the `.swap` is damaged, the last new batch tells it.
fn committed_end(disk: &dyn Disk, dir: &Path, base: Offset, names: &[PathBuf]) -> io::Result<Offset> {
    let path = dir.join(file_name(base, Part::Cleaned)).with_extension("swap");
    if let Some(cleaned) = Cleaned::read(disk, &path)? {
        return Ok(cleaned.end);
    }
    let mut end = None;
    if let Some(name) = newest_name(names, base, Part::Log) {
        let file = disk.open(&dir.join(name), Access::Read, FileKind::Cached)?;
        let mut walk = Walk::new(file.as_ref(), file.len()?, Some(base)).with_gaps(true);
        while let Some(found) = walk.next()? {
            end = match found {
                Found::Batch { header, fault: None, .. } => Some(header.next_offset()),
                _ => None,
            };
        }
    }
    end.filter(|end| newest_name(names, *end, Part::Log).is_some()).ok_or_else(|| {
        let what = format!("{} and the end of its segment are damaged; restore a backup", path.display());
        io::Error::new(ErrorKind::InvalidData, what)
    })
}

/// The name that a new file has, before or after [`move_in`].
fn newest_name(names: &[PathBuf], base: Offset, part: Part) -> Option<PathBuf> {
    let name = PathBuf::from(file_name(base, part));
    [name.with_added_extension("new"), name].into_iter().find(|name| names.contains(name))
}

fn swap_path(files: &SegmentFiles, log: LogId, base: Offset) -> PathBuf {
    files.path(log, base, Part::Cleaned).with_extension("swap")
}

/// Renames a file after all earlier changes of the directory, and before all later ones.
fn rename_between_syncs(files: &SegmentFiles, log: LogId, from: &Path, to: &Path) -> io::Result<()> {
    files.disk().sync_dir(&files.dir(log))?;
    files.disk().rename(from, to)?;
    Ok(files.disk().sync_dir(&files.dir(log))?)
}
