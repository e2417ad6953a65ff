//! A log as a follower has it in memory.
//!
//! ```text
//!   start                             tail_from        high watermark
//!     │   only the leader knows these     │      tail      │
//! ```
//!
//! The *tail* has the newest runs and aborted transactions. The *excerpt* has the runs of the leader's last answer about
//! older records.
//!
//! Invariant: a read is never older than the search for its aborted transactions. Each answer of the leader has a
//! [`Revision`], and the follower drops the locations that this outdates before it uses the answer.

use std::{collections::VecDeque, time::Duration};

use ottla_records::{LeaderEpoch, Offset};
use ottla_storage::{Aborted, AbortedSearch, EpochEnd, Following, Leader, LogBounds, Tenure, end_of_epoch};
use tokio::time::Instant;

use super::wire::{Revision, Update};
use crate::runs::Spot;

/// How long a log is followed after its last reader has gone. A consumer's next fetch comes within this time.
const LINGER: Duration = Duration::from_secs(5);
const EXCERPT_AGE_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Followed {
    pub(crate) leader: Leader,
    pub(crate) bounds: LogBounds,
    size: u64,
    epochs: Vec<(LeaderEpoch, Offset)>,
    revision: Revision,
    /// It never goes back.
    tail_from: Offset,
    /// The runs that end after `tail_from`, and the aborted transactions whose markers are not before it.
    tail: VecDeque<Spot>,
    aborted: VecDeque<Aborted>,
    excerpt: Option<Excerpt>,
    /// Each [`Following`] has a clone.
    tenure: Tenure,
    used_at: Instant,
}

struct Excerpt {
    from: Offset,
    runs: VecDeque<Spot>,
    made_at: Instant,
}

impl Followed {
    /// A log to which its first update can be applied.
    pub(crate) fn new(leader: Leader, first: &Update) -> Self {
        Self {
            leader,
            bounds: LogBounds { high_watermark: first.from, ..first.bounds },
            size: 0,
            epochs: Vec::new(),
            revision: first.revision,
            tail_from: first.from,
            tail: VecDeque::new(),
            aborted: VecDeque::new(),
            excerpt: None,
            tenure: Tenure::new(),
            used_at: Instant::now(),
        }
    }

    pub(crate) fn hold(&mut self) -> Following {
        self.used_at = Instant::now();
        Following::new(self.leader.epoch, self.size, self.tenure.clone())
    }

    pub(crate) fn apply(&mut self, update: Update, tail_max: usize) {
        if update.from != self.bounds.high_watermark {
            self.tail.clear();
            self.aborted.clear();
            self.trim(update.from);
        }
        // A merged run contains whole older runs.
        if let Some(first) = update.runs.first() {
            self.tail.truncate(self.tail.partition_point(|it| it.placed.run.base < first.placed.run.base));
        }
        self.tail.extend(update.runs);
        self.aborted.extend(update.aborted);
        self.bounds = update.bounds;
        self.size = update.size;
        if let Some(epochs) = update.epochs {
            self.epochs = epochs;
        }
        self.revise(update.revision);
        self.shorten(tail_max);
    }

    /// Drops the locations of records that retention or compaction may have removed.
    pub(crate) fn revise(&mut self, told: Revision) {
        let Revision { start, cut, swaps } = self.revision;
        self.excerpt.take_if(|it| told.swaps > swaps || told.start > it.from);
        self.revision =
            Revision { start: start.max(told.start), cut: cut.max(told.cut), swaps: swaps.max(told.swaps) };
        self.trim(told.start.max(told.cut));
    }

    /// Keeps the leader's answer for an offset. `swaps` is from before the leader looked the runs up.
    pub(crate) fn keep_excerpt(&mut self, from: Offset, runs: &[Spot], swaps: u64) {
        if swaps == self.revision.swaps && swaps.is_multiple_of(2) && from >= self.revision.start {
            self.excerpt = Some(Excerpt { from, runs: runs.to_vec().into(), made_at: Instant::now() });
        }
    }

    /// Drops all places, because a merge has moved one.
    pub(crate) fn forget_locations(&mut self) {
        self.excerpt = None;
        self.trim(self.bounds.high_watermark);
    }

    /// The runs that end after this offset, if the first one is in memory.
    pub(crate) fn runs_after(&self, offset: Offset) -> Option<impl Iterator<Item = Spot> + Clone> {
        let after = |runs: &VecDeque<Spot>| runs.partition_point(|it| it.placed.run.next <= offset);
        let runs = match self.tail.get(after(&self.tail)) {
            Some(first) if first.placed.run.base.max(self.tail_from) <= offset => &self.tail,
            _ => &self.excerpt.as_ref().filter(|it| it.from <= offset)?.runs,
        };
        Some(runs.range(after(runs)..).copied()).filter(|runs| runs.len() > 0)
    }

    pub(crate) fn is_in_tail(&self, offset: Offset) -> bool {
        self.tail_from <= offset
    }

    /// Completes a search if the tail covers its range.
    pub(crate) fn find_aborted(&self, search: &mut AbortedSearch) -> bool {
        let is_covered =
            self.tail_from <= search.range().start && search.range().end <= self.bounds.last_stable;
        if is_covered {
            let _ = search.consider(self.aborted.iter().copied());
        }
        is_covered
    }

    pub(crate) fn end_of_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        end_of_epoch(&self.epochs, |it| *it, epoch, self.bounds.high_watermark)
    }

    /// Frees memory. Returns whether the log still has readers.
    pub(crate) fn tidy(&mut self, tail_max: usize) -> bool {
        self.shorten(tail_max);
        self.tail.shrink_to(self.tail.len() * 3 / 2);
        self.aborted.shrink_to_fit();
        self.excerpt.take_if(|it| it.made_at.elapsed() >= EXCERPT_AGE_MAX);
        if self.tenure.is_held() {
            self.used_at = Instant::now();
        }
        self.used_at.elapsed() < LINGER
    }

    pub(crate) fn memory(&self) -> usize {
        let runs = self.tail.capacity() + self.excerpt.as_ref().map_or(0, |it| it.runs.capacity());
        let aborted = self.aborted.capacity() * size_of::<Aborted>();
        size_of::<Self>() + size_of_val(&self.epochs[..]) + runs * size_of::<Spot>() + aborted
    }

    fn shorten(&mut self, tail_max: usize) {
        while self.tail.len() + self.aborted.len() > tail_max
            && let Some(oldest) = self.tail.front()
        {
            self.trim(oldest.placed.run.next);
        }
    }

    fn trim(&mut self, from: Offset) {
        self.tail_from = self.tail_from.max(from);
        while self.tail.pop_front_if(|it| it.placed.run.next <= self.tail_from).is_some() {}
        while self.aborted.pop_front_if(|it| it.last < self.tail_from).is_some() {}
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.tenure.end();
    }
}
