//! Rule 3: a consumer whose records are gone gets the first record that exists, when it asks for the end.
//!
//! A reset begins with a fetch below the start of a log, or at a position of a deleted topic. The connection's next successful fetch ends it.
//!
//! A longer new topic has that position too. So the broker refuses it once, on the connection that was reading the deleted topic.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_health::consumers::DAY_MS;
use ottla_records::{LogId, Offset};
use ottla_storage::Log;
use parking_lot::Mutex;

use super::{BoundsQuestion, Consumer, PURGE_INTERVAL};
use crate::{
    Topic,
    consumers::fetch_positions::{Fetcher, OldReader},
};

/// Java's consumer resets at its next poll, which may take `max.poll.interval.ms`.
const RESET_TIME: Duration = Duration::from_secs(300);
/// KafkaJS and franz-go ask on another connection.
const OTHER_CONNECTION_TIME: Duration = Duration::from_secs(10);
/// How long after a successful fetch librdkafka may repeat its question. It pauses for half a second.
const REPEAT_TIME: Duration = Duration::from_secs(5);
const DELETED_TIME: Duration = Duration::from_millis(DAY_MS as u64);
/// A consumer finds a new topic within this time.
const OLD_POSITION_TIME: Duration = Duration::from_secs(600);
/// About how much memory a reset, a deleted partition and an old position take together.
const ENTRY_BYTES: usize = 320;

#[derive(Default)]
pub(crate) struct Resets {
    /// Without resets, a fetch takes no lock.
    has_resets: AtomicBool,
    open: Mutex<OpenResets>,
    /// The ends of deleted partitions and the times of their deletion, by the names of their logs.
    deleted: Mutex<HashMap<Arc<str>, (Offset, Duration)>>,
    /// Without old positions, a fetch takes no lock. Their lock comes before that of `deleted`.
    has_old_positions: AtomicBool,
    old_positions: Mutex<OldPositions>,
    /// The most resets, deleted partitions and old positions, each.
    len_max: usize,
}

#[derive(Default)]
struct OpenResets {
    /// The key ends with the connection.
    all: BTreeMap<(LogId, Fetcher, u64), Reset>,
    purged_at: Duration,
}

#[derive(Default)]
struct OldPositions {
    /// Where a connection may have stood in the deleted partition, by the new log.
    all: HashMap<(LogId, u64), RangeInclusive<Offset>>,
    until: Duration,
}

struct Reset {
    began_at: Duration,
    /// Whether the consumer may ask on another connection.
    is_shared: bool,
    /// The time of the first successful fetch, if the consumer may still repeat its question.
    fetched_at: Option<Duration>,
    bounds_question: BoundsQuestion,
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

    pub(super) fn was_deleted_since(&self, log: &dyn Log, time: Duration) -> bool {
        self.deleted.lock().get(&log.name()).is_some_and(|(_, at)| *at >= time)
    }

    /// Call it before any client can see the new logs.
    pub(crate) fn note_recreated(&self, readers: Vec<OldReader>, now: Duration) {
        for OldReader { log, connection, from } in readers {
            let mut old = self.old_positions.lock();
            if let Some(&(end, _)) =
                self.deleted.lock().get(&log.name()).filter(|_| old.all.len() < self.len_max)
            {
                old.all.insert((log.id(), connection), from.max(Offset(1))..=end);
                old.until = now + OLD_POSITION_TIME;
                self.has_old_positions.store(true, Ordering::Release);
            }
        }
    }

    /// An undelete has brought the old records back, so the old positions are right.
    pub(crate) fn note_restored(&self, topic: &Topic) {
        let logs: HashSet<_> = topic.partitions.iter().map(|log| log.id()).collect();
        self.old_positions.lock().all.retain(|(log, _), _| !logs.contains(log));
    }

    pub(super) fn take_old_position(
        &self,
        consumer: Consumer,
        log: LogId,
        now: Duration,
    ) -> Option<RangeInclusive<Offset>> {
        if !self.has_old_positions.load(Ordering::Acquire) {
            return None;
        }
        let mut old = self.old_positions.lock();
        if now >= old.until {
            *old = OldPositions::default();
        }
        let position = old.all.remove(&(log, consumer.connection));
        self.has_old_positions.store(!old.all.is_empty(), Ordering::Release);
        position
    }

    pub(super) fn begin(
        &self,
        consumer: Consumer,
        log: &dyn Log,
        offset: Offset,
        is_shared: bool,
        now: Duration,
    ) {
        let is_of_deleted_topic = || {
            self.deleted
                .lock()
                .get(&log.name())
                .is_some_and(|(end, at)| offset <= *end && now < *at + DELETED_TIME)
        };
        let is_reset = offset.0 >= 0 && (offset < log.bounds().log_start || is_of_deleted_topic());
        let mut open = self.open.lock();
        let key = (log.id(), consumer.fetcher, consumer.connection);
        open.all.remove(&key);
        open.purge(now);
        if is_reset && open.all.len() < self.len_max {
            open.all.insert(
                key,
                Reset {
                    began_at: now,
                    is_shared,
                    fetched_at: None,
                    bounds_question: BoundsQuestion::default(),
                },
            );
            self.has_resets.store(true, Ordering::Release);
        }
    }

    pub(super) fn end(&self, consumer: Consumer, logs: impl Iterator<Item = LogId>, now: Duration) {
        if self.has_resets.load(Ordering::Acquire) {
            let mut open = self.open.lock();
            for log in logs {
                let key = (log, consumer.fetcher, consumer.connection);
                if !consumer.repeats_resets {
                    open.all.remove(&key);
                } else if let Some(reset) = open.all.get_mut(&key) {
                    reset.fetched_at.get_or_insert(now);
                }
            }
            open.purge(now);
            self.has_resets.store(!open.all.is_empty(), Ordering::Release);
        }
    }

    pub(super) fn note_earliest(&self, consumer: Consumer, log: LogId, now: Duration) {
        self.for_each(consumer, log, now, |it| it.bounds_question.begin(consumer, now));
    }

    /// Whether a request for the end is a part of a reset.
    pub(super) fn leads_to_start(&self, consumer: Consumer, log: LogId, now: Duration) -> bool {
        let mut is_reset = false;
        self.for_each(consumer, log, now, |it| is_reset |= !it.bounds_question.end(consumer, now));
        is_reset
    }

    /// Visits the resets that a request of this consumer may belong to.
    fn for_each(&self, consumer: Consumer, log: LogId, now: Duration, mut visit: impl FnMut(&mut Reset)) {
        if !self.has_resets.load(Ordering::Acquire) {
            return;
        }
        let of_client = (log, consumer.fetcher, 0)..=(log, consumer.fetcher, u64::MAX);
        for ((.., connection), reset) in self.open.lock().all.range_mut(of_client) {
            if reset.lasts(*connection == consumer.connection, now) {
                visit(reset);
            }
        }
    }
}

impl Reset {
    fn lasts(&self, on_own_connection: bool, now: Duration) -> bool {
        match (self.fetched_at, on_own_connection) {
            (None, true) => now < self.began_at + RESET_TIME,
            (None, false) => self.is_shared && now < self.began_at + OTHER_CONNECTION_TIME,
            (Some(fetched_at), true) => now < fetched_at + REPEAT_TIME,
            (Some(_), false) => false,
        }
    }
}

impl OpenResets {
    fn purge(&mut self, now: Duration) {
        if now >= self.purged_at + PURGE_INTERVAL {
            self.all.retain(|_, it| it.lasts(true, now));
            self.purged_at = now;
        }
    }
}
