//! Divides logs and memory among the cleaner threads, and remembers the logs whose compaction has failed.

use std::{collections::HashMap, time::Duration};

use ottla_records::LogId;
use ottla_storage::conditions::Case;
use parking_lot::{Condvar, Mutex};

use super::round::BUFFER_BYTES;

/// The cleaner threads.
pub(crate) struct CleanerTeam {
    /// How many there are.
    pub(crate) size: usize,
    /// The memory for the keys of all of them.
    map_bytes: usize,
    pub(super) failed: Mutex<HashMap<LogId, Failure>>,
    usage: Mutex<Usage>,
    returned: Condvar,
}

#[derive(Default)]
struct Usage {
    /// How many cleaners have a share or wait for one.
    cleaners: usize,
    /// The sum of their shares.
    bytes: usize,
}

/// The memory for the keys and the buffers of one round.
pub(super) struct MemoryShare<'a> {
    team: &'a CleanerTeam,
    bytes: usize,
}

/// The error of the latest visit to a log.
pub(super) struct Failure {
    pub(super) at: Duration,
    pub(super) case: Case,
}

impl CleanerTeam {
    /// The team gets fewer threads than wanted if their buffers would take more than half of the memory.
    pub(crate) fn new(wanted: usize, map_bytes: usize) -> Self {
        let size = wanted.min(map_bytes / (2 * BUFFER_BYTES)).max(1);
        Self { size, map_bytes, failed: Mutex::default(), usage: Mutex::default(), returned: Condvar::new() }
    }

    /// The number of the one thread that cleans a log.
    pub(super) fn cleaner_of(&self, log: LogId) -> usize {
        (log.0 % self.size as u64) as usize
    }

    /// Waits for the memory of a round. A cleaner that works alone gets all of it, and several get equal shares.
    pub(super) fn share(&self) -> MemoryShare<'_> {
        // One thread's buffers are not part of the memory for keys.
        let all = self.map_bytes + BUFFER_BYTES;
        let mut usage = self.usage.lock();
        usage.cleaners += 1;
        self.returned.wait_while(&mut usage, |usage| usage.bytes + all / usage.cleaners > all);
        let bytes = all / usage.cleaners;
        usage.bytes += bytes;
        // The shares of those that still wait may have become smaller.
        self.returned.notify_all();
        MemoryShare { team: self, bytes }
    }
}

impl MemoryShare<'_> {
    /// The memory for keys.
    pub(super) fn map_bytes(&self) -> usize {
        self.bytes - BUFFER_BYTES
    }

    /// Keeps this many bytes for keys, and gives the rest back to the team.
    pub(super) fn keep(&mut self, map_bytes: usize) {
        self.give_back(self.map_bytes().saturating_sub(map_bytes), 0);
    }

    fn give_back(&mut self, bytes: usize, cleaners: usize) {
        let mut usage = self.team.usage.lock();
        usage.bytes -= bytes;
        usage.cleaners -= cleaners;
        self.bytes -= bytes;
        self.team.returned.notify_all();
    }
}

impl Drop for MemoryShare<'_> {
    fn drop(&mut self) {
        self.give_back(self.bytes, 1);
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_lone_cleaner_gets_all_memory_and_busy_ones_share_it() {
        let team = CleanerTeam::new(4, 60 * MIB);
        let mut first = team.share();
        assert_eq!(first.map_bytes(), 60 * MIB);
        thread::scope(|scope| {
            let second = scope.spawn(|| team.share());
            while team.usage.lock().cleaners < 2 {
                thread::yield_now();
            }
            assert_eq!(team.usage.lock().bytes, 64 * MIB, "the second one waits");
            first.keep(10 * MIB);
            let second = second.join().unwrap();
            drop(first);
            assert_eq!([second.map_bytes(), team.share().map_bytes()], [28 * MIB; 2]);
        });
        assert_eq!(team.share().map_bytes(), 60 * MIB);
    }
}
