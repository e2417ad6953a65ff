//! The logs whose padding the flusher has yet to cut off.

use std::{collections::HashMap, sync::Arc};

use ottla_records::LogId;
use ottla_storage::Log;
use parking_lot::Mutex;

use crate::log::LocalLog;

/// The logs whose active segments may be padded. A log is added and removed under its write lock.
#[derive(Debug)]
pub(crate) struct PaddedLogs {
    logs: Mutex<HashMap<LogId, Arc<LocalLog>>>,
    /// Each of them has one more open file, and up to a block of memory.
    max: usize,
}

impl PaddedLogs {
    pub(crate) fn new(max: usize) -> Self {
        Self { logs: Mutex::default(), max }
    }

    /// Returns `false` if there are too many. The log is then written through the page cache.
    pub(super) fn add(&self, log: &Arc<LocalLog>) -> bool {
        let mut logs = self.logs.lock();
        let has_space = logs.len() < self.max || logs.contains_key(&log.id());
        if has_space {
            logs.insert(log.id(), log.clone());
        }
        has_space
    }

    pub(super) fn remove(&self, log: LogId) {
        self.logs.lock().remove(&log);
    }

    pub(super) fn all(&self) -> Vec<Arc<LocalLog>> {
        self.logs.lock().values().cloned().collect()
    }
}
