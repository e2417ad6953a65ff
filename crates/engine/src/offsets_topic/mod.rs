//! Serves the stored offsets and groups as the records of `__consumer_offsets`, for lag monitors.
//!
//! The topic exists only in the memory of its leader. A reader's request starts a *scan*, which compares the store with
//! the records and appends the differences. So commits do no work for the topic, and brokers need not talk to each other.
//!
//! | module | contents |
//! |---|---|
//! | `format` | Kafka's keys and values |
//! | `published` | the records of one leader epoch, within a memory limit |
//! | `log` | those records as a [`Log`] |
//! | `scan` | one comparison with the store |

mod format;
mod log;
mod published;
mod scan;

use std::{sync::Arc, time::Duration};

use ottla_storage::Log;
use tokio::time::{Instant, timeout};

pub(crate) use self::{
    format::{GroupMetadata, MemberMetadata, assignment, subscription},
    log::OffsetsLog,
};
use crate::Broker;

/// The shortest pause between two scans. `__consumer_offsets` wakes no reader, so a reader must ask again after this time.
pub const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// A pause is this many times as long as the scan before it, which limits the load on the store.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a request waits for a scan. It then gets the records that exist so far.
const WAIT_MAX: Duration = Duration::from_secs(5);

impl Broker {
    /// Whether this is the log of `__consumer_offsets`, which advances only when a reader [refreshes](Self::refresh) it.
    pub fn needs_refresh(&self, log: &Arc<dyn Log>) -> bool {
        log.id() == self.offsets_log.id()
    }

    /// Brings a log up to date, if it [needs that](Self::needs_refresh).
    pub async fn refresh(self: &Arc<Self>, log: &Arc<dyn Log>) {
        if self.needs_refresh(log) {
            self.begin_refresh(log);
            drop(timeout(WAIT_MAX, self.offsets_log.next_scan.lock()).await);
        }
    }

    /// Like [`refresh`](Self::refresh), but does not wait.
    pub fn begin_refresh(self: &Arc<Self>, log: &Arc<dyn Log>) {
        if self.needs_refresh(log)
            && let Some(epoch) = self.leader_epoch_of(log)
            && let Ok(mut next) = self.offsets_log.next_scan.clone().try_lock_owned()
            && next.is_none_or(|(scanned, due)| scanned != epoch || due <= Instant::now())
        {
            let broker = self.clone();
            tokio::spawn(async move {
                let begun = Instant::now();
                scan::run(&broker, epoch).await;
                let pause = (begun.elapsed() * PAUSE_FACTOR).clamp(REFRESH_INTERVAL, PAUSE_MAX);
                *next = Some((epoch, Instant::now() + pause));
            });
        }
    }
}
