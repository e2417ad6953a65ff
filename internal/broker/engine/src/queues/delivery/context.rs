//! The parts that delivery uses, and its reports of records that are too large for the memory budget.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_records::{LogId, TimestampMs, TopicId};
use ottla_storage::RouteRow;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use super::{agenda::Additions, producers::Producers};
use crate::{
    Catalog, Controller, Env, WaitingRecords,
    queues::Queues,
    records::{RecordReader, RecordWriter},
    transactions::Transactions,
};

/// Passes dead letters and scheduled records on to their topics.
pub struct Delivery {
    pub(super) env: Arc<Env>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) waiting: Arc<WaitingRecords>,
    pub(super) controller: Arc<Controller>,
    pub(super) queues: Arc<Queues>,
    pub(super) reader: RecordReader,
    pub(super) writer: Arc<RecordWriter>,
    /// Held from reading pending records until deleting them, because SQLite reuses their numbers. It is closed when the broker stops.
    pub(super) appending: Semaphore,
    /// Held while dead letters are sent again, so that two requests do not send the same ones.
    pub(super) resending: tokio::sync::Mutex<()>,
    /// Tells that a window with dead records was dropped.
    pub(super) lost_window: Notify,
    pub(super) additions: Additions,
    pub(super) producers: Producers,
    /// The routes whose owner may not read the first letter's copy, each with that letter's due time and source topic.
    pub(super) denied_copies: Mutex<BTreeMap<RouteRow, (TimestampMs, String)>>,
    oversized: Mutex<BTreeMap<Arc<str>, Oversized>>,
    /// The open dead letters so far, by the queue and the log.
    pub(super) tallies: Mutex<BTreeMap<(Arc<str>, LogId), Tally>>,
    pub(super) incoming_page: Mutex<IncomingPage>,
}

/// The topic and the number of the page of waiting records that an undelete is sending, and its text so far.
type IncomingPage = (Option<(TopicId, i64)>, Vec<u8>);

/// A count of open dead letters in one partition.
#[derive(Clone, Copy)]
pub(super) struct Tally {
    /// It is valid only for the stored mark with this hash, and while the open letters begin at `start`.
    pub(super) mark_hash: u64,
    pub(super) start: i64,
    /// The next offset to read.
    pub(super) next: i64,
    pub(super) letters: u64,
    pub(super) newest: Option<TimestampMs>,
}

/// The report of a topic's oversized record.
struct Oversized {
    bytes: usize,
    text: String,
    /// The monotonic time at which the report ends.
    until: Duration,
}

impl Delivery {
    pub(crate) fn new(
        controller: Arc<Controller>,
        queues: Arc<Queues>,
        reader: RecordReader,
        writer: Arc<RecordWriter>,
        transactions: Arc<Transactions>,
    ) -> Self {
        Self {
            env: controller.env.clone(),
            catalog: controller.catalog.clone(),
            waiting: controller.waiting.clone(),
            controller,
            queues,
            reader,
            writer,
            appending: Semaphore::new(1),
            resending: Default::default(),
            lost_window: Notify::new(),
            additions: Additions::default(),
            producers: Producers::new(transactions),
            denied_copies: Mutex::default(),
            oversized: Mutex::default(),
            tallies: Mutex::default(),
            incoming_page: Mutex::default(),
        }
    }

    /// The topics whose scheduled records or dead letters this broker cannot pass on because of their size, each with a description.
    pub(crate) fn oversized_records(&self) -> Vec<(Arc<str>, String)> {
        let now = self.env.clock.monotonic();
        let topics = self.catalog.topics();
        let reports = self.oversized.lock();
        let current = reports.iter().filter(|(topic, it)| it.until > now && topics.named(topic).is_some());
        current.map(|(topic, it)| (topic.clone(), it.text.clone())).collect()
    }

    /// Reports a record for `lifetime`, unless the topic's report names a larger one. Each attempt renews the report.
    pub(super) fn note_oversized(&self, topic: &Arc<str>, bytes: usize, text: String, lifetime: Duration) {
        let now = self.env.clock.monotonic();
        let mut reports = self.oversized.lock();
        reports.retain(|_, it| it.until > now);
        if reports.get(topic).is_none_or(|known| known.bytes <= bytes) {
            reports.insert(topic.clone(), Oversized { bytes, text, until: now + lifetime });
        }
    }
}
