//! Rule 3: a connection whose records are gone gets the first record that exists, when it asks for the end.
//!
//! A reset begins with a fetch below the start of a log, or at a position of a deleted topic. The connection's next successful fetch ends it.
//!
//! A longer new topic has that position too. So the broker refuses it once, on each connection that was reading the deleted topic.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use ottla_health::consumers::DAY_MS;
use ottla_records::{LogId, Offset};
use ottla_storage::Log;
use parking_lot::Mutex;

use crate::Topic;

/// Java's consumer resets at its next poll, which may take `max.poll.interval.ms`.
const RESET_TIME: Duration = Duration::from_secs(300);
/// How long after a successful fetch in a new topic librdkafka may repeat its question. It pauses for half a second.
const REPEAT_TIME: Duration = Duration::from_secs(5);
/// A request for the end that follows one for the start within this time is a question for both bounds.
const BOUNDS_TIME: Duration = Duration::from_secs(1);
const DELETED_TIME: Duration = Duration::from_millis(DAY_MS as u64);
/// About how much memory a deleted partition, a connection's offset and its reset take together.
const ENTRY_BYTES: usize = 320;

/// The part that all connections share.
#[derive(Debug, Default)]
pub struct Resets {
    /// The ends of deleted partitions and the times of their deletion, by the names of their logs.
    deleted: Mutex<HashMap<Arc<str>, (Offset, Duration)>>,
    /// The numbers of offsets and resets that all connections hold.
    offsets: AtomicUsize,
    resets: AtomicUsize,
    /// The most deleted partitions, offsets and resets, each.
    len_max: usize,
}

/// Where one connection reads, and its resets.
#[derive(Debug)]
pub struct ConnectionReads {
    shared: Arc<Resets>,
    /// The offset of the last successful fetch in each log.
    offsets: HashMap<LogId, Option<Offset>>,
    /// The last log of each name.
    logs: HashMap<Arc<str>, LogId>,
    resets: HashMap<LogId, Reset>,
}

#[derive(Debug)]
struct Reset {
    until: Duration,
    /// Whether the consumer may ask again after it has fetched.
    may_repeat: bool,
    asked_for_start_at: Option<Duration>,
}

impl Resets {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { len_max: bytes_max / ENTRY_BYTES, ..Self::default() }
    }

    pub(crate) fn note_deleted(&self, topics: &[Arc<Topic>], now: Duration) {
        let mut deleted = self.deleted.lock();
        for log in topics.iter().flat_map(|it| &it.partitions).take(self.len_max) {
            // Only the leader knows the end.
            let end = Some(log.bounds().high_watermark).filter(|it| it.0 >= 0).unwrap_or(Offset(i64::MAX));
            let (known_end, at) = deleted.entry(log.name()).or_insert((end, now));
            *known_end = end.max(*known_end);
            *at = now;
        }
        let mut age_max = DELETED_TIME;
        while deleted.len() > self.len_max {
            deleted.retain(|_, (_, at)| now < *at + age_max);
            age_max /= 2;
        }
    }

    /// An undelete has brought the old records back, so the old positions are right.
    pub(crate) fn note_restored(&self, topic: &Topic) {
        let mut deleted = self.deleted.lock();
        topic.partitions.iter().for_each(|log| _ = deleted.remove(&log.name()));
    }

    /// Whether a topic of this log's name was deleted at this time or later, as far as the broker remembers.
    pub fn was_deleted_since(&self, log: &dyn Log, time: Duration) -> bool {
        self.deleted.lock().get(&log.name()).is_some_and(|(_, at)| *at >= time)
    }

    fn reserve(&self, count: &AtomicUsize) -> bool {
        count
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |it| (it < self.len_max).then_some(it + 1))
            .is_ok()
    }

    fn deleted_had(&self, log: &dyn Log, offset: Offset, now: Duration) -> bool {
        let deleted = self.deleted.lock();
        offset.0 > 0
            && deleted.get(&log.name()).is_some_and(|(end, at)| offset <= *end && now < *at + DELETED_TIME)
    }
}

impl ConnectionReads {
    pub fn new(shared: Arc<Resets>) -> Self {
        Self { shared, offsets: HashMap::new(), logs: HashMap::new(), resets: HashMap::new() }
    }

    /// Call it when a fetch arrives. Returns whether the fetch continues at the connection's position in a deleted topic.
    pub fn note_fetch(&mut self, log: &dyn Log, offset: Offset, now: Duration) -> bool {
        if self.offsets.contains_key(&log.id()) {
            return false;
        }
        self.add(log).is_some_and(|old| offset >= old && self.shared.deleted_had(log, offset, now))
    }

    pub fn note_success(&mut self, log: LogId, offset: Offset, now: Duration) {
        self.offsets.entry(log).and_modify(|it| *it = Some(offset));
        match self.resets.get_mut(&log) {
            Some(reset) if reset.may_repeat && now < reset.until => {
                reset.until = reset.until.min(now + REPEAT_TIME)
            }
            Some(_) => self.end_reset(log),
            None => {}
        }
    }

    /// `may_repeat` tells whether the library asks for the end again if a rebalance overtakes the answer.
    pub fn note_out_of_range(&mut self, log: &dyn Log, offset: Offset, may_repeat: bool, now: Duration) {
        self.end_reset(log.id());
        let has_read = matches!(self.offsets.get(&log.id()), Some(Some(_)));
        let is_old = !has_read && self.shared.deleted_had(log, offset, now);
        let is_lost = (Offset::ZERO..log.bounds().log_start).contains(&offset);
        if (is_old || is_lost) && self.shared.reserve(&self.shared.resets) {
            let reset =
                Reset { until: now + RESET_TIME, may_repeat: may_repeat && is_old, asked_for_start_at: None };
            self.resets.insert(log.id(), reset);
        }
    }

    pub fn note_question_for_start(&mut self, log: LogId, now: Duration) {
        if let Some(reset) = self.resets.get_mut(&log) {
            reset.asked_for_start_at = Some(now);
        }
    }

    /// Returns whether the question belongs to a reset. `may_be_bound` tells whether it can be half of a question for both bounds.
    pub fn note_question_for_end(&mut self, log: &dyn Log, may_be_bound: bool, now: Duration) -> bool {
        // The consumer chooses a new position, so it has none in a deleted topic.
        if !self.offsets.contains_key(&log.id()) && self.logs.contains_key(&log.name()) {
            self.add(log);
        }
        let Some(reset) = self.resets.get_mut(&log.id()) else { return false };
        let is_bound =
            reset.asked_for_start_at.take_if(|_| may_be_bound).is_some_and(|at| now <= at + BOUNDS_TIME);
        !is_bound && now < reset.until
    }

    fn end_reset(&mut self, log: LogId) {
        if self.resets.remove(&log).is_some() {
            self.shared.resets.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Begins to follow a log, if there is memory. Returns the connection's offset in the previous log of its name.
    fn add(&mut self, log: &dyn Log) -> Option<Offset> {
        let name = log.name();
        let previous = self.logs.get(&name).copied();
        if previous.is_some() || self.shared.reserve(&self.shared.offsets) {
            self.logs.insert(name, log.id());
            self.offsets.insert(log.id(), None);
        }
        let previous = previous?;
        self.end_reset(previous);
        self.offsets.remove(&previous)?
    }
}

impl Drop for ConnectionReads {
    fn drop(&mut self) {
        self.shared.offsets.fetch_sub(self.logs.len(), Ordering::Relaxed);
        self.shared.resets.fetch_sub(self.resets.len(), Ordering::Relaxed);
    }
}
