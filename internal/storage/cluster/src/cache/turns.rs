//! The reads of segments that wait for the memory of a window.
//!
//! A fetch may ask for more partitions than the cache has windows. Without one, each partition would cost a download in each
//! fetch. So the partitions take turns: a waiting one returns no records, and gets the next free window.
//!
//! The first partition of a fetch never waits, and another one waits for at most [`WAIT_MAX`].
//!
//! The cache does not know which reads belong to one consumer. It counts their attempts instead: a waiting read makes one in each
//! fetch. So a consumer that fetches often gets the windows first, and one that pauses falls *behind*.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range, time::Duration};

use ottla_storage::read_ahead::ANNOUNCED_WAIT_MAX;
use tokio::time::Instant;

use crate::objects::ObjectId;

/// In this time, a consumer that takes 50 MB/s reads a full window of 48 partitions. A shorter wait costs more downloads.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// Further reads do not wait. So they fill the response, and a fetch does not look up thousands of segments in vain.
const WAITERS_MAX: usize = 256;
/// After this time, a full list forgets a read that has returned nothing. If it comes again, it may wait again.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
/// A consumer is behind if another one has fetched this often without it. Fewer are not enough, because clients change the order
/// of their partitions, and a fetch can repeat an attempt.
const ROUND_ATTEMPTS: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Turns {
    /// By the start of the window.
    waiters: BTreeMap<(ObjectId, usize), Waiter>,
    arrivals: u64,
    /// The start of the latest round that a waiting read has completed.
    behind_before: Option<Instant>,
}

#[derive(Debug)]
struct Waiter {
    window_end: usize,
    arrival: u64,
    since: Instant,
    asked_at: Instant,
    /// An announcement is no attempt.
    attempts: u32,
    /// The start of its present round of [`ROUND_ATTEMPTS`].
    round_at: Option<Instant>,
    has_had_turn: bool,
}

impl Turns {
    /// Queues a read or its announcement. Returns `false` if it must go on without a window.
    pub(super) fn wait(&mut self, object: ObjectId, window: Range<usize>, is_announced: bool) -> bool {
        let now = Instant::now();
        let key = (object, window.start);
        if !self.waiters.contains_key(&key) && !self.make_space(now) {
            return false;
        }
        self.arrivals += 1;
        let waiter = self.waiters.entry(key).or_insert(Waiter {
            window_end: window.end,
            arrival: self.arrivals,
            since: now,
            asked_at: now,
            attempts: 0,
            round_at: None,
            has_had_turn: false,
        });
        waiter.window_end = window.end;
        waiter.asked_at = now;
        if !waiter.is_waiting(now) {
            return false;
        }
        if !is_announced {
            if waiter.attempts.is_multiple_of(ROUND_ATTEMPTS) {
                self.behind_before = self.behind_before.max(waiter.round_at.replace(now));
            }
            waiter.attempts += 1;
        }
        true
    }

    /// Whether a consumer that was last seen at this time is behind.
    pub(super) fn is_behind(&self, seen_at: Instant) -> bool {
        self.behind_before.is_some_and(|it| seen_at < it)
    }

    /// The window of the read that the most fetches have left out, among those whose consumers still ask.
    pub(super) fn first(&self) -> Option<(ObjectId, Range<usize>)> {
        let now = Instant::now();
        let still_asks = |it: &Waiter| now < it.asked_at + ANNOUNCED_WAIT_MAX && !self.is_behind(it.asked_at);
        let asking = self.waiters.iter().filter(|(_, it)| it.is_waiting(now) && still_asks(it));
        let (&(object, start), first) = asking.min_by_key(|(_, it)| (Reverse(it.attempts), it.arrival))?;
        Some((object, start..first.window_end))
    }

    /// The read does not wait again, even if it comes too late for its window.
    pub(super) fn note_turn(&mut self, object: ObjectId, start: usize) {
        self.waiters.entry((object, start)).and_modify(|it| it.has_had_turn = true);
    }

    /// Notes that a consumer has got batches of the run at this position.
    pub(super) fn note_read(&mut self, object: ObjectId, start: usize) {
        self.waiters.remove(&(object, start));
    }

    fn make_space(&mut self, now: Instant) -> bool {
        if self.waiters.len() >= WAITERS_MAX {
            let kept_for = |it: &Waiter| if it.attempts > 0 { FORGOTTEN_AFTER } else { ANNOUNCED_WAIT_MAX };
            self.waiters.retain(|_, it| now < it.asked_at + kept_for(it));
        }
        self.waiters.len() < WAITERS_MAX
    }
}

impl Waiter {
    fn is_waiting(&self, now: Instant) -> bool {
        !self.has_had_turn && now < self.since + WAIT_MAX
    }
}
