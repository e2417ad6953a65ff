//! Decides which WAL files to load as a whole for consumers. There is no I/O here.
//!
//! One read for each batch is slow on a cloud disk or a hard disk. But a whole file is a waste for a consumer of few partitions.
//! So a file is loaded once consumers of several logs have read an eighth of it. It is loaded again only after they have read its
//! length again, which bounds the waste if the page cache is too small.

use std::{mem, ops::Range};

use ottla_records::LogId;

/// The number of files that are tracked.
const SLOTS: usize = 512;

/// How much consumers have recently read of each file. A file replaces another one in its slot.
#[derive(Default)]
pub(super) struct WalDemand(Vec<FileDemand>);

#[derive(Clone, Copy, Default)]
struct FileDemand {
    sequence: u64,
    last_log: Option<LogId>,
    /// The bytes that consumers have read. The count begins again after the length of the file.
    bytes: u64,
    /// How far the file is loaded. `None` unless it is wanted as a whole.
    loaded: Option<u64>,
    has_read_ahead: bool,
}

impl WalDemand {
    /// Counts a read of `bytes` in a file. Returns `true` once, when it is time to load a later file ahead.
    pub(super) fn note(&mut self, log: LogId, sequence: u64, file_len: u64, bytes: u64) -> bool {
        let file = self.of(sequence);
        if file.bytes >= file_len {
            *file = FileDemand { sequence, ..FileDemand::default() };
        }
        file.bytes += bytes;
        let is_shared = file.last_log.replace(log).is_some_and(|last| last != log);
        if !is_shared || file.bytes < file_len / 8 {
            return false;
        }
        file.loaded.get_or_insert(0);
        file.bytes >= file_len / 6 && !mem::replace(&mut file.has_read_ahead, true)
    }

    /// Marks a file as wanted before consumers reach it.
    pub(super) fn want(&mut self, sequence: u64) {
        self.of(sequence).loaded.get_or_insert(0);
    }

    /// Takes the next range of a wanted file to load: at most `len` bytes before position `end`.
    pub(super) fn next_range(&mut self, sequence: u64, len: u64, end: u64) -> Option<Range<u64>> {
        let loaded = self.of(sequence).loaded.as_mut().filter(|loaded| **loaded < end)?;
        let until = end.min(*loaded + len);
        Some(mem::replace(loaded, until)..until)
    }

    fn of(&mut self, sequence: u64) -> &mut FileDemand {
        self.0.resize(SLOTS, FileDemand::default());
        let file = &mut self.0[(sequence % SLOTS as u64) as usize];
        if file.sequence != sequence {
            *file = FileDemand { sequence, ..FileDemand::default() };
        }
        file
    }
}
