//! The state that the reviews of [unread records](crate::lag::review) share with the requests of clients.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    time::Duration,
};

use ottla_records::{LogId, Offset};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::consumers::fetch_positions::POSITION_BYTES;

/// How long a consumer waits for the count of its loss.
pub(crate) const REVIEW_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Reviews {
    /// Whether the last review has succeeded in time. It is sent after each one.
    pub(crate) is_working: watch::Sender<bool>,
    /// For each log that has lost records, the start up to which the losses are counted.
    pub(crate) counted: Mutex<HashMap<LogId, Offset>>,
    /// The memory for the history of groups, and for the positions of fetches.
    pub(crate) bytes_max: usize,
    pub(crate) bytes: AtomicUsize,
    /// How many reviews were requested, and how many of these requests a finished review has served.
    requests: AtomicU64,
    pub(crate) served: watch::Sender<u64>,
    /// Whether a topic or a reader has appeared that the disk limit must know.
    pub(crate) are_holds_outdated: AtomicBool,
    /// Whether the next review must also tell retention and compaction who waits.
    pub(crate) are_all_holds_wanted: AtomicBool,
}

impl Reviews {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let (is_working, counted, bytes, requests, served, are_holds_outdated, are_all_holds_wanted) =
            Default::default();
        Self {
            is_working,
            counted,
            bytes_max,
            bytes,
            requests,
            served,
            are_holds_outdated,
            are_all_holds_wanted,
        }
    }

    /// The most fetch positions to keep.
    pub(crate) fn positions_max(&self) -> usize {
        self.bytes_max / 4 / POSITION_BYTES
    }

    pub(crate) fn counted(&self, log: LogId) -> Offset {
        self.counted.lock().get(&log).copied().unwrap_or(Offset::ZERO)
    }

    /// Makes the next review due at once. Returns the number of this request.
    pub(crate) fn request(&self) -> u64 {
        self.requests.fetch_add(1, Ordering::AcqRel) + 1
    }

    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Acquire)
    }
}
