//! Checks the batches of a segment, and compares its indexes with them.

use std::{
    io,
    path::{Path, PathBuf},
};

use ottla_records::{BatchHeader, Offset};
use ottla_storage::{Access, Disk, DiskFile, FileKind};
use ottla_storage_local::formats::segment::{
    Fault, Found, OFFSET_ENTRY, Part, TIME_ENTRY, Walk, has_gap, is_padding, read_offset_entry,
    read_time_entry,
};

use super::{
    error::{InspectError, unreadable},
    problem::{Impact, Problem},
};

/// The entries of an index file, of `N` bytes each.
pub(super) struct Entries<'a, const N: usize> {
    file: &'a dyn DiskFile,
    len: u64,
    at: u64,
    window: Vec<[u8; N]>,
    used: usize,
}

impl<'a, const N: usize> Entries<'a, N> {
    const WINDOW: usize = 4096;

    /// Iterates over the entries in the first `len` bytes of a file.
    pub(super) fn new(file: &'a dyn DiskFile, len: u64) -> Self {
        Self { file, len, at: 0, window: Vec::new(), used: 0 }
    }

    /// The next entry; `None` at the end.
    pub(super) fn next(&mut self) -> io::Result<Option<[u8; N]>> {
        if self.used == self.window.len() {
            let left = usize::try_from((self.len - self.at) / N as u64).unwrap_or(Self::WINDOW);
            let mut bytes = vec![0; left.min(Self::WINDOW) * N];
            let read = self.file.read_at(&mut bytes, self.at)?;
            self.window = bytes[..read].as_chunks::<N>().0.to_vec();
            self.used = 0;
            self.at += (self.window.len() * N) as u64;
        }
        let entry = self.window.get(self.used).copied();
        self.used += 1;
        if entry.is_none() {
            self.used = self.window.len();
        }
        Ok(entry)
    }

    /// The number of bytes after the last whole entry.
    pub(super) fn rest(&self) -> u64 {
        self.len % N as u64
    }
}

/// A segment to check, and what is known about it.
pub(super) struct SegmentToCheck {
    pub(super) base: Offset,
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
    let [log_len, index_len, times_len] = segment.lens;
    let open = |path: &Path| disk.open(path, Access::Read, FileKind::Cached).map_err(unreadable(path));
    let (log_file, index_file, times_file) = (open(log)?, open(index)?, open(times)?);
    let mut offsets = IndexChecker::<OFFSET_ENTRY>::new(index_file.as_ref(), index_len, index);
    let mut stamps = IndexChecker::<TIME_ENTRY>::new(times_file.as_ref(), times_len, times);
    let mut walk = Walk::new(log_file.as_ref(), log_len, Some(segment.base)).with_gaps(segment.is_cleaned);
    let mut uncleaned_end = segment.end.filter(|_| !segment.is_cleaned);
    let mut count = Count { batches: 0, bytes: log_len };
    let (mut next, mut ends_whole) = (segment.base, true);
    while let Some(found) = walk.next().map_err(unreadable(log))? {
        // The first wrong offset may be a gap.
        if matches!(found, Found::Batch { fault: Some(Fault::Offset { .. }), .. })
            && let Some(end) = uncleaned_end.take()
            && has_gap(log_file.as_ref(), segment.base, end).map_err(unreadable(log))?
        {
            report(lost_cleaned(&log.with_extension(Part::Cleaned.suffix())));
            return check(
                disk,
                &SegmentToCheck { is_cleaned: true, paths: segment.paths.clone(), ..*segment },
                report,
            );
        }
        match found {
            // Without a checkpoint, nothing says where the last segment ends.
            Found::Gap { at, .. }
                if segment.end.is_none()
                    && is_padding(log_file.as_ref(), at, log_len).map_err(unreadable(log))? => {}
            Found::Gap { at, until, what } => {
                let what = format!("{what}; {} bytes after offset {} are lost", until - at, next.0 - 1);
                report(Problem::new(log, Some(at), what, Impact::Unreadable));
                offsets.skip(|entry| read_offset_entry(segment.base, entry).1 < until)?;
                stamps.damaged = true;
                ends_whole = false;
            }
            Found::Batch { at, header, fault } => {
                count.batches += 1;
                ends_whole = fault.is_none();
                if let Some(what) = describe(&header, fault) {
                    report(Problem::new(log, Some(at), what, Impact::Unreadable));
                }
                next = if fault.is_none() { header.next_offset() } else { next.plus(1) };
                offsets.match_offset(segment.base, at, &header, fault)?;
                stamps.match_time(segment.base, &header, fault)?;
            }
        }
    }
    if let Some(end) = segment.end.filter(|end| ends_whole && *end != next) {
        let what = format!("it ends at offset {next}, but {end} was expected");
        report(Problem::new(log, Some(log_len), what, Impact::Unreadable));
    }
    offsets.finish(segment.interval)?.into_iter().for_each(&mut *report);
    stamps.finish(u64::MAX)?.into_iter().for_each(report);
    Ok(count)
}

/// The problem of a missing `.cleaned` file.
pub(super) fn lost_cleaned(path: &Path) -> Problem {
    Problem::new(path, None, "it is missing, so the gaps in its segment look like damage", Impact::Unreadable)
}

