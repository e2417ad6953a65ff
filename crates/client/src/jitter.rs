//! Randomness for backoff, so that clients that failed at the same time do not all retry at the same time.

use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use fastrand::Rng;

/// A random number generator that is not cryptographically secure.
#[derive(Clone, Debug)]
pub(crate) struct Jitter(Rng);

impl Jitter {
    /// Seeds the generator differently for each process and client.
    pub(crate) fn new() -> Self {
        // `Rng::new` seeds itself from the time and the thread's id, which processes can share.
        Self::seeded(RandomState::new().hash_one(()))
    }

    /// A generator with a fixed sequence.
    pub(crate) fn seeded(seed: u64) -> Self {
        Self(Rng::with_seed(seed))
    }

    /// The next number.
    pub(crate) fn next(&mut self) -> u64 {
        self.0.u64(..)
    }

    /// How long to wait after a number of consecutive failures. The time starts at `least`, doubles with each
    /// failure up to `most`, and varies randomly by up to a fifth (KIP-580).
    pub(crate) fn backoff(&mut self, failures: u32, least: Duration, most: Duration) -> Duration {
        let doublings = failures.saturating_sub(1).min(30);
        let full = least.saturating_mul(1 << doublings).min(most);
        let share = 0.8 + 0.4 * self.0.f64();
        full.mul_f64(share).min(most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_its_limit_and_varies_randomly() {
        let (least, most) = (Duration::from_millis(50), Duration::from_secs(1));
        let mut jitter = Jitter::seeded(1);
        for (failures, full) in [(0, 50), (1, 50), (2, 100), (3, 200), (5, 800), (6, 1000), (u32::MAX, 1000)]
        {
            let full = Duration::from_millis(full);
            let waits: Vec<_> = (0..100).map(|_| jitter.backoff(failures, least, most)).collect();
            assert!(
                waits.iter().all(|wait| *wait >= full.mul_f64(0.8) && *wait <= most.min(full.mul_f64(1.2)))
            );
            assert!(waits.iter().any(|wait| *wait != waits[0]));
        }
        assert_eq!(Jitter::seeded(1).next(), Jitter::seeded(1).next());
        assert_ne!(Jitter::new().next(), Jitter::new().next());
    }
}
