//! Replaces consecutive segments by a cleaned one, which has the name of the first.
//!
//! 1. The new files are written and synced, each with `.new` after its name.
//! 2. [`commit`] renames `<base>.cleaned.new` to `<base>.swap`.
//! 3. [`move_in`] gives the other new files their names.
//! 4. [`finish`] removes the replaced files, and renames `<base>.swap` to `<base>.cleaned`.
//!
//! A start removes new files without a `.swap`. Otherwise it repeats steps 3 and 4.

use std::{
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use ottla_records::{LogId, Offset};

use super::{
    cleaned::Cleaned,
    files::{Part, SegmentFiles, parse_name},
};

/// The path of a file before it gets its name.
pub(crate) fn new_path(files: &SegmentFiles, log: LogId, base: Offset, part: Part) -> PathBuf {
    files.path(log, base, part).with_added_extension("new")
}

/// Whether a file in a log's directory belongs to an unfinished swap.
pub(crate) fn is_temporary(name: &Path) -> bool {
    committed_base(name).is_some()
        || (name.extension().is_some_and(|it| it == "new") && parse_name(&name.with_extension("")).is_some())
}

/// The base offset in the name of a `.swap` file.
pub(crate) fn committed_base(name: &Path) -> Option<Offset> {
    name.extension().filter(|it| *it == "swap")?;
    Some(parse_name(&name.with_extension(Part::Cleaned.suffix()))?.0)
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
    Part::ALL
        .into_iter()
        .try_for_each(|part| unless_missing(files.disk().remove_file(&new_path(files, log, base, part))))
}

/// Finishes or discards an interrupted swap. `names` are the files of the log.
pub(crate) fn recover(files: &SegmentFiles, log: LogId, names: &[PathBuf]) -> io::Result<()> {
    // A killed broker may have left its last step unsynced.
    files.disk().sync_dir(&files.dir(log))?;
    for base in names.iter().filter_map(|name| committed_base(name)) {
        let path = swap_path(files, log, base);
        let damaged = || io::Error::new(ErrorKind::InvalidData, format!("{} is damaged", path.display()));
        let Cleaned { end, .. } = Cleaned::read(files.disk().as_ref(), &path)?.ok_or_else(damaged)?;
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
        .try_for_each(|name| unless_missing(files.disk().remove_file(&files.dir(log).join(name))))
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

fn unless_missing(done: io::Result<()>) -> io::Result<()> {
    done.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
