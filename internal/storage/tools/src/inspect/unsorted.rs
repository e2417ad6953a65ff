//! Checks the unsorted records: the directories must list all their offsets, and each listed batch must be intact.
//!
//! Damage elsewhere in a sealed file does no harm. The files are read in their order, because the batches of one log lie far apart.

use std::{
    collections::{BTreeMap, HashSet},
    io::{self, ErrorKind},
    ops::Range,
    path::Path,
};

use ottla_records::{LogId, Offset};
use ottla_storage_files::{
    sealed::{Directory, SealedBatch, SealedFile, directory_path},
    wal,
};
use ottla_storage_local::formats::{LogView, SegmentFiles, read_sealed};

use super::{
    error::{InspectError, unreadable},
    problem::{Impact, Problem},
    remote::RemoteList,
};

/// The entries of this many files are in memory at a time.
const FILES_AT_ONCE: usize = 8;

/// Checks the unsorted records of these logs, and returns the number of their batches on this disk.
pub(super) fn check(
    files: &SegmentFiles,
    remote: &RemoteList,
    views: &mut dyn Iterator<Item = (&LogId, &LogView)>,
    name: &dyn Fn(LogId) -> String,
    report: &mut dyn FnMut(Problem),
) -> Result<u64, InspectError> {
    let dir = &files.root().with_file_name("wal");
    let unseen =
        views.map(|(id, view)| (*id, view.flushed_end.max(view.log_start)..view.tail_start())).collect();
    let mut check = UnsortedCheck { files, remote, dir, name, report, unseen, may_skip: HashSet::new() };
    let mut count = 0;
    for group in files.sealed.list().chunk_by(|one, next| one.directory == next.directory) {
        let path = directory_path(dir, group[0].directory);
        let Some(directory) = check.open(&path, group).map_err(unreadable(&path))? else {
            check.may_skip.extend(check.unseen.keys().copied());
            continue;
        };
        for some in group.chunks(FILES_AT_ONCE) {
            let batches = check.needed_batches(directory.clone(), some).map_err(unreadable(&path))?;
            for file in some {
                if !check.is_remote(file) {
                    count += check.file(file, &batches)?;
                }
            }
        }
    }
    for (log, offsets) in check.unseen {
        if !offsets.is_empty() && !check.may_skip.contains(&log) {
            (check.report)(unlisted(dir, &name(log), offsets));
        }
    }
    Ok(count)
}

struct UnsortedCheck<'a> {
    files: &'a SegmentFiles,
    remote: &'a RemoteList,
    dir: &'a Path,
    name: &'a dyn Fn(LogId) -> String,
    report: &'a mut dyn FnMut(Problem),
    /// The offsets of each log that later files must hold.
    unseen: BTreeMap<LogId, Range<Offset>>,
    /// The logs whose next offsets may lie in remote files without a local directory.
    may_skip: HashSet<LogId>,
}

impl UnsortedCheck<'_> {
    fn is_remote(&self, file: &SealedFile) -> bool {
        self.remote.contains(&wal::path(self.dir, file.number))
    }

    /// Opens the directory of these files, or rebuilds it in memory. `None` if that needs the bucket.
    fn open(&mut self, path: &Path, group: &[SealedFile]) -> io::Result<Option<Directory>> {
        let sealed = &self.files.sealed;
        let number = group[0].directory;
        if !self.remote.contains(path) {
            let damage = match sealed.directory(number).and_then(|it| it.clone().verify().map(|()| it)) {
                Ok(directory) => return Ok(Some(directory)),
                Err(error) => damage(error)?,
            };
            (self.report)(Problem::new(path, None, format!("it is {damage}"), Impact::Rebuilt));
        }
        group.iter().all(|file| !self.is_remote(file)).then(|| sealed.rebuilt_directory(number)).transpose()
    }

    /// The batches in these files that readers can ask for, by position.
    fn needed_batches(&mut self, directory: Directory, files: &[SealedFile]) -> io::Result<Vec<SealedBatch>> {
        let mut batches = Vec::new();
        for batch in directory.entries() {
            let batch = batch?;
            if files.iter().any(|file| file.sequence == batch.file)
                && let Some(unseen) = self.unseen.get_mut(&batch.log)
                && (unseen.start < batch.next && batch.next <= unseen.end)
            {
                if !self.may_skip.remove(&batch.log) && unseen.start < batch.base {
                    (self.report)(unlisted(self.dir, &(self.name)(batch.log), unseen.start..batch.base));
                }
                unseen.start = batch.next;
                batches.push(batch);
            }
        }
        batches.sort_by_key(|batch| batch.at);
        Ok(batches)
    }

    /// Reads the batches that lie in this file, and returns their number. Adjacent damaged batches of a log count as one problem.
    fn file(&mut self, file: &SealedFile, batches: &[SealedBatch]) -> Result<u64, InspectError> {
        let path = wal::path(self.dir, file.number);
        let mut damaged = BTreeMap::new();
        let batches = batches.iter().filter(|batch| batch.file == file.sequence);
        for batch in batches.clone() {
            if let Err(error) = read_sealed(self.files, *batch) {
                let first = (batch.base, batch.at, damage(error).map_err(unreadable(&path))?);
                let first = damaged.remove(&(batch.log, batch.base)).unwrap_or(first);
                damaged.insert((batch.log, batch.next), first);
            }
        }
        for ((log, next), (base, at, damage)) in damaged {
            let what = format!("offsets {base} to {} of {} are {damage}", next.0 - 1, (self.name)(log));
            let impact = if damage == MISSING { Impact::RefusesStart } else { Impact::Unreadable };
            (self.report)(Problem::new(&path, Some(at.into()), what, impact));
        }
        crate::SEGMENT_BYTES_DONE.add(file.len);
        Ok(batches.count() as u64)
    }
}

const MISSING: &str = "missing";

/// Names the damage behind an error. Any other error is returned.
fn damage(error: io::Error) -> io::Result<&'static str> {
    match error.kind() {
        ErrorKind::NotFound => Ok(MISSING),
        ErrorKind::InvalidData => Ok("damaged"),
        _ => Err(error),
    }
}

fn unlisted(dir: &Path, partition: &str, offsets: Range<Offset>) -> Problem {
    let what =
        format!("no sealed file holds offsets {} to {} of {partition}", offsets.start, offsets.end.0 - 1);
    Problem::new(dir, None, what, Impact::Unreadable)
}
