//! The excerpts that a queue keeps between fetches, so that a job costs the same in a large batch as in a small one.
//!
//! Invariant: only a header that a fetch has just read from the queue's log finds an excerpt. The header has the batch's CRC. So
//! an excerpt never serves records that the log no longer has.

use std::{sync::Arc, time::Duration};

use ottla_budget::Budget;
use ottla_records::BatchHeader;

use super::{
    context::QueueContext,
    excerpt::{Excerpt, Space},
    pressure::Pressure,
};

/// The limits for the size of an excerpt.
const BYTES_MIN: usize = 32 << 10;
const BYTES_MAX: usize = 4 << 20;
/// An excerpt is dropped if no fetch uses it for this long.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The part of the queues' memory that excerpts may borrow.
pub(super) struct ExcerptMemory {
    budget: Budget,
    /// Each queue that uses excerpts has a clone.
    users: Arc<()>,
}

/// At most two excerpts: usually one with new jobs, and one with retries.
#[derive(Default)]
pub(super) struct KeptExcerpts {
    /// Each with the time of its last use.
    excerpts: Vec<(Arc<Excerpt>, Duration)>,
    /// A clone of [`ExcerptMemory::users`], and when the queue has last looked for an excerpt.
    user: Option<(Arc<()>, Duration)>,
}

impl ExcerptMemory {
    pub(super) fn new(queues_bytes: usize) -> Self {
        Self { budget: Budget::new(queues_bytes / 2), users: Arc::default() }
    }

    pub(super) fn used(&self) -> usize {
        self.budget.used()
    }

    /// The size of an excerpt that leaves each user space for two.
    fn fair_bytes(&self) -> usize {
        let users = (Arc::strong_count(&self.users) - 1).max(1);
        (self.budget.total() / (2 * users)).clamp(BYTES_MIN, BYTES_MAX)
    }
}

impl KeptExcerpts {
    /// A suitable excerpt of the stored batch with this header.
    pub(super) fn find(
        &mut self,
        context: &QueueContext,
        header: &BatchHeader,
        suits: impl Fn(&Excerpt) -> bool,
    ) -> Option<Arc<Excerpt>> {
        let (excerpt, used_at) =
            self.excerpts.iter_mut().find(|(it, _)| it.header == *header && suits(it))?;
        *used_at = context.env.clock.monotonic();
        self.user.iter_mut().for_each(|(_, at)| *at = *used_at);
        Some(excerpt.clone())
    }

    /// The memory for a new excerpt. An idle queue gets none at its first call: that may be its only one, and the queues of
    /// all partitions should be counted before they divide the memory.
    pub(super) fn make_space(&mut self, context: &QueueContext) -> Option<Space> {
        let memory = &context.excerpts;
        self.user.replace((memory.users.clone(), context.env.clock.monotonic()))?;
        // The excerpt with the highest offsets has the new jobs.
        self.excerpts.sort_by_key(|(it, _)| -it.offsets.start);
        self.excerpts.truncate(1);
        let bytes = memory.fair_bytes().min(memory.budget.free());
        (bytes >= BYTES_MIN && context.pressure() == Pressure::Low).then_some(())?;
        let mut borrowed = memory.budget.try_reserve(bytes)?;
        borrowed.hand_over();
        Some(Space { bytes, reservations: vec![context.reserve(bytes).ok()?, borrowed] })
    }

    /// Must follow [`make_space`](Self::make_space).
    pub(super) fn keep(&mut self, context: &QueueContext, mut excerpt: Excerpt) -> Arc<Excerpt> {
        excerpt.shrink();
        let excerpt = Arc::new(excerpt);
        if !excerpt.offsets.is_empty() {
            self.excerpts.push((excerpt.clone(), context.env.clock.monotonic()));
        }
        excerpt
    }

    /// Drops the excerpts that are idle, or whose memory others need.
    pub(super) fn tick(&mut self, context: &QueueContext) {
        if self.user.is_none() {
            return;
        }
        let now = context.env.clock.monotonic();
        let bytes_max =
            if context.pressure() == Pressure::Low { 2 * context.excerpts.fair_bytes() } else { 0 };
        self.excerpts.retain(|(it, used_at)| now < *used_at + IDLE_MAX && it.held_bytes() <= bytes_max);
        if self.user.as_ref().is_some_and(|(_, used_at)| now >= *used_at + IDLE_MAX) {
            *self = Self::default();
        }
    }
}
