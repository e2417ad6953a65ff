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
        keys::{self, BASES, CUTS, DELETED, PARTS, STATE, STOPS},
    },
};

/// The most keys in memory.
const KEYS_MAX: usize = 1000;
/// A deletion needs a few listings. So the next one waits for a hundredth of the history, but at most this long.
const PAUSE_MAX: Duration = Duration::from_mins(15);
const RETRY_PAUSE: Duration = Duration::from_secs(30);
const WORK: &str = "deleting old restore points";

pub(super) struct History<'a> {
    shared: &'a Shared,
    claim: &'a Claim,
    /// Oldest first, each with the monotonic time since which this run knows it.
    kept: Vec<(Base, Duration)>,
    /// The last claim before this run, until its bases and the earlier ones are listed.
    unlisted_claim: Option<u64>,
    paused_until: Duration,
}

impl<'a> History<'a> {
    pub(super) fn new(shared: &'a Shared, claim: &'a Claim) -> Self {
        let unlisted_claim = Some(claim.number().saturating_sub(1));
        Self { shared, claim, kept: Vec::new(), unlisted_claim, paused_until: Duration::ZERO }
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
            None => self.expire(),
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
        Ok(())
    }

    fn expire(&mut self) -> Result<(), CopyError> {
        let history = self.shared.state.lock().history;
        let Some(expired) = self.count_expired(history) else { return Ok(()) };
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