fn describe(header: &BatchHeader, fault: Option<Fault>) -> Option<String> {
    match fault? {
        Fault::Crc => Some(format!(
            "the batch with offsets {} to {} does not match its CRC",
            header.base_offset,
            header.last_offset()
        )),
        Fault::Offset { expected } => {
            Some(format!("a batch begins at offset {}, but {expected} was expected", header.base_offset))
        }
    }
}

/// Compares an index with the batches of its log, while the log is read in order.
struct IndexChecker<'a, const N: usize> {
    path: &'a Path,
    entries: Entries<'a, N>,
    next: Option<[u8; N]>,
    begun: bool,
    /// The position of the next entry in bytes.
    at: u64,
    /// The first wrong entry, with its position.
    wrong: Option<(u64, String)>,
    wrong_count: u64,
    /// The position of the last batch seen.
    batch: u64,
    /// The position of the last indexed batch, and the largest distance so far between indexed batches.
    last: u64,
    longest: u64,
    /// Whether an entry may refer to a damaged part of the log.
    damaged: bool,
}

impl<'a, const N: usize> IndexChecker<'a, N> {
    fn new(file: &'a dyn DiskFile, len: u64, path: &'a Path) -> Self {
        Self {
            path,
            entries: Entries::new(file, len),
            next: None,
            begun: false,
            at: 0,
            wrong: None,
            wrong_count: 0,
            batch: 0,
            last: 0,
            longest: 0,
            damaged: false,
        }
    }

    fn peek(&mut self) -> Result<Option<[u8; N]>, InspectError> {
        if !self.begun {
            self.next = self.entries.next().map_err(unreadable(self.path))?;
            self.begun = true;
        }
        Ok(self.next)
    }

    fn advance(&mut self) {
        self.begun = false;
        self.at += N as u64;
    }

    fn is_wrong(&mut self, what: impl FnOnce() -> String) {
        let at = self.at;
        self.wrong.get_or_insert_with(|| (at, what()));
        self.wrong_count += 1;
    }

    /// Skips the entries for which `within` is true.
    fn skip(&mut self, within: impl Fn([u8; N]) -> bool) -> Result<(), InspectError> {
        while self.peek()?.is_some_and(&within) {
            self.advance();
        }
        Ok(())
    }

    /// Whether the index ends too early. The segment may have been written with a larger interval than the topic's, which came
    /// from the broker's configuration or has changed since. So only the distances between its own entries are proof.
    fn lacks_last_entries(&self, interval: u64) -> bool {
        let rest = self.batch.saturating_sub(self.last);
        rest > interval && (1..=rest).contains(&self.longest)
    }

    /// Returns the problems of the index after the whole log was read. Up to `interval` bytes need no entry.
    fn finish(mut self, interval: u64) -> Result<Vec<Problem>, InspectError> {
        while self.peek()?.is_some() {
            if !self.damaged {
                self.is_wrong(|| "it refers to no batch of the log".into());
            }
            self.advance();
        }
        let mut problems = Vec::new();
        if let Some((at, what)) = self.wrong {
            let more = if self.wrong_count > 1 {
                format!(" ({} such entries)", self.wrong_count)
            } else {
                String::new()
            };
            problems.push(Problem::new(
                self.path,
                Some(at),
                format!("an entry is wrong: {what}{more}"),
                Impact::Rebuilt,
            ));
        } else if self.entries.rest() > 0 {
            let what = format!("{} bytes after the last entry are not a complete entry", self.entries.rest());
            problems.push(Problem::new(self.path, Some(self.at), what, Impact::Rebuilt));
        } else if self.lacks_last_entries(interval) {
            let what = format!("there is no entry between positions {} and {}", self.last, self.batch);
            problems.push(Problem::new(self.path, Some(self.at), what, Impact::Rebuilt));
        }
        Ok(problems)
    }
}

impl IndexChecker<'_, OFFSET_ENTRY> {
    fn match_offset(
        &mut self,
        base: Offset,
        at: u64,
        header: &BatchHeader,
        fault: Option<Fault>,
    ) -> Result<(), InspectError> {
        while let Some(entry) = self.peek()? {
            let (offset, position) = read_offset_entry(base, entry);
            if position > at {
                break;
            }
            if position < at || position == 0 {
                self.is_wrong(|| format!("no indexed batch begins at position {position}"));
            } else if fault.is_none() && offset != header.last_offset() {
                let last = header.last_offset();
                self.is_wrong(|| format!("it says offset {offset} for a batch that ends at offset {last}"));
            } else {
                self.longest = self.longest.max(at - self.last);
                self.last = at;
            }
            self.advance();
        }
        self.batch = at;
        Ok(())
    }
}

impl IndexChecker<'_, TIME_ENTRY> {
    fn match_time(
        &mut self,
        base: Offset,
        header: &BatchHeader,
        fault: Option<Fault>,
    ) -> Result<(), InspectError> {
        while let Some(entry) = self.peek()? {
            let (time, offset) = read_time_entry(base, entry);
            if offset > header.last_offset() {
                break;
            }
            let same = offset == header.last_offset() && time == header.max_timestamp.0;
            if !same && fault.is_none() && !(self.damaged && offset < header.base_offset) {
                self.is_wrong(|| format!("no batch ends at offset {offset} with timestamp {time}"));
            }
            self.advance();
        }
        self.damaged = fault.is_some();
        Ok(())
    }
}
