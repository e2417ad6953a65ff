//! What the cleaner threads share: the division of logs and memory, and the logs whose compaction fails.

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_records::LogId;
use parking_lot::Mutex;
use tokio::sync;

use super::round::BUFFER_BYTES;

/// The cleaner threads.
pub(crate) struct CleanerTeam {
    /// How many there are.
    pub(crate) size: usize,
    /// The memory for the keys of all of them.
    pub(super) map_bytes: usize,
    /// Held by the one cleaner that has borrowed the memory for a batch with an unusually large codec window.
    pub(super) large_loan: Arc<sync::Mutex<()>>,
    pub(super) failed: Mutex<HashMap<LogId, Failure>>,
}

/// The error of the latest visit to a log.
pub(super) struct Failure {
    pub(super) at: Duration,
    pub(super) why: Arc<str>,
}

impl CleanerTeam {
    /// Has fewer threads than wanted if their buffers would take more than half of the memory.
    pub(crate) fn new(wanted: usize, map_bytes: usize) -> Self {
        let size = wanted.min(map_bytes / (2 * BUFFER_BYTES)).max(1);
        Self { size, map_bytes, large_loan: Arc::default(), failed: Mutex::default() }
    }

    /// The number of the one thread that cleans a log.
    pub(super) fn cleaner_of(&self, log: LogId) -> usize {
        (log.0 % self.size as u64) as usize
    }

    /// The memory for the keys of one round. The buffers of the further threads take a part of the keys' memory.
    pub(super) fn map_bytes_each(&self) -> usize {
        (self.map_bytes - (self.size - 1) * BUFFER_BYTES) / self.size
    }
}
