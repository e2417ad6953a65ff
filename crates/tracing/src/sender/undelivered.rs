//! Handles events that Kafka does not accept.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use ottla_client::{Error, ErrorKind, Record, Written};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::sleep};
use tracing::Level;

use super::LEVEL_HEADER;
use crate::{clock, fallback::Outlet, shared_sink::SharedSink};

/// The shortest time between two warnings of the sink itself.
const NOTICE_EVERY: Duration = Duration::from_secs(60);
/// The target of the sink's own events.
pub(super) const TARGET: &str = "ottla_tracing";

/// Handles events that Kafka does not accept. The client reports failures here, on the sink's thread.
pub(super) struct Undelivered {
    shared: Arc<SharedSink>,
    outlet: Mutex<Outlet>,
    /// The error of the last failed event, until it was read.
    trouble: Mutex<Option<Error>>,
    noticed: Mutex<Option<Instant>>,
    /// Counts the events that were sent to find out whether Kafka works again.
    probes: Progress,
    refused: Refused,
}

/// Records that Kafka refused because of other records in their batch. They will be sent again.
#[derive(Default)]
pub(super) struct Refused {
    records: Mutex<VecDeque<Record>>,
    pushed: Notify,
    progress: Progress,
    /// Counts records that were refused again after a retry. A broker may not report all invalid records at
    /// once.
    repeated: AtomicU64,
}

impl Refused {
    pub(super) fn push(&self, record: Record, is_repeated: bool) {
        self.progress.begin();
        self.repeated.fetch_add(is_repeated.into(), Ordering::Relaxed);
        self.records.lock().push_back(record);
        self.pushed.notify_one();
    }

    pub(super) fn is_any(&self) -> bool {
        !self.records.lock().is_empty()
    }

    /// Removes and returns the oldest record. The caller must report to `progress` when it has handled the
    /// record.
    pub(super) fn pop(&self) -> Option<Record> {
        self.records.lock().pop_front()
    }

    /// Waits until there may be a record.
    pub(super) async fn something(&self) {
        self.pushed.notified().await;
    }

    pub(super) fn progress(&self) -> &Progress {
        &self.progress
    }

    pub(super) fn repeated(&self) -> u64 {
        self.repeated.load(Ordering::Relaxed)
    }
}

/// Counts how many events were started, and how many of them have finished.
#[derive(Default)]
pub(super) struct Progress {
    begun: AtomicU64,
    ended: AtomicU64,
}

impl Progress {
    pub(super) fn begin(&self) {
        self.begun.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn end(&self) {
        self.ended.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn begun(&self) -> u64 {
        self.begun.load(Ordering::Relaxed)
    }

    /// Waits until this many have finished.
    pub(super) async fn reaches(&self, ended: u64) {
        while self.ended.load(Ordering::Relaxed) < ended {
            sleep(Duration::from_millis(1)).await;
        }
    }
}

impl Undelivered {
    pub(super) fn new(shared: Arc<SharedSink>, outlet: Outlet) -> Self {
        Self {
            shared,
            outlet: Mutex::new(outlet),
            trouble: Mutex::new(None),
            noticed: Mutex::new(None),
            probes: Progress::default(),
            refused: Refused::default(),
        }
    }

    pub(super) fn probes(&self) -> &Progress {
        &self.probes
    }

    pub(super) fn refused(&self) -> &Refused {
        &self.refused
    }

    /// Whether the fallback would accept something now.
    pub(super) fn is_able(&self, now: Instant) -> bool {
        self.outlet.lock().is_able(now)
    }

    /// Handles a record that the client has accepted but failed to deliver. `is_repeated` says whether it
    /// came from [`Refused`].
    pub(super) fn failed(&self, record: Record, error: Error, is_repeated: bool) {
        if is_refused_because_of_another(&record, &error) {
            return self.refused.push(record, is_repeated);
        }
        self.divert_record(&record);
        // An invalid record, or one that ran out of time, does not mean that Kafka has a problem.
        if !matches!(error.kind(), ErrorKind::InvalidRecord | ErrorKind::Closed) {
            *self.trouble.lock() = Some(error);
        }
    }

    /// Removes and returns the last error, if Kafka has failed since the last call.
    pub(super) fn trouble(&self) -> Option<Error> {
        self.trouble.lock().take()
    }

    /// Writes the event of a record to the fallback, like [`divert`](Self::divert).
    pub(super) fn divert_record(&self, record: &Record) {
        self.divert(level_of(record), record.value.as_deref().unwrap_or_default());
    }

    /// Writes an event to the fallback. If that fails, counts it as lost.
    pub(super) fn divert(&self, level: Level, value: &[u8]) {
        let mut outlet = self.outlet.lock();
        let is_written = outlet.takes(level) && outlet.write(value, now());
        drop(outlet);
        self.shared.queue.count(|counts| {
            let count = if is_written { &mut counts.fallback } else { &mut counts.lost };
            count[level] += 1;
        });
    }

    /// Logs a warning of the sink itself, at most once a minute. It goes to the program's other `tracing`
    /// layers and to the fallback.
    pub(super) fn warn(&self, message: &str) {
        let now = now();
        {
            let mut noticed = self.noticed.lock();
            if noticed.is_some_and(|last| now.saturating_duration_since(last) < NOTICE_EVERY) {
                return;
            }
            *noticed = Some(now);
        }
        tracing::warn!(target: TARGET, "{message}");
        self.shared.encoder.own(Level::WARN, TARGET, message, &[], clock::wall(), |entry| {
            self.outlet.lock().write(entry.value, now);
        });
    }
}

/// Whether a record failed only because another record in its batch is invalid. In that case, Kafka works.
///
/// A record has a partition once it is in a batch. If it failed before that, its topic is unknown.
pub(super) fn is_refused_because_of_another(record: &Record, error: &Error) -> bool {
    let kind = error.kind();
    let written = error.written();
    kind == ErrorKind::Retriable && written == Some(Written::No) && record.partition.is_some()
}

/// The current time, from tokio's clock.
pub(super) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// The level of the event in a record.
fn level_of(record: &Record) -> Level {
    let header = record.headers.iter().find(|header| &*header.name == LEVEL_HEADER);
    let name = header.and_then(|header| header.value.as_deref());
    let level = name.and_then(|name| std::str::from_utf8(name).ok()?.parse().ok());
    // Every record has a level.
    level.unwrap_or(Level::ERROR)
}

/// The value of the header `level`.
pub(super) fn level_value(level: Level) -> Bytes {
    Bytes::from_static(level.as_str().as_bytes())
}
