//! Serves the stored offsets and groups as the records of `__consumer_offsets`, for lag monitors.
//!
//! The topic exists only in a temporary file of its leader. A reader's request starts a *scan*, which compares the store with
//! the records and appends the differences. So commits do no work for the topic, and brokers need not talk to each other.
//!
//! | module | contents |
//! |---|---|
//! | `format` | Kafka's keys and values; `metadata` derives those of a stored group |
//! | `extent` | the offsets of one leader epoch |
//! | `published` | the records of that epoch, in the file |
//! | `log` | those records as a [`Log`] |
//! | `scan` | one comparison with the store |

mod extent;
mod format;
mod log;
mod metadata;
mod published;
mod scan;

use std::{sync::Arc, time::Duration};

use ottla_storage::Log;
use tokio::time::{Instant, timeout};

use self::extent::Extent;
pub(crate) use self::log::OffsetsLog;
use crate::{Catalog, Controller, Env, services::periodic};

/// A pause is this many times as long as the scan before it, which limits the load on the store.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a request waits for a scan. It then gets the records that exist so far.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The topic has a reader for this long after a request for records.
const READER_TIMEOUT: Duration = Duration::from_secs(10);

pub struct OffsetsTopic {
    pub(crate) env: Arc<Env>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) controller: Arc<Controller>,
    pub(crate) log: Arc<OffsetsLog>,
}

impl OffsetsTopic {
    /// Whether this is the log of `__consumer_offsets`, which advances only when a reader [refreshes](Self::refresh) it.
    pub fn needs_refresh(&self, log: &Arc<dyn Log>) -> bool {
        log.id() == self.log.id()
    }

    /// Brings a log up to date, if it [needs that](Self::needs_refresh).
    pub async fn refresh(self: &Arc<Self>, log: &Arc<dyn Log>) {
        if self.needs_refresh(log) {
            self.begin_refresh(log);
            self.await_scan().await;
        }
    }

    /// Like [`refresh`](Self::refresh), but does not wait.
    pub fn begin_refresh(self: &Arc<Self>, log: &Arc<dyn Log>) {
        if self.needs_refresh(log) {
            *self.log.read_at.lock() = Some(Instant::now());
            self.begin_scan(log);
        }
    }

    /// Like [`refresh`](Self::refresh), for a client that asks only for the end of the log. While the log has no reader, this
    /// reserves offsets instead of scanning.
    pub async fn refresh_end(self: &Arc<Self>, log: &Arc<dyn Log>) {
        if !self.needs_refresh(log) {
            return;
        }
        let has_reader = self.log.read_at.lock().is_some_and(|it| it.elapsed() < READER_TIMEOUT);
        if has_reader {
            self.begin_scan(log);
            self.await_scan().await;
        }
        let Ok(extent) = self.log.extent().map(|it| *it) else { return };
        let is_current = has_reader && extent.is_scanned;
        if !is_current && (extent.start < extent.end || self.may_have_groups().await) {
            self.log.change_extent(extent.epoch, Extent::reserve);
        }
    }

    async fn may_have_groups(&self) -> bool {
        let first = timeout(WAIT_MAX, self.env.storage.groups().list_groups(None, 1)).await;
        !matches!(first, Ok(Ok(groups)) if groups.is_empty())
    }

    async fn await_scan(&self) {
        drop(timeout(WAIT_MAX, self.log.next_scan.lock()).await);
    }

    /// Starts a scan if one is due.
    fn begin_scan(self: &Arc<Self>, log: &Arc<dyn Log>) {
        if let Some(epoch) = self.env.ownership.leader_epoch_of(log)
            && let Ok(mut next) = self.log.next_scan.clone().try_lock_owned()
            && next.is_none_or(|(scanned, due)| scanned != epoch || due <= Instant::now())
        {
            let topic = self.clone();
            tokio::spawn(async move {
                let begun = Instant::now();
                topic.scan(epoch).await;
                let pause = (begun.elapsed() * PAUSE_FACTOR).clamp(periodic::OFFSETS_TOPIC_SCAN, PAUSE_MAX);
                *next = Some((epoch, Instant::now() + pause));
            });
        }
    }
}
