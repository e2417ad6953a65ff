//! Opens the files of a segment, and reports the faults that the broker's own verification finds in them.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use ottla_records::Offset;
use ottla_storage::{Access, Disk, FileKind};
use ottla_storage_files::segment::{Cleaned, Finding, LOST_CLEANED, Part, SegmentToVerify};

use super::{
    error::{InspectError, unreadable},
    problem::{Impact, Problem},
};

/// A segment to check, and what is known about it.
pub(super) struct SegmentToCheck {
    pub(super) base: Offset,
    pub(super) log_start: Offset,
    /// Whether it is known that compaction has written it.
    pub(super) is_cleaned: bool,
    /// The paths of `.log`, `.index` and `.timeindex`.
    pub(super) paths: [PathBuf; 3],
    /// How many bytes of each file are valid.
    pub(super) lens: [u64; 3],
    /// The offset after the last record, if known.
    pub(super) end: Option<Offset>,
    /// The topic's `index.interval.bytes`.
    pub(super) interval: u64,
}

/// How much was read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count {
    pub(super) batches: u64,
    pub(super) bytes: u64,
}

/// Checks a segment whose files exist.
pub(super) fn check(
    disk: &dyn Disk,
    segment: &SegmentToCheck,
    report: &mut dyn FnMut(Problem),
) -> Result<Count, InspectError> {
    let [log, index, times] = &segment.paths;
    let &SegmentToCheck { base, log_start, is_cleaned, lens, end, interval, .. } = segment;
    let open = |path: &Path| disk.open(path, Access::Read, FileKind::Cached).map_err(unreadable(path));
    let files = [open(log)?, open(index)?, open(times)?];
    let state = log.with_extension(Part::Cleaned.suffix());
    let digest = match Cleaned::read(disk, &state) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        cleaned => cleaned.map_err(unreadable(&state))?.and_then(|it| it.digest_for(end)),
    };
    let segment = SegmentToVerify { base, end, is_closed: false, is_cleaned, digest, files, lens, interval };
    // Damage in deleted records matters only if it keeps readers from the others.
    let is_reachable = log_start > base && segment.leads_to(log_start).map_err(unreadable(log))?;
    let batches = segment.verify(&mut |Finding { part, at, what, offsets }| {
        let impact = match offsets {
            Some(offsets) if is_reachable && offsets.start < log_start && offsets.end <= log_start => {
                Impact::Deleted
            }
            Some(_) => Impact::Unreadable,
            None => Impact::Rebuilt,
        };
        report(Problem::new(&log.with_extension(part.suffix()), at, what, impact));
    });
    Ok(Count { batches: batches.map_err(unreadable(log))?, bytes: lens[0] })
}

/// The problem of a missing `.cleaned` file.
pub(super) fn lost_cleaned(path: &Path) -> Problem {
    Problem::new(path, None, LOST_CLEANED, Impact::Unreadable)
}
