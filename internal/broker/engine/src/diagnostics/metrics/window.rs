//! Finds producers that are slow because they keep only a few small requests in flight.

use std::{
    ops::RangeInclusive,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

/// Java's producer, and each idempotent one, sends at most this many requests without an answer.
const WINDOW: u32 = ottla_storage::REMEMBERED_BATCHES as u32;
/// The sizes of full batches with default settings.
const DEFAULT_BATCH_BYTES: RangeInclusive<usize> = 12 << 10..=32 << 10;
/// A request that fills the window raises the score by this much, and each other lowers it by one.
const FULL_SCORE: u32 = 10;
const SCORE_MAX: u32 = 2000;

/// The produce requests of a connection. Only its own task changes this.
#[derive(Debug, Default)]
pub struct ProduceWindow {
    unanswered: AtomicU32,
    score: AtomicU32,
}

impl ProduceWindow {
    /// Counts a request whose largest batch has this length.
    pub fn begin(&self, batch_bytes: usize) {
        let unanswered = self.unanswered.fetch_add(1, Relaxed) + 1;
        let score = self.score.load(Relaxed);
        let score = match unanswered {
            WINDOW if DEFAULT_BATCH_BYTES.contains(&batch_bytes) => (score + FULL_SCORE).min(SCORE_MAX),
            ..=WINDOW => score.saturating_sub(1),
            _ => 0,
        };
        self.score.store(score, Relaxed);
    }

    /// Counts its answer.
    pub fn end(&self) {
        self.unanswered.fetch_sub(1, Relaxed);
    }

    /// Whether the client has lately spent its time waiting with a full window.
    pub fn is_limit(&self) -> bool {
        self.score.load(Relaxed) >= SCORE_MAX / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_five_full_default_batches_at_a_time_are_a_limit() {
        for (requests, bytes, expected) in
            [(5, 16_000, true), (4, 16_000, false), (6, 16_000, false), (5, 100, false), (5, 1 << 20, false)]
        {
            let window = ProduceWindow::default();
            for _ in 0..100 {
                (0..requests).for_each(|_| window.begin(bytes));
                (0..requests).for_each(|_| window.end());
            }
            assert_eq!(window.is_limit(), expected, "{requests} of {bytes}");
        }
    }
}
