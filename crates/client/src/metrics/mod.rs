//! The client's counters. [`Metrics`] is a snapshot that covers all its producers and consumers.

mod breakdown;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use self::breakdown::Breakdown;
use crate::{error::ErrorKind, logging::OncePerMinute};

pub(crate) use self::breakdown::Row;
pub use self::breakdown::{BrokerMetrics, TopicMetrics};

/// Latencies are counted in buckets, one per power of two microseconds. The last bucket holds everything
/// above 2^30 microseconds (18 minutes).
const BUCKETS: usize = 32;

/// Counters since the client was built, and its current state.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Metrics {
    /// All producers of the client.
    pub producer: ProducerMetrics,
    /// All consumers of the client.
    pub consumer: ConsumerMetrics,
    /// The first 1,000 brokers that the client has produced to, fetched from or been throttled by, by id.
    pub brokers: BTreeMap<i32, BrokerMetrics>,
    /// The first 1,000 topics that the client has used, by name. Further ones count only in the totals.
    pub topics: BTreeMap<Arc<str>, TopicMetrics>,
    /// Rises while a slow link is carrying a request or a response with records. If no records arrive, it tells a slow
    /// link from an outage.
    pub slow_transfer_steps: u64,
    /// Responses of any kind in which a broker asked for a pause, because the client had exceeded a quota.
    pub throttled_responses: u64,
    /// The sum of those pauses. Pauses can overlap, so it can grow faster than time passes.
    pub throttle_time: Duration,
}

/// Counters of a client's producers since it was built, and their current state.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ProducerMetrics {
    /// Accepted records.
    pub records_accepted: u64,
    /// Records that the brokers acknowledged, or with `acks=0`, records that were sent.
    pub records_delivered: u64,
    /// Failed records, including those that may have been written.
    pub records_failed: u64,
    /// Records that wait or are being sent.
    pub records_queued: u64,
    /// Bytes of the delivered batches before compression, as counted against the memory budget.
    pub bytes_delivered: u64,
    /// Batches that were sent and have no response yet. Each attempt counts.
    pub batches_in_flight: u64,
    /// Attempts to send a batch that failed with an error that allows a retry.
    pub retries: u64,
    /// Failed records by kind of error. Kinds that did not occur are left out.
    pub failures: Vec<(ErrorKind, u64)>,
    /// Time from accepting a record until it was delivered. Measured once per batch, for its first record.
    pub latency: Latency,
}

/// Counters of a client's consumers since it was built, and their current state.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ConsumerMetrics {
    /// Records that were returned to the caller. Records of a batch count when the caller gets to that batch.
    pub records_read: u64,
    /// Bytes of responses to fetches.
    pub bytes_fetched: u64,
    /// Bytes of the memory budget that are reserved for fetches in flight, or used by records that wait or
    /// that the caller keeps.
    pub bytes_held: u64,
    /// Fetches in flight.
    pub fetches_in_flight: u64,
    /// Fetches that failed as a whole and were retried.
    pub retries: u64,
    /// Errors returned to the caller, by kind. Kinds that did not occur are left out.
    pub failures: Vec<(ErrorKind, u64)>,
    /// Records between the consumers' positions and the ends of their partitions, as last reported by the
    /// brokers.
    pub lag: u64,
}

/// A distribution of durations.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Latency {
    counts: [u64; BUCKETS],
    sum: Duration,
}

impl Latency {
    /// The number of measurements.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The mean, or `None` before the first measurement.
    pub fn mean(&self) -> Option<Duration> {
        let count = u32::try_from(self.count()).unwrap_or(u32::MAX);
        self.sum.checked_div(count)
    }

    /// The duration that a share of all measurements, `part` from 0 to 1, did not exceed. It is rounded up to
    /// a power of two microseconds, and limited to 2^31 microseconds (36 minutes). `None` before the first
    /// measurement.
    pub fn quantile(&self, part: f64) -> Option<Duration> {
        let count = self.count();
        let rank = ((part.clamp(0.0, 1.0) * count as f64).ceil() as u64).max(1);
        let mut below = 0;
        let bucket = self.counts.iter().position(|count| {
            below += count;
            below >= rank
        })?;
        Some(Duration::from_micros(1 << bucket))
    }

    pub(crate) fn add(&mut self, latency: Duration) {
        let bucket = latency.as_micros().next_power_of_two().trailing_zeros() as usize;
        self.counts[bucket.min(BUCKETS - 1)] += 1;
        self.sum = self.sum.saturating_add(latency);
    }
}

/// Something with a lag to report.
pub(crate) trait Lags: Send + Sync {
    /// Adds the number of unread records of each topic.
    fn add_lags(&self, lags: &mut BTreeMap<Arc<str>, u64>);
}

/// The consumers that may still exist.
#[derive(Default)]
struct Watched(Mutex<Vec<Weak<dyn Lags>>>);

impl fmt::Debug for Watched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watched").finish_non_exhaustive()
    }
}

