//! Compares the keys in the bucket with those that the copy needs: at each start, daily, and when the newest head is
//! missing. It reads no objects.
//!
//! It runs only between bases, so the catalog gains no object during a step.

use std::{mem, time::Duration};

use ottla_storage::conditions::Case;
use ottla_storage_local::catalog::{ObjectId, base_number};

use super::{
    causes::OBJECTS_MISSING,
    shared::{CopyError, Handover, Shared},
};
use crate::{
    claims::Claim,
    cuts::{Chain, ChainError, Target},
};

const INTERVAL: Duration = Duration::from_hours(24);
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// A base waits for one step with this many objects.
const STEP_OBJECTS: usize = 1000;
/// No claim has the number 0.
const BEFORE_ALL: ObjectId = ObjectId { claim: 0, number: 0 };

pub(super) struct Survey<'a> {
    shared: &'a Shared,
    claim: &'a Claim,
    compared_until: ObjectId,
    paused_until: Duration,
}

impl<'a> Survey<'a> {
    pub(super) fn new(shared: &'a Shared, claim: &'a Claim) -> Self {
        Self { shared, claim, compared_until: BEFORE_ALL, paused_until: Duration::ZERO }
    }

    pub(super) fn step(&mut self) {
        let now = self.shared.now();
        if mem::take(&mut self.shared.state.lock().is_survey_wanted) {
            (self.compared_until, self.paused_until) = (BEFORE_ALL, now);
        }
        if now < self.paused_until || !matches!(self.shared.state.lock().handover, Handover::None) {
            return;
        }
        let chain = if self.compared_until == BEFORE_ALL { self.check_chain() } else { Ok(()) };
        let outcome = chain.and_then(|()| self.compare_data());
        match outcome {
            Ok(Some(last)) => self.compared_until = last,
            Ok(None) => (self.compared_until, self.paused_until) = (BEFORE_ALL, now + INTERVAL),
            Err(_) => self.paused_until = self.shared.now() + RETRY_PAUSE,
        }
        self.shared.report("listing the bucket", outcome.err().as_ref());
    }

    fn check_chain(&self) -> Result<(), CopyError> {
        // A start begins a new chain anyway.
        let Some((last, _)) = self.shared.state.lock().last else { return Ok(()) };
        let is_complete = match Chain::find(&self.shared.bucket, Target::Cut(last)) {
            Ok(chain) => chain.has_all_parts(&self.shared.bucket)?,
            Err(ChainError::Bucket(error)) => return Err(error.into()),
            Err(_) => false,
        };
        if !is_complete {
            self.claim.confirm()?;
            self.copy_again(&format!("an object of the cuts up to {last}"));
        }
        Ok(())
    }

    /// Returns the last compared object, unless all are compared.
    fn compare_data(&self) -> Result<Option<ObjectId>, CopyError> {
        let (Shared { bucket, pieces, conditions, .. }, own) = (self.shared, self.claim.number());
        let parse = |key: String| ObjectId::parse(&key);
        let listing = bucket.list(ObjectId::PREFIX, Some(&self.compared_until.key()));
        let listed = listing.filter_map(|key| key.map(parse).transpose()).take(STEP_OBJECTS);
        let listed = listed.collect::<Result<Vec<_>, _>>()?;
        let used = pieces.catalog().used_after(self.compared_until, STEP_OBJECTS)?;
        let last = [&listed, &used].into_iter().filter_map(|ids| ids.get(STEP_OBJECTS - 1).copied()).min();
        let compared = used.iter().filter(|id| last.is_none_or(|last| **id <= last));
        let missing = Vec::from_iter(compared.filter(|id| listed.binary_search(id).is_err()));
        if !missing.is_empty() {
            // A successor may have deleted them, or the folder may be unmounted.
            self.claim.confirm()?;
        }
        for &object in missing {
            for file in pieces.catalog().files_in(object)? {
                if file.is_remote {
                    let detail = format!("{} had the only copy of a part of {}", object.key(), file.name);
                    conditions.raise(&OBJECTS_MISSING, Case::new("lost", &detail));
                } else {
                    self.copy_again(&object.key());
                    pieces.discard_copy(own, &file)?;
                }
            }
        }
        // The catalog lacks the objects of interrupted uploads, and those from after a restored moment. Any cut of an earlier
        // claim may need them, so they count as released by the first base of this claim.
        let unused =
            Vec::from_iter(listed.into_iter().filter(|id| id.claim < own && used.binary_search(id).is_err()));
        if !unused.is_empty() {
            pieces.catalog().release_unknown(&unused, base_number(own, 0))?;
        }
        Ok(last)
    }

    fn copy_again(&self, missing: &str) {
        self.shared.state.lock().lacks_objects = true;
        let detail = format!("{missing} was missing");
        self.shared.conditions.raise(&OBJECTS_MISSING, Case::new("still on the disk", &detail));
    }
}
