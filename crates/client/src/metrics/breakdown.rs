//! Metrics by broker and by topic. They change once per request or batch, never per record.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;

use super::Latency;

/// The most brokers, and the most topics, that have their own metrics.
const ROWS_MAX: usize = 1000;

/// The traffic of a client's producers and consumers with one broker.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BrokerMetrics {
    /// Produce requests that were started.
    pub produce_requests: u64,
    /// Bytes of the batches in those requests, after compression.
    pub bytes_produced: u64,
    /// Time from starting a Produce request until its response, or with `acks=0`, until it was sent.
    pub produce_latency: Latency,
    /// Fetch requests that were started.
    pub fetch_requests: u64,
    /// Bytes of responses to fetches.
    pub bytes_fetched: u64,
    /// Requests of both kinds that ended without a response. Failures to connect do not count.
    pub requests_failed: u64,
    /// This broker's part of [`Metrics::throttled_responses`](super::Metrics::throttled_responses).
    pub throttled_responses: u64,
    /// This broker's part of [`Metrics::throttle_time`](super::Metrics::throttle_time).
    pub throttle_time: Duration,
}

/// One topic's part of [`ProducerMetrics`](super::ProducerMetrics) and [`ConsumerMetrics`](super::ConsumerMetrics).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct TopicMetrics {
    /// Delivered records.
    pub records_delivered: u64,
    /// Bytes of the delivered batches before compression, as counted against the memory budget.
    pub bytes_delivered: u64,
    /// Records that were accepted and then failed.
    pub records_failed: u64,
    /// Attempts to send a batch that failed with an error that allows a retry.
    pub retries: u64,
    /// Records that were returned to the caller. Records of a batch count when the caller gets to that batch.
    pub records_read: u64,
    /// Records between the consumers' positions and the ends of their partitions.
    pub lag: u64,
}

/// The metrics of one broker or topic.
pub(crate) type Row<V> = Arc<Mutex<V>>;

/// Metrics for a bounded number of keys.
#[derive(Debug, Default)]
pub(crate) struct Breakdown<K, V>(Mutex<BTreeMap<K, Row<V>>>);

impl<K: Clone + Ord, V: Clone + Default> Breakdown<K, V> {
    /// The metrics of a key. If there are too many keys, no snapshot shows them.
    pub(crate) fn row(&self, key: &K) -> Row<V> {
        let mut rows = self.0.lock();
        match rows.get(key) {
            Some(row) => row.clone(),
            None if rows.len() < ROWS_MAX => rows.entry(key.clone()).or_default().clone(),
            None => Row::default(),
        }
    }

    pub(crate) fn update(&self, key: &K, update: impl FnOnce(&mut V)) {
        update(&mut self.row(key).lock());
    }

    pub(super) fn snapshot(&self) -> BTreeMap<K, V> {
        self.0.lock().iter().map(|(key, row)| (key.clone(), row.lock().clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_keys_keep_counting_when_there_are_too_many() {
        let counts = Breakdown::<usize, u64>::default();
        (0..2 * ROWS_MAX).chain([0]).for_each(|key| counts.update(&key, |count| *count += 1));
        let counts = counts.snapshot();
        assert_eq!((counts.len(), counts[&0], counts[&1]), (ROWS_MAX, 2, 1));
    }
}
