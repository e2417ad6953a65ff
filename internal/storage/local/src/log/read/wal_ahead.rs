//! Loads the WAL files that consumers [want as a whole](super::wal_demand). If an error matters, a read meets it again.

use std::iter;

use ottla_records::LogId;
use ottla_storage_files::{
    disk::{PIECE, is_cached},
    wal::WalFile,
};

use super::{
    readers::Readers,
    wal_run::{by_file, load, open_cached, range_of},
};
use crate::{log::view::TailEntry, schedule::Urgency};

/// How many bytes are loaded at a time, before other readers get their turn.
const STEP: u64 = 1 << 20;
/// After this many steps, a response ends with the present file. More would delay other readers.
const STEPS_MAX: usize = 8;

impl Readers {
    /// Counts the run that a consumer is about to read, and loads those of its files that are wanted. May shorten the run.
    pub(super) fn load_wanted_files(&self, log: LogId, run: &mut Vec<TailEntry>) {
        let mut steps = 0;
        let mut batches = 0;
        for group in by_file(run) {
            batches += group.len();
            steps += if group[0].bytes.is_none() { self.load_if_wanted(log, group) } else { 0 };
            if steps >= STEPS_MAX {
                break;
            }
        }
        run.truncate(batches);
    }

    /// Loads one step of a file before consumers reach it.
    pub(super) fn read_sealed_ahead(&self, sequence: u64) {
        if self.files.sealed.wal_file(sequence).is_ok_and(|wal| self.load_step(&wal, wal.header.file_len)) {
            self.queue.lock().sealed_ahead.push_front(sequence);
        }
    }

    /// Counts batches of one file, and returns how many steps of it were loaded.
    fn load_if_wanted(&self, log: LogId, group: &[TailEntry]) -> usize {
        let wal = &group[0].wal;
        let bytes = group.iter().map(|entry| u64::from(entry.len)).sum();
        let sequence = wal.header.sequence;
        if self.demand.lock().note(log, sequence, wal.header.file_len, bytes) {
            let later = sequence.saturating_add(self.run_files as u64);
            self.demand.lock().want(later);
            let mut queue = self.queue.lock();
            queue.sealed_ahead.truncate(2 * self.run_files);
            queue.sealed_ahead.push_back(later);
            self.wake.notify_one();
        }
        // The page cache must not get the part of the active file that is yet to be written.
        let end = self.files.sealed.get(sequence).map_or(range_of(group).end, |sealed| sealed.len);
        iter::from_fn(|| self.load_step(wal, end).then_some(())).count()
    }

    /// Returns `false` if nothing before position `end` is left to load.
    fn load_step(&self, wal: &WalFile, end: u64) -> bool {
        let Some(range) = self.demand.lock().next_range(wal.header.sequence, STEP, end) else { return false };
        let (Ok(file), scheduler) = (open_cached(&self.files, wal), &self.files.scheduler) else {
            return false;
        };
        if is_cached(file.as_ref(), range.clone()) {
            return true;
        }
        if end < wal.header.file_len || scheduler.paces(Urgency::AWAITED) {
            return load(scheduler, Urgency::AWAITED, file.as_ref(), &mut iter::once(range)).is_ok();
        }
        // Plain reads start the kernel's read-ahead. Its large pages save more than the copy costs.
        let mut piece = vec![0; PIECE];
        range.step_by(PIECE).all(|at| file.read_at(&mut piece, at).is_ok())
    }
}
