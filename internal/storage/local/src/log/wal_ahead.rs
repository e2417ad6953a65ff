//! Loads the WAL files that consumers [want as a whole](super::wal_demand). If an error matters, a read meets it again.

use std::iter;

use ottla_records::LogId;

use super::{
    Readers,
    view::TailEntry,
    wal_demand::RUN_FILES,
    wal_run::{by_file, load, open_cached, range_of},
};
use crate::{gate::Backlog, wal_files::ring::WalFile};

/// How many bytes are loaded at a time, before other readers get their turn.
const STEP: u64 = 1 << 20;

impl Readers {
    /// Counts the run that a consumer is about to read, and starts to load those of its files that are wanted.
    pub(super) fn load_wanted_files(&self, log: LogId, run: &[TailEntry]) {
        for group in by_file(run).filter(|group| group[0].bytes.is_none()) {
            let (wal, bytes) = (&group[0].wal, group.iter().map(|entry| u64::from(entry.len)).sum());
            let (sequence, file_len) = (wal.header.sequence, wal.header.file_len);
            let later = self.demand.lock().note(log, sequence, file_len, bytes);
            // The page cache must not get the part of the active file that is yet to be written.
            let end = self.files.sealed.get(sequence).map_or(range_of(group).end, |sealed| sealed.len);
            while self.load_step(wal, end) {}
            if let Some(later) = later {
                let mut queue = self.queue.lock();
                queue.sealed_ahead.truncate(4 * RUN_FILES);
                queue.sealed_ahead.push_back(later);
                self.wake.notify_one();
            }
        }
    }

    /// Loads one step of a file before consumers reach it.
    pub(super) fn read_sealed_ahead(&self, sequence: u64) {
        if self.files.sealed.wal_file(sequence).is_ok_and(|wal| self.load_step(&wal, wal.header.file_len)) {
            self.queue.lock().sealed_ahead.push_front(sequence);
        }
    }

    /// Returns `false` if nothing before position `end` is left to load.
    fn load_step(&self, wal: &WalFile, end: u64) -> bool {
        let Some(range) = self.demand.lock().next_range(wal.header.sequence, STEP, end) else { return false };
        let file = open_cached(&self.files, wal);
        if end == wal.header.file_len
            && self.files.gate.is_open(Backlog::HIGH)
            && std::env::var_os("C_A").is_none()
        {
            let mut piece = vec![0; 256 << 10];
            return file
                .is_ok_and(|file| range.step_by(256 << 10).all(|at| file.read_at(&mut piece, at).is_ok()));
        }
        file.and_then(|file| load(&self.files.gate, Backlog::HIGH, file.as_ref(), &mut iter::once(range)))
            .is_ok()
    }
}
