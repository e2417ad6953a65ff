//! Keeps the state of the [`TimeJudge`] in the data directory.
//!
//! The file is never synced. If a power cut brings an earlier state back, the next start only sees a longer downtime.

use std::{
    io::{self, ErrorKind, IoSlice},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_records::TimestampMs;
use ottla_storage::{Access, Clock, Disk, FileKind, STORED_TIME_BYTES, TimeJudge, last_running_time};

use crate::{
    file_names::LOCK_FILE,
    watermark::{MARKS, open_or_create, unless_full},
};

pub const CLOCK_FILE: &str = "clock";

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub struct ClockFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    time: Arc<TimeJudge>,
    check_due: Duration,
    /// Whether a full disk has refused the last write.
    is_outdated: bool,
}

impl ClockFile {
    /// Tells the judge the last known time. It writes nothing, and must come before recovery changes the times of files.
    pub fn load(disk: Arc<dyn Disk>, dir: &Path, time: Arc<TimeJudge>) -> Self {
        let path = dir.join(CLOCK_FILE);
        let mut bytes = [0; STORED_TIME_BYTES];
        let read =
            disk.open(&path, Access::Read, FileKind::Cached).and_then(|file| file.read_at(&mut bytes, 0));
        let estimate = match read {
            Ok(_) if time.resume(&bytes) => None,
            Err(error) if error.kind() == ErrorKind::NotFound => last_write(&*disk, dir),
            // The lost state may have had a jump, which the last writes have followed. Nothing writes to the lock file.
            _ => disk.modified(&dir.join(LOCK_FILE)).into_iter().chain(last_write(&*disk, dir)).min(),
        };
        // Some archives and images set the times of all files to 0.
        if let Some(estimate) = estimate.filter(|it| it.0 > 0) {
            time.resume_from(estimate);
        }
        Self { disk, path, time, check_due: Duration::ZERO, is_outdated: false }
    }

    /// Lets the judge look at the clock, and stores its state if that is due.
    pub fn keep(&mut self) -> io::Result<()> {
        let now = self.time.monotonic();
        if now < self.check_due {
            return Ok(());
        }
        self.check_due = now + CHECK_INTERVAL;
        if self.time.check() || self.is_outdated { self.store() } else { Ok(()) }
    }

    pub fn store(&mut self) -> io::Result<()> {
        let bytes = self.time.to_stored();
        let written = open_or_create(&*self.disk, &self.path)
            .and_then(|it| it.write_all_at(&[IoSlice::new(&bytes)], 0));
        self.is_outdated = unless_full(written)?.is_none();
        Ok(())
    }
}

/// Estimates when a broker last changed the directory. A copy may have new file times, so the stored time limits them.
pub fn last_change(disk: &dyn Disk, dir: &Path) -> Option<TimestampMs> {
    let marks = MARKS.iter().filter_map(|name| disk.modified(&dir.join(name)).ok());
    let written = marks.chain(last_write(disk, dir)).max().filter(|time| time.0 > 0);
    match last_running(disk, dir) {
        Some(range) => Some(written.unwrap_or(*range.start()).clamp(*range.start(), *range.end())),
        None => written,
    }
}

/// The times between which a broker last ran in the directory, by the stored time.
pub fn last_running(disk: &dyn Disk, dir: &Path) -> Option<RangeInclusive<TimestampMs>> {
    let mut bytes = [0; STORED_TIME_BYTES];
    let file = disk.open(&dir.join(CLOCK_FILE), Access::Read, FileKind::Cached);
    file.and_then(|file| file.read_at(&mut bytes, 0)).ok().and_then(|_| last_running_time(&bytes))
}

/// An old directory has no stored time.
fn last_write(disk: &dyn Disk, dir: &Path) -> Option<TimestampMs> {
    let newest_in = |part: &str| {
        let names = disk.list(&dir.join(part)).ok()?;
        names.iter().filter_map(|name| disk.modified(&dir.join(part).join(name)).ok()).max()
    };
    newest_in("wal").max(newest_in("checkpoint"))
}
