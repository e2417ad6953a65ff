//! Rule 1 for a pattern that matches nothing yet: remembers the consumers that wait for it outside of their groups.
//!
//! librdkafka joins a classic group only when a topic matches. Until then, it asks for all topics from time to time.

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_records::LogId;
use parking_lot::Mutex;

use super::PURGE_INTERVAL;
use crate::consumers::fetch_positions::Fetcher;

/// The longest pause that librdkafka allows between two such questions.
const WAIT_TIME: Duration = Duration::from_secs(3600);
/// About how much memory a waiting consumer takes, without its group's id.
const WAIT_BYTES: usize = 96;

#[derive(Default)]
pub(crate) struct Patterns {
    waits: Mutex<Waits>,
    bytes_max: usize,
}

#[derive(Default)]
struct Waits {
    /// By group. The consumer that began first counts.
    all: HashMap<Arc<str>, Wait>,
    bytes: usize,
    purged_at: Duration,
}

#[derive(Clone, Copy)]
struct Wait {
    fetcher: Fetcher,
    /// The newest log of any topic when the consumer began to wait.
    newest_log: LogId,
    until: Duration,
}

impl Patterns {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(crate) fn add(&self, group: &Arc<str>, fetcher: Fetcher, newest_log: LogId, now: Duration) {
        let waits = &mut *self.waits.lock();
        if now >= waits.purged_at + PURGE_INTERVAL {
            waits.all.retain(|_, it| now < it.until);
            waits.bytes = waits.all.keys().map(|it| WAIT_BYTES + it.len()).sum();
            waits.purged_at = now;
        }
        let wait = Wait { fetcher, newest_log, until: now + WAIT_TIME };
        match waits.all.get_mut(group) {
            Some(known) if newest_log <= known.newest_log => *known = wait,
            None if waits.bytes < self.bytes_max => {
                waits.bytes += WAIT_BYTES + group.len();
                waits.all.insert(group.clone(), wait);
            }
            _ => {}
        }
    }

    /// Ends the wait of a group. Returns the client, and the newest log that is older than its wait.
    pub(crate) fn take(&self, group: &str, now: Duration) -> Option<(Fetcher, LogId)> {
        self.waits.lock().all.remove(group).filter(|it| now < it.until).map(|it| (it.fetcher, it.newest_log))
    }
}
