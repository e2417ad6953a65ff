//! Deletes from the bucket what no kept moment needs. No other code deletes an object that a moment has used.
//!
//! A base and its cuts expire together, when the next base is older than the history. So the newest ones never expire. All deletions
//! follow from the oldest kept base, which belongs to this claim or an earlier one. So a later claim's objects are safe, and a
//! deletion also completes all interrupted ones.

use std::time::Duration;

use ottla_storage::Clock;
use ottla_storage_local::catalog::ObjectId;

use super::shared::{CopyError, Shared};
use crate::{
    bucket::BucketError,
    claims::Claim,
    cuts::{
        self, Base, Chain, ChainError, CutId, Target,
        keys::{self, BASES, CUTS, DELETED, PARTS, STATE, STEPS, STOPS},
    },
};

/// The most keys in memory.
const KEYS_MAX: usize = 1000;
/// A deletion needs a few listings. So the next one waits for a hundredth of the history, but at most this long.
const PAUSE_MAX: Duration = Duration::from_mins(15);
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// A restore has at least this long to download the steps of the cut that it has found.
const STEPS_PAUSE: Duration = Duration::from_mins(1);
const WORK: &str = "deleting old restore points";

pub(super) struct History<'a> {
    shared: &'a Shared,
    claim: &'a Claim,
    /// Oldest first, each with the monotonic time since which this run knows it.
    kept: Vec<(Base, Duration)>,
    /// The last claim before this run, until its bases and the earlier ones are listed.
    unlisted_claim: Option<u64>,
    paused_until: Duration,
    /// No earlier cut has steps. A listing begins here, because a bucket with versioning keeps a marker for each deleted step.
    steps_from: CutId,
    /// The claim with which this run has begun. Any cut of an earlier one may have steps.
    first_claim: u64,
    /// The last cut at the previous deletion of steps, and the time of the next deletion.
    next_steps: (Option<CutId>, Duration),
}

impl<'a> History<'a> {
    pub(super) fn new(shared: &'a Shared, claim: &'a Claim) -> Self {
        let unlisted_claim = Some(claim.number().saturating_sub(1));
        Self {
            shared,
            claim,
            kept: Vec::new(),
            unlisted_claim,
            paused_until: Duration::ZERO,
            steps_from: CutId { claim: claim.number(), number: 0 },
            first_claim: claim.number(),
            next_steps: (None, Duration::ZERO),
        }
    }

    /// Deletes what the run that took `claim` would have deleted by now.
    pub(super) fn expire_before_first_base(shared: &'a Shared, claim: &'a Claim) {
        let mut history = Self::new(shared, claim);
        let outcome = history.list_bases(claim.number()).and_then(|()| history.expire());
        shared.report(WORK, outcome.err().as_ref());
    }

    /// The base must be confirmed.
    pub(super) fn add(&mut self, base: Base) {
        self.kept.push((base, self.shared.now()));
    }

    /// Makes no request unless something is due.
    pub(super) fn step(&mut self) {
        if self.shared.now() < self.paused_until {
            return;
        }
        let outcome = match self.unlisted_claim {
            Some(last_claim) => self.list_bases(last_claim),
            None => self.delete_replaced_steps().and_then(|()| self.expire()),
        };
        if outcome.is_err() {
            self.paused_until = self.shared.now() + RETRY_PAUSE;
        }
        self.shared.report(WORK, outcome.err().as_ref());
    }

    fn list_bases(&mut self, last_claim: u64) -> Result<(), CopyError> {
        let mut bases = cuts::bases(&self.shared.bucket)?;
        let now = self.shared.now();
        // A head that has arrived too late must not let the base of the newest cuts expire.
        match Chain::find(&self.shared.bucket, Target::Newest) {
            Ok(newest) => bases.retain(|base| base.cut.id <= newest.base.cut.id),
            Err(ChainError::Bucket(error)) => return Err(error.into()),
            Err(_) => {}
        }
        let earlier = bases.into_iter().filter(|base| base.cut.id.claim <= last_claim);
        self.kept.splice(..0, earlier.map(|base| (base, now)));
        self.unlisted_claim = None;
        self.first_claim = last_claim + 1;
        self.steps_from =
            self.kept.first().map_or(self.steps_from, |(oldest, _)| oldest.cut.id.min(self.steps_from));
        Ok(())
    }

