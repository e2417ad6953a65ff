//! How much of their quotas clients have used, and how long they have to wait.
//!
//! A quota is a bucket that refills steadily. A full bucket holds the quota's allowance for all its windows, so a
//! client can send that much at once. A request may take more than the bucket holds. The client then waits until the
//! bucket is no longer overdrawn.
//!
//! The state of a bucket is one number: when it will be full again. A full bucket needs no state. So an idle client
//! costs nothing, and a changed quota applies at once.

use std::{
    collections::{HashMap, hash_map::RandomState},
    hash::{BuildHasher, Hash},
    time::Duration,
};

/// The maximum number of buckets that are not full. Above it, the fullest ones are forgotten, which counts as refilling
/// them.
const BUCKETS_MAX: usize = 20_000;

/// The longest wait. The protocol has 32 bits for the milliseconds.
const WAIT_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// The size of a bucket, and its limits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bucket {
    /// The refill per second.
    pub rate: f64,
    /// How long it takes to fill when it is empty.
    pub fills_in: Duration,
    /// The longest wait. Usage beyond it is forgiven.
    pub wait_max: Duration,
}

impl Bucket {
    /// A bucket without a limit for the wait.
    pub fn new(rate: f64, fills_in: Duration) -> Self {
        Self { rate, fills_in, wait_max: WAIT_MAX }
    }

    /// How much a full bucket holds.
    pub fn size(&self) -> f64 {
        self.rate * self.fills_in.as_secs_f64()
    }

    /// The wait if the bucket will be full at `full_at`, in seconds of the clock.
    fn wait(&self, full_at: f64, now: Duration) -> Duration {
        let overdrawn = full_at - now.as_secs_f64() - self.fills_in.as_secs_f64();
        Duration::try_from_secs_f64(overdrawn.max(0.0)).map_or(self.wait_max, |wait| wait.min(self.wait_max))
    }
}

/// The buckets of all clients that are not full.
#[derive(Debug, Default)]
pub struct QuotaUsage {
    /// When a bucket will be full, in seconds of the clock. The key is a hash of its owner, so long names need no memory.
    full_at: HashMap<u64, f64>,
    hasher: RandomState,
}

impl QuotaUsage {
    /// Takes an amount from the bucket of `owner`, even if the bucket holds less. Returns how long the owner has to wait.
    pub fn take(&mut self, owner: impl Hash, bucket: &Bucket, amount: f64, now: Duration) -> Duration {
        let key = self.hasher.hash_one(owner);
        let seconds = now.as_secs_f64();
        let before = self.full_at.get(&key).copied().unwrap_or(0.0).max(seconds);
        let latest = seconds + (bucket.fills_in + bucket.wait_max).as_secs_f64();
        let full_at = (before + amount / bucket.rate).min(latest);
        if full_at > seconds {
            if self.full_at.len() >= BUCKETS_MAX && !self.full_at.contains_key(&key) {
                self.forget(seconds);
            }
            self.full_at.insert(key, full_at);
        }
        bucket.wait(full_at, now)
    }

    /// Takes an amount only if the bucket holds it.
    ///
    /// # Errors
    /// How long it takes until the bucket holds it.
    pub fn take_if_held(
        &mut self,
        owner: impl Hash,
        bucket: &Bucket,
        amount: f64,
        now: Duration,
    ) -> Result<(), Duration> {
        let key = self.hasher.hash_one(&owner);
        let before = self.full_at.get(&key).copied();
        match self.take(owner, bucket, amount, now) {
            Duration::ZERO => Ok(()),
            wait => {
                match before {
                    Some(full_at) => self.full_at.insert(key, full_at),
                    None => self.full_at.remove(&key),
                };
                Err(wait)
            }
        }
    }

    /// How long `owner` has to wait before it may take more.
    pub fn wait(&self, owner: impl Hash, bucket: &Bucket, now: Duration) -> Duration {
        self.full_at
            .get(&self.hasher.hash_one(owner))
            .map_or(Duration::ZERO, |full_at| bucket.wait(*full_at, now))
    }