/// Counters per kind of error.
#[derive(Debug, Default)]
struct Kinds([AtomicU64; ErrorKind::ALL.len()]);

impl Kinds {
    fn add(&self, kind: ErrorKind, count: u64) {
        self.0[kind as usize].fetch_add(count, Relaxed);
    }

    /// The counters that are not 0.
    fn list(&self) -> Vec<(ErrorKind, u64)> {
        let all = ErrorKind::ALL.iter().map(|kind| (*kind, self.0[*kind as usize].load(Relaxed)));
        all.filter(|(_, count)| *count > 0).collect()
    }
}

/// The pauses that brokers have asked for.
#[derive(Debug, Default)]
struct Throttles {
    responses: u64,
    time: Duration,
    log: OncePerMinute,
}

/// The counters of a client.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    slow_steps: AtomicU64,
    throttles: Mutex<Throttles>,
    accepted: AtomicU64,
    delivered: AtomicU64,
    bytes: AtomicU64,
    batches_sent: AtomicU64,
    batches_ended: AtomicU64,
    retries: AtomicU64,
    failures: Kinds,
    latency: Mutex<Latency>,
    read: AtomicU64,
    fetched: AtomicU64,
    fetches_sent: AtomicU64,
    fetches_ended: AtomicU64,
    fetches_failed: AtomicU64,
    told: Kinds,
    consumers: Watched,
    pub(crate) brokers: Breakdown<i32, BrokerMetrics>,
    pub(crate) topics: Breakdown<Arc<str>, TopicMetrics>,
}

impl Counters {
    /// A slow request or response has moved.
    pub(crate) fn slow_step(&self) {
        self.slow_steps.fetch_add(1, Relaxed);
    }

    /// A response asks for a pause. The broker's id is unknown at a bootstrap address.
    pub(crate) fn throttled(&self, broker: Option<i32>, api: &str, pause: Duration, now: Instant) {
        let mut is_due = false;
        let mut throttles = self.throttles.lock();
        throttles.responses += 1;
        throttles.time = throttles.time.saturating_add(pause);
        throttles.log.say(now, || is_due = true);
        // A subscriber of the log may read the metrics.
        drop(throttles);
        if let Some(broker) = &broker {
            self.brokers.update(broker, |row| {
                row.throttled_responses += 1;
                row.throttle_time = row.throttle_time.saturating_add(pause);
            });
        }
        if is_due {
            tracing::warn!(broker, api, ?pause, "a broker throttles this client, which has exceeded a quota");
        }
    }

    /// One record was accepted.
    pub(crate) fn queued(&self) {
        self.accepted.fetch_add(1, Relaxed);
    }