    fn delete_replaced_steps(&mut self) -> Result<(), CopyError> {
        let (end, due) = self.next_steps;
        if self.shared.now() >= due {
            end.map_or(Ok(()), |end| self.delete_steps_before(end))?;
            let last = self.shared.state.lock().last;
            self.next_steps = (last.map(|(id, _)| id), self.shared.now() + STEPS_PAUSE);
        }
        Ok(())
    }

    /// The cut `end` must be confirmed.
    fn delete_steps_before(&mut self, end: CutId) -> Result<(), BucketError> {
        let from = self.steps_from;
        let may_exist =
            from.claim < self.first_claim || self.shared.state.lock().last_with_steps >= Some(from);
        if from < end && may_exist {
            let first = keys::key(STEPS, from.claim, from.number, &[]);
            self.delete_while(STEPS, Some(&first), &|id| id < (end.claim, end.number))?;
        }
        self.steps_from = from.max(end);
        Ok(())
    }

    fn expire(&mut self) -> Result<(), CopyError> {
        let history = self.shared.state.lock().history;
        let Some(expired) = self.count_expired(history) else { return Ok(()) };
        // The next start looks for steps only from the oldest base on.
        self.delete_steps_before(self.kept[expired].0.cut.id)?;
        self.delete_before(&self.kept[expired].0)?;
        self.kept.drain(..expired);
        self.paused_until = self.shared.now() + (history / 100).min(PAUSE_MAX);
        Ok(())
    }

    fn count_expired(&self, history: Duration) -> Option<usize> {
        let time = &self.shared.time;
        let now = time.monotonic();
        let wall = time.wall();
        let mut expired = None;
        // After an hour, `TimeJudge` accepts a downtime of a few days. If the clock is ahead instead, that would cost the whole history.
        let trusted = time.now_for_age(history).0.min(wall.0 - self.shared.doubt_at_start);
        let old = trusted.saturating_sub(history.as_millis().try_into().unwrap_or(i64::MAX));
        for (earlier, (base, known_at)) in self.kept.iter().enumerate().skip(1) {
            // Nobody can set the monotonic clock, so it also ends the bases of a clock that was ahead.
            if base.cut.time.0 <= old || now - *known_at >= history {
                expired = Some(earlier);
            } else if base.cut.time <= wall {
                break;
            }
        }
        expired
    }

    fn delete_before(&self, oldest: &Base) -> Result<(), CopyError> {
        let bucket = &self.shared.bucket;
        let catalog = self.shared.pieces.catalog();
        let CutId { claim, number } = oldest.cut.id;
        self.claim.confirm()?;
        self.delete_while(BASES, Some(&oldest.key()), &|id| id > (!claim, !number))?;
        // A takeover claims, and then looks for its base. So either it misses that head, or this broker sees its claim.
        self.claim.confirm()?;
        for (folder, first_kept) in [
            (CUTS, number),
            (STOPS, number),
            (DELETED, number + 1),
            (PARTS, oldest.cut.parts.start),
            (STATE, oldest.state.start),
        ] {
            self.delete_while(folder, None, &|id| id < (claim, first_kept))?;
        }
        loop {
            let objects = catalog.released(oldest.catalog, KEYS_MAX)?;
            if objects.is_empty() {
                return Ok(());
            }
            bucket.delete(&Vec::from_iter(objects.iter().copied().map(ObjectId::key)))?;
            catalog.forget(&objects)?;
        }
    }

    /// `is_expired` gets the first two numbers of each key.
    fn delete_while(
        &self,
        folder: &str,
        after: Option<&str>,
        is_expired: &dyn Fn((u64, u64)) -> bool,
    ) -> Result<(), BucketError> {
        let bucket = &self.shared.bucket;
        let mut expired = Vec::new();
        for key in bucket.list(folder, after) {
            let key = key?;
            let Some(&[claim, number, ..]) = keys::numbers(folder, &key).as_deref() else { continue };
            if !is_expired((claim, number)) {
                break;
            }
            expired.push(key);
            if expired.len() == KEYS_MAX {
                bucket.delete(&expired)?;
                expired.clear();
            }
        }
        bucket.delete(&expired)
    }
}