    /// Makes space for at least a quarter of the buckets.
    fn forget(&mut self, seconds: f64) {
        self.full_at.retain(|_, full_at| *full_at > seconds);
        let most = BUCKETS_MAX / 4 * 3;
        if let Some(surplus) = self.full_at.len().checked_sub(most).filter(|surplus| *surplus > 0) {
            let mut times: Vec<f64> = self.full_at.values().copied().collect();
            let (_, last, _) = times.select_nth_unstable_by(surplus - 1, f64::total_cmp);
            let last = *last;
            self.full_at.retain(|_, full_at| *full_at > last);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_client_can_use_a_full_bucket_at_once_and_then_waits() {
        let mut usage = QuotaUsage::default();
        let bucket = Bucket::new(100.0, 10 * SECOND);
        assert_eq!(bucket.size(), 1000.0);
        assert_eq!(usage.take("a", &bucket, 1000.0, SECOND), Duration::ZERO);
        assert_eq!(usage.take("a", &bucket, 50.0, SECOND), SECOND / 2);
        assert_eq!(usage.wait("a", &bucket, SECOND), SECOND / 2);
        assert_eq!(usage.wait("a", &bucket, 2 * SECOND), Duration::ZERO);
        assert_eq!(usage.take("b", &bucket, 1000.0, SECOND), Duration::ZERO);
        // Eleven seconds later, the bucket is full again.
        assert_eq!(usage.take("a", &bucket, 1000.0, 12 * SECOND), Duration::ZERO);
    }

    #[test]
    fn no_wait_is_longer_than_its_limit() {
        let mut usage = QuotaUsage::default();
        let bucket = Bucket { wait_max: SECOND, ..Bucket::new(1.0, SECOND) };
        assert_eq!(usage.take("a", &bucket, f64::MAX, SECOND), SECOND);
        assert_eq!(usage.wait("a", &bucket, 2 * SECOND), Duration::ZERO);
        let tiny = Bucket::new(f64::MIN_POSITIVE, SECOND);
        assert_eq!(usage.take("b", &tiny, f64::MAX, SECOND), WAIT_MAX);
    }

    #[test]
    fn what_a_bucket_does_not_hold_is_refused_and_not_counted() {
        let mut usage = QuotaUsage::default();
        let bucket = Bucket::new(2.0, SECOND);
        assert_eq!(usage.take_if_held("a", &bucket, 3.0, SECOND), Err(SECOND / 2));
        assert_eq!(usage.take_if_held("a", &bucket, 2.0, SECOND), Ok(()));
        for _ in 0..3 {
            assert_eq!(usage.take_if_held("a", &bucket, 1.0, SECOND), Err(SECOND / 2));
        }
        assert_eq!(usage.take_if_held("a", &bucket, 1.0, SECOND * 3 / 2), Ok(()));
    }

    #[test]
    fn the_number_of_buckets_is_bounded() {
        let mut usage = QuotaUsage::default();
        let bucket = Bucket::new(1.0, SECOND);
        usage.take("busy", &bucket, 1000.0, SECOND);
        for client in 0..3 * BUCKETS_MAX {
            usage.take(client, &bucket, 1.0 + client as f64 / 1e6, SECOND);
            assert!(usage.full_at.len() <= BUCKETS_MAX);
        }
        // The client that has used most is not forgotten.
        assert_eq!(usage.wait("busy", &bucket, SECOND), 999 * SECOND);
    }

    proptest! {
        /// Kafka measures the rate over the last windows. Until the first of them ends, both ways are the same.
        #[test]
        fn the_wait_is_that_of_a_measured_rate(
            requests in prop::collection::vec((0_u64..1000, 1.0..10_000_f64), 1..10),
            rate in 1.0..10_000_f64,
        ) {
            let mut usage = QuotaUsage::default();
            let bucket = Bucket::new(rate, 10 * SECOND);
            let start = 5 * SECOND;
            let mut now = start;
            let mut total = 0.0;
            for (pause, amount) in requests {
                // A bucket that is full again would forget usage that Kafka still counts.
                let pause = Duration::from_millis(pause).min(Duration::from_secs_f64(total / rate / 20.0));
                now += pause;
                total += amount;
                let window = 10.0 + (now - start).as_secs_f64();
                let expected = ((total / window - rate) / rate * window).max(0.0);
                let wait = usage.take("a", &bucket, amount, now).as_secs_f64();
                prop_assert!((wait - expected).abs() < 1e-6, "{wait} {expected}");
            }
        }

        /// A client that waits when it has to gets no more than the bucket and the rate allow, and
        /// one request.
        #[test]
        fn a_client_that_waits_keeps_to_the_rate(
            requests in prop::collection::vec((0_u64..3000, 1.0..1000_f64), 1..100),
            rate in 1.0..1000_f64,
        ) {
            let mut usage = QuotaUsage::default();
            let bucket = Bucket::new(rate, 2 * SECOND);
            let mut now = SECOND;
            let mut total = 0.0;
            for (pause, amount) in requests {
                now += Duration::from_millis(pause);
                let allowed = bucket.size() + rate * (now - SECOND).as_secs_f64();
                prop_assert!(total <= allowed * (1.0 + 1e-9) + 1e-3);
                total += amount;
                now += usage.take("a", &bucket, amount, now);
            }
        }
    }
}
