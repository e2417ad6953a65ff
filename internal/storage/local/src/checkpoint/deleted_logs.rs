//! Deleted logs whose files are gone, but which the write-ahead log may still refer to.

use std::time::Duration;

use ottla_records::LogId;

use crate::wal::Pressure;

/// How often the write-ahead log switches to a new file only to release deleted logs.
const NEXT_FILE_INTERVAL: Duration = Duration::from_secs(60);

/// Called with each deleted log once nothing on the disk refers to it.
pub type GoneHandler = Box<dyn FnMut(LogId) + Send>;

/// The deleted logs, until no WAL file refers to them any more.
pub(crate) struct DeletedLogs {
    /// Each log with the sequence of the first WAL file that cannot refer to it.
    waiting: Vec<(LogId, u64)>,
    gone: GoneHandler,
    last_next_file: Duration,
}

impl DeletedLogs {
    /// Begins with `logs`, to which WAL files before the one with sequence `first_free` may refer.
    pub(crate) fn new(logs: impl IntoIterator<Item = LogId>, first_free: u64, gone: GoneHandler) -> Self {
        let waiting = logs.into_iter().map(|log| (log, first_free)).collect();
        Self { waiting, gone, last_next_file: Duration::ZERO }
    }

    /// Adds logs whose files were removed. WAL files up to the active one may refer to them. The next file
    /// cannot.
    pub(super) fn add(&mut self, removed: Vec<LogId>, active: u64) {
        self.waiting.extend(removed.into_iter().map(|log| (log, active + 1)));
    }

    /// Whether the write-ahead log must begin its next file for these logs. Without appends, the active file
    /// would refer to them forever.
    pub(super) fn need_next_file(&mut self, pressure: &Pressure, now: Duration) -> bool {
        let held = self.waiting.iter().any(|(_, sequence)| *sequence > pressure.active);
        let needed = held && pressure.spares > 0 && now >= self.last_next_file + NEXT_FILE_INTERVAL;
        if needed {
            self.last_next_file = now;
        }
        needed
    }

    /// Whether a checkpoint that frees the WAL files before `active` would release a log.
    pub(super) fn need_checkpoint(&self, active: u64) -> bool {
        self.waiting.iter().any(|(_, sequence)| *sequence <= active)
    }

    /// Releases the logs that only freed WAL files could refer to, after the files before `sequence` were
    /// freed.
    pub(super) fn release(&mut self, sequence: u64) {
        for (log, _) in self.waiting.extract_if(.., |(_, first_free)| *first_free <= sequence) {
            (self.gone)(log);
        }
    }
}