    /// A batch was delivered.
    pub(crate) fn delivered(&self, records: u64, bytes: u64, latency: Duration) {
        self.delivered.fetch_add(records, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
        self.latency.lock().add(latency);
    }

    /// `records` failed with this kind of error.
    pub(crate) fn failed(&self, kind: ErrorKind, records: u64) {
        self.failures.add(kind, records);
    }

    /// An attempt to send a batch failed with an error that allows a retry.
    pub(crate) fn retried(&self) {
        self.retries.fetch_add(1, Relaxed);
    }

    /// Batches were sent.
    pub(crate) fn sent(&self, batches: u64) {
        self.batches_sent.fetch_add(batches, Relaxed);
    }

    /// Batches got a response, or never will.
    pub(crate) fn ended(&self, batches: u64) {
        self.batches_ended.fetch_add(batches, Relaxed);
    }

    /// Adds a consumer. Its lag counts until it is dropped.
    pub(crate) fn watch(&self, consumer: Weak<dyn Lags>) {
        let mut consumers = self.consumers.0.lock();
        consumers.retain(|consumer| consumer.strong_count() > 0);
        consumers.push(consumer);
    }

    /// Records were returned to the caller.
    pub(crate) fn read(&self, records: u64) {
        self.read.fetch_add(records, Relaxed);
    }

    /// A fetch was sent.
    pub(crate) fn fetch_sent(&self) {
        self.fetches_sent.fetch_add(1, Relaxed);
    }

    /// A fetch got a response of this many bytes, or failed (`None`).
    pub(crate) fn fetch_ended(&self, bytes: Option<u64>) {
        self.fetches_ended.fetch_add(1, Relaxed);
        match bytes {
            Some(bytes) => self.fetched.fetch_add(bytes, Relaxed),
            None => self.fetches_failed.fetch_add(1, Relaxed),
        };
    }

    /// An error was returned to the caller.
    pub(crate) fn told(&self, kind: ErrorKind) {
        self.told.add(kind, 1);
    }

    /// A snapshot. `held` is the number of bytes that consumers hold.
    pub(crate) fn snapshot(&self, held: u64) -> Metrics {
        let consumers: Vec<_> = self.consumers.0.lock().iter().filter_map(Weak::upgrade).collect();
        let mut lags = BTreeMap::new();
        consumers.iter().for_each(|consumer| consumer.add_lags(&mut lags));
        // An assigned topic has a lag before any of its records was read.
        lags.keys().for_each(|topic| drop(self.topics.row(topic)));
        let mut topics = self.topics.snapshot();
        topics.iter_mut().for_each(|(name, topic)| topic.lag = lags.get(name).copied().unwrap_or(0));
        let ended = self.fetches_ended.load(Relaxed);
        let consumer = ConsumerMetrics {
            records_read: self.read.load(Relaxed),
            bytes_fetched: self.fetched.load(Relaxed),
            bytes_held: held,
            fetches_in_flight: self.fetches_sent.load(Relaxed).saturating_sub(ended),
            retries: self.fetches_failed.load(Relaxed),
            failures: self.told.list(),
            lag: lags.into_values().fold(0, u64::saturating_add),
        };
        let failures = self.failures.list();
        let accepted = self.accepted.load(Relaxed);
        let delivered = self.delivered.load(Relaxed);
        let failed = failures.iter().map(|(_, count)| count).sum();
        // The counters change during the snapshot, so later reads may be ahead of earlier ones.
        let ended = self.batches_ended.load(Relaxed);
        let producer = ProducerMetrics {
            records_accepted: accepted,
            records_delivered: delivered,
            records_failed: failed,
            records_queued: accepted.saturating_sub(delivered + failed),
            bytes_delivered: self.bytes.load(Relaxed),
            batches_in_flight: self.batches_sent.load(Relaxed).saturating_sub(ended),
            retries: self.retries.load(Relaxed),
            failures,
            latency: self.latency.lock().clone(),
        };
        let Throttles { responses: throttled_responses, time: throttle_time, .. } = *self.throttles.lock();
        Metrics {
            slow_transfer_steps: self.slow_steps.load(Relaxed),
            throttled_responses,
            throttle_time,
            producer,
            consumer,
            brokers: self.brokers.snapshot(),
            topics,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_adds_up() {
        let counters = Counters::default();
        (0..10).for_each(|_| counters.queued());
        counters.sent(3);
        counters.ended(2);
        counters.delivered(4, 400, Duration::from_micros(3));
        counters.delivered(2, 200, Duration::from_secs(86400));
        counters.failed(ErrorKind::Timeout, 1);
        counters.failed(ErrorKind::Broker, 1);
        counters.read(5);
        counters.fetch_sent();
        counters.fetch_sent();
        counters.fetch_ended(Some(100));
        counters.fetch_sent();
        counters.fetch_ended(None);
        counters.told(ErrorKind::OffsetOutOfRange);
        let consumer = counters.snapshot(64).consumer;
        assert_eq!((consumer.records_read, consumer.bytes_fetched, consumer.bytes_held), (5, 100, 64));
        assert_eq!((consumer.fetches_in_flight, consumer.retries, consumer.lag), (1, 1, 0));
        assert_eq!(consumer.failures, [(ErrorKind::OffsetOutOfRange, 1)]);
        let told = counters.snapshot(0).producer;
        assert_eq!((told.records_accepted, told.records_delivered, told.records_failed), (10, 6, 2));
        assert_eq!((told.records_queued, told.bytes_delivered, told.batches_in_flight), (2, 600, 1));
        assert_eq!(told.failures, [(ErrorKind::Timeout, 1), (ErrorKind::Broker, 1)]);
        assert_eq!((told.latency.count(), told.latency.quantile(0.5)), (2, Some(Duration::from_micros(4))));
        assert_eq!(told.latency.quantile(1.0), Some(Duration::from_micros(1 << 31)));
        assert!(told.latency.mean().unwrap() > Duration::from_secs(43199));
        assert_eq!(Latency::default().quantile(0.5), None);
        assert_eq!(Latency::default().mean(), None);
    }

    #[test]
    fn the_lag_covers_existing_consumers() {
        struct Behind;
        impl Lags for Behind {
            fn add_lags(&self, lags: &mut BTreeMap<Arc<str>, u64>) {
                *lags.entry("orders".into()).or_default() += 7;
            }
        }
        let counters = Counters::default();
        let consumers = [Arc::new(Behind), Arc::new(Behind)];
        for consumer in &consumers {
            counters.watch(Arc::downgrade(&(consumer.clone() as Arc<dyn Lags>)));
        }
        assert_eq!(counters.snapshot(0).consumer.lag, 14);
        assert_eq!(counters.snapshot(0).topics["orders"].lag, 14);
        let [one, _gone] = consumers;
        drop(_gone);
        assert_eq!(counters.snapshot(0).consumer.lag, 7);
        drop(one);
        assert_eq!(counters.snapshot(0).consumer.lag, 0);
    }

    #[test]
    fn error_kinds_are_listed_in_order() {
        for (place, kind) in ErrorKind::ALL.iter().enumerate() {
            assert_eq!(*kind as usize, place);
        }
    }
}
