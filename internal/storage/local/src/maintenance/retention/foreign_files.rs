//! Tells how much of the disk other programs have taken within the last hour. The limit for the whole disk ignores these bytes,
//! so that an operator can remove a copy or a download before it costs records.
//!
//! The bytes that do count are stored in a file. After a restart, the hour for any further bytes begins again.

use std::{collections::VecDeque, fs, io, os::unix::fs::MetadataExt, path::Path, time::Duration};

use ottla_storage_files::{
    disk::unless_missing,
    file_names::{FOREIGN_BYTES_FILE, STATE_FILE},
    watermark::Watermark,
};

use crate::segment::SegmentFiles;

const WAIT: Duration = Duration::from_secs(3600);
/// Only the greatest measurement of such a period counts. A lower one may have met one of the broker's files while it moved.
const PERIOD: Duration = Duration::from_secs(60);
/// A smaller change is not stored.
const STORED_STEP: u64 = 1 << 20;

/// All amounts are the used bytes of the disk minus the lengths of the broker's files. That is negative on a file system that
/// compresses. Only the changes matter.
#[derive(Default)]
pub(super) struct ForeignFiles {
    /// The start of each period and its amount, oldest first.
    periods: VecDeque<(Duration, i64)>,
    stored: Option<i64>,
}

impl ForeignFiles {
    /// Adds a measurement, and returns how many of its bytes are new. Files of unknown age are new if the disk `is_above_limit`.
    pub(super) fn new_bytes(
        &mut self,
        files: &SegmentFiles,
        bytes: i64,
        is_above_limit: bool,
        now: Duration,
    ) -> u64 {
        let disk = files.disk().as_ref();
        let path = files.data_dir().join(FOREIGN_BYTES_FILE);
        if self.periods.is_empty() {
            self.stored = Watermark::read(disk, &path).ok().flatten().map(u64::cast_signed);
            let earlier = self.stored.unwrap_or(if is_above_limit { 0 } else { bytes });
            self.periods.extend([(now, earlier), (now, bytes)]);
        }
        let old = self.old_bytes(bytes, now);
        if self.stored.is_none_or(|stored| stored.abs_diff(old) >= STORED_STEP) {
            self.stored = Some(old);
            // Without this file, the next start only waits for more bytes.
            let _ = Watermark::open(disk, &path).and_then(|file| file.write(old.cast_unsigned()));
        }
        bytes.saturating_sub(old).max(0).cast_unsigned()
    }

    /// Adds a measurement, and returns the least amount of the last hour.
    fn old_bytes(&mut self, bytes: i64, now: Duration) -> i64 {
        match self.periods.back_mut() {
            Some((start, most)) if now < *start + PERIOD => *most = bytes.max(*most),
            _ => self.periods.push_back((now, bytes)),
        }
        // An amount lasts until a later one was measured, however late that was.
        while self.periods.get(1).is_some_and(|(start, _)| now >= *start + PERIOD + WAIT) {
            self.periods.pop_front();
        }
        self.periods.iter().map(|(_, most)| *most).min().unwrap_or(bytes)
    }
}

/// The length of the broker's other large files on the disk of its segments.
pub(super) fn own_bytes_beside_segments(files: &SegmentFiles) -> io::Result<u64> {
    let disk = files.disk();
    let device = |dir: &Path| fs::metadata(dir).map(|it| it.dev()).ok();
    let mut bytes = 0;
    for (part, prefix) in [("", STATE_FILE), ("wal", ""), ("checkpoint", "")] {
        let dir = files.data_dir().join(part);
        if device(&dir).is_some_and(|it| Some(it) == device(files.root())) {
            for name in disk.list(&dir)?.iter().filter(|it| it.to_string_lossy().starts_with(prefix)) {
                bytes += unless_missing(disk.file_len(&dir.join(name)))?.unwrap_or(0);
            }
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_growth_counts_after_its_own_hour_and_a_single_low_measurement_never() {
        let mut foreign = ForeignFiles::default();
        for (minute, bytes, expected) in [
            (0, 10, 10),
            (1, 10, 10),
            (1, -50, 10),
            // No check has run for a long time.
            (500, 30, 10),
            (530, 40, 10),
            (560, 40, 10),
            (561, 40, 30),
            (591, 40, 40),
            (592, 5, 5),
            (593, 40, 5),
        ] {
            assert_eq!(foreign.old_bytes(bytes, PERIOD * minute), expected, "minute {minute}");
        }
    }
}
