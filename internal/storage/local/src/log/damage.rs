//! The list of damaged records. Readers and the scrubber add to it, and only the scrubber declares a file intact again.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::Range,
    path::Path,
};

use ottla_records::{LogId, Offset};
use ottla_storage::Damage;
use ottla_storage_files::{
    segment::{Part, file_name},
    wal,
};
use parking_lot::Mutex;

use crate::schedule::Signal;

/// The most entries, and the most segments that wait for the scrubber.
pub(crate) const ENTRIES_MAX: usize = 1000;
/// The most entries for one file. The last one then grows to cover further damage.
const FILE_ENTRIES_MAX: usize = 8;
/// The longest description in bytes.
const WHAT_MAX: usize = u8::MAX as usize;

/// The scrubber names a WAL file like a segment: by this id, which no log has, and by its number as the base offset.
pub(crate) const WAL_FILES: LogId = LogId(i64::MAX.cast_unsigned());

/// A file with records of a log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum DamagedFile {
    /// A file of the segment with this base offset.
    Segment(Offset, Part),
    /// The WAL file with this number.
    Wal(u64),
}

/// Offsets that cannot be read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct DamagedRange {
    pub(crate) log: LogId,
    pub(crate) file: DamagedFile,
    pub(crate) offsets: Range<Offset>,
    pub(crate) what: String,
}

impl DamagedRange {
    pub(crate) fn new(log: LogId, file: DamagedFile, offsets: Range<Offset>, what: &str) -> Self {
        let offsets = offsets.start..offsets.end.max(offsets.start.plus(1));
        Self { log, file, offsets, what: what[..what.floor_char_boundary(WHAT_MAX)].into() }
    }

    /// The scrubber's name of the file.
    pub(crate) fn suspect(&self) -> (LogId, Offset) {
        match self.file {
            DamagedFile::Segment(base, _) => (self.log, base),
            DamagedFile::Wal(number) => (WAL_FILES, Offset(number.cast_signed())),
        }
    }

    pub(crate) fn to_damage(&self) -> Damage {
        let file = match self.file {
            DamagedFile::Segment(base, part) => format!("logs/{}/{}", self.log, file_name(base, part)),
            DamagedFile::Wal(number) => wal_file_name(number),
        };
        Damage { file, records: Some((self.log, self.offsets.clone())), what: self.what.clone() }
    }
}

/// The path of a WAL file in the data directory.
pub(crate) fn wal_file_name(number: u64) -> String {
    wal::path(Path::new("wal"), number).display().to_string()
}

#[derive(Debug, Default)]
pub(crate) struct KnownDamage {
    ranges: Mutex<Vec<DamagedRange>>,
    /// The segments that the scrubber must examine before it continues its round.
    suspects: Mutex<BTreeSet<(LogId, Offset)>>,
    /// The sealed files in which the flusher has met damage, and whether healing has failed. `None` without a bucket.
    pub(crate) sealed_to_heal: Mutex<Option<BTreeMap<u64, bool>>>,
    /// Wakes the scrubber.
    pub(crate) signal: Signal,
}

impl KnownDamage {
    /// Records damage that a reader has met. The scrubber then finds out its whole extent.
    pub(crate) fn found(&self, log: LogId, file: DamagedFile, offsets: Range<Offset>, what: &str) {
        let range = DamagedRange::new(log, file, offsets, what);
        let (log, base) = range.suspect();
        if add(&mut self.ranges.lock(), range) {
            self.suspect(log, base);
        }
    }

    /// Lets the scrubber examine a segment or a sealed file soon.
    pub(crate) fn suspect(&self, log: LogId, base: Offset) {
        let mut suspects = self.suspects.lock();
        if suspects.len() < ENTRIES_MAX && suspects.insert((log, base)) {
            self.signal.wake();
        }
    }

    /// Whether the flusher must wait, because the bucket may have an intact copy of this sealed file.
    pub(crate) fn awaits_healing(&self, number: u64) -> bool {
        let awaits =
            self.sealed_to_heal.lock().as_mut().is_some_and(|files| !*files.entry(number).or_default());
        if awaits {
            self.suspect(WAL_FILES, Offset(number.cast_signed()));
        }
        awaits
    }

    pub(crate) fn take_suspects(&self) -> BTreeSet<(LogId, Offset)> {
        mem::take(&mut self.suspects.lock())
    }

    pub(crate) fn ranges(&self) -> Vec<DamagedRange> {
        self.ranges.lock().clone()
    }

    /// Replaces the outdated entries by the result of an examination. Returns the entries that are new.
    pub(crate) fn replace(
        &self,
        is_outdated: &dyn Fn(&DamagedRange) -> bool,
        found: Vec<DamagedRange>,
    ) -> Vec<DamagedRange> {
        let mut ranges = self.ranges.lock();
        let outdated = Vec::from_iter(ranges.extract_if(.., |range| is_outdated(range)));
        let kept = ranges.len();
        for range in found {
            add(&mut ranges, range);
        }
        ranges[kept..].iter().filter(|range| !outdated.contains(range)).cloned().collect()
    }
}

/// Returns whether the list has changed.
fn add(ranges: &mut Vec<DamagedRange>, new: DamagedRange) -> bool {
    let of_file = ranges.iter_mut().filter(|range| (range.log, range.file) == (new.log, new.file));
    for (count, DamagedRange { offsets, .. }) in (1..).zip(of_file) {
        // A reader only guesses where the damage ends.
        if offsets.contains(&new.offsets.start) {
            return false;
        }
        if offsets.end == new.offsets.start || count == FILE_ENTRIES_MAX {
            *offsets = offsets.start.min(new.offsets.start)..offsets.end.max(new.offsets.end);
            return true;
        }
    }
    let has_space = ranges.len() < ENTRIES_MAX;
    ranges.extend(has_space.then_some(new));
    has_space
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_bounded_and_covers_all_damage_of_a_file() {
        let known = KnownDamage::default();
        let file = DamagedFile::Segment(Offset::ZERO, Part::Log);
        for from in [0, 0, 1].into_iter().chain((10..=200).step_by(10)) {
            known.found(LogId(1), file, Offset(from)..Offset(from + 1), "a wrong CRC");
        }
        let listed = Vec::from_iter(known.ranges().iter().map(|it| it.offsets.start.0..it.offsets.end.0));
        assert_eq!(listed, [0..2, 10..11, 20..21, 30..31, 40..41, 50..51, 60..61, 70..201]);
        for log in 2..2000 {
            known.found(LogId(log), file, Offset(0)..Offset(1), "a wrong CRC");
        }
        assert_eq!(known.ranges().len(), ENTRIES_MAX);
    }
}
