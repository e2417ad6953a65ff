//! The zeros at the end of an active segment that is written past the page cache, and the logs that have them.
//!
//! The flusher cuts them off soon after the last such write, so that other programs find only whole batches.

use std::{collections::HashMap, io, sync::Arc};

use ottla_records::LogId;
use ottla_storage::{BLOCK, DiskFile, Log};
use parking_lot::Mutex;

use crate::log::LocalLog;

/// The end of a padded segment. The lock of the log's files guards it.
#[derive(Debug, Default)]
pub(crate) struct Padding {
    /// Where the batches of the latest write end. They may not be published yet.
    pub(super) start: u64,
    /// The file has at least this length.
    pub(super) file_len: u64,
    /// The bytes between the last whole block and `start`, unless the latest write went through the page cache.
    pub(super) last_block: Option<Vec<u8>>,
    /// Whether the segment was written past the page cache since the flusher last looked.
    pub(super) is_in_use: bool,
}

/// The logs whose active segments may be padded. A log is added and removed under the lock of its files.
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

/// Whether a file of this length has only zeros from a position on.
pub fn is_padding(file: &dyn DiskFile, from: u64, len: u64) -> io::Result<bool> {
    let mut bytes = [0; BLOCK];
    for at in (from..len).step_by(BLOCK) {
        let read = file.read_at(&mut bytes[..(len - at).min(BLOCK as u64) as usize], at)?;
        if bytes[..read].iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}
