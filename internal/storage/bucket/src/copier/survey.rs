//! Checks that a restore would find the newest moment, and all its objects: at each start, daily, and when the cutter has missed
//! an object. It only lists keys. It also checks that the key file could still decrypt them.
//!
//! It runs only between bases, so the catalog gains no object during a step.

use std::{mem, time::Duration};

use ottla_health::catalogue::BACKUP_OBJECTS_MISSING;
use ottla_storage::{Clock, conditions::Case};
use ottla_storage_local::catalog::{ObjectId, base_number};

use super::shared::{CopyError, Handover, Shared};
use crate::{
    claims::Claim,
    cuts::{Chain, ChainError, CutId, Target},
};

const INTERVAL: Duration = Duration::from_hours(24);
/// The key file is checked more often than the bucket, because the broker has the only copy of a lost key, and forgets it when it stops.
const KEY_FILE_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// The pause before the check of a chain that has replaced an incomplete one. Each failure costs a base.
const REPEAT_PAUSE: Duration = Duration::from_mins(15);
/// A base waits for one step with this many objects.
const STEP_OBJECTS: usize = 1000;
/// No claim has the number 0.
const BEFORE_ALL: ObjectId = ObjectId { claim: 0, number: 0 };

pub(super) struct Survey<'a> {
    shared: &'a Shared,
    claim: &'a Claim,
    stage: Stage,
    began: Duration,
    paused_until: Duration,
    key_file_due: Duration,
    /// Whether this survey has missed an object that the disk cannot replace.
    has_found_loss: bool,
}

#[derive(Clone, Copy)]
enum Stage {
    /// The data objects after this one are next.
    Data(ObjectId),
    /// The heads and their parts are next, as soon as a base has replaced any missing data.
    Chain,
    Done,
}

impl<'a> Survey<'a> {
    pub(super) fn new(shared: &'a Shared, claim: &'a Claim) -> Self {
        let stage = Stage::Data(BEFORE_ALL);
        let began = shared.now();
        Self { shared, claim, stage, began, paused_until: began, key_file_due: began, has_found_loss: false }
    }

    pub(super) fn step(&mut self) {
        if let Some(file) =
            self.shared.options.key_file.as_ref().filter(|_| self.shared.now() >= self.key_file_due)
        {
            self.key_file_due = self.shared.now() + KEY_FILE_INTERVAL;
            self.shared.report("checking the key file", file.fault().as_ref());
        }
        let is_due = !matches!(self.stage, Stage::Data(_)) && self.shared.now() - self.began >= INTERVAL;
        if mem::take(&mut self.shared.state.lock().is_survey_wanted) || is_due {
            *self = Self::new(self.shared, self.claim);
        }
        let state = self.shared.state.lock();
        let last = state.last.filter(|_| !state.lacks_objects);
        if self.shared.now() < self.paused_until || !matches!(state.handover, Handover::None) {
            return;
        }
        drop(state);
        let outcome = match (self.stage, last) {
            (Stage::Data(after), _) => {
                self.compare_data(after).map(|last| last.map_or(Stage::Chain, Stage::Data))
            }
            (Stage::Chain, Some((last, _))) => self.check_chain(last),
            _ => return,
        };
        match outcome {
            Ok(stage) => self.stage = stage,
            Err(_) => self.paused_until = self.shared.now() + RETRY_PAUSE,
        }
        self.shared.report("checking the backup", outcome.err().as_ref());
    }

    fn check_chain(&mut self, last: CutId) -> Result<Stage, CopyError> {
        let Shared { bucket, time, .. } = self.shared;
        let is_complete = match Chain::to_restore(bucket, Target::Newest) {
            Ok(chain) => chain.last().id >= last && chain.has_all_parts(bucket)?,
            Err(ChainError::Bucket(error)) => return Err(error.into()),
            Err(_) => false,
        };
        if !is_complete {
            self.claim.confirm()?;
            self.copy_again(&format!("an object of the restore points up to {last}"));
            self.paused_until = self.shared.now() + REPEAT_PAUSE;
            return Ok(Stage::Chain);
        }
        if !self.has_found_loss {
            self.shared.state.lock().checked_at = Some(time.wall());
        }
        Ok(Stage::Done)
    }

    /// Returns the last compared object, unless all are compared.
    fn compare_data(&mut self, after: ObjectId) -> Result<Option<ObjectId>, CopyError> {
        let Shared { bucket, pieces, conditions, .. } = self.shared;
        let own = self.claim.number();
        let parse = |key: String| ObjectId::parse(&key);
        let listing = bucket.list(ObjectId::PREFIX, Some(&after.key()));
        let listed = listing.filter_map(|key| key.map(parse).transpose()).take(STEP_OBJECTS);
        let listed = listed.collect::<Result<Vec<_>, _>>()?;
        let used = pieces.catalog().used_after(after, STEP_OBJECTS)?;
        let last = [&listed, &used].into_iter().filter_map(|ids| ids.get(STEP_OBJECTS - 1).copied()).min();
        let compared = used.iter().filter(|id| last.is_none_or(|last| **id <= last));
        let missing = Vec::from_iter(compared.filter(|id| listed.binary_search(id).is_err()));
        if !missing.is_empty() {
            // A successor may have deleted them, or the folder may be unmounted.
            self.claim.confirm()?;
        }
        for &object in missing {
            let files = pieces.catalog().files_in(object)?;
            // An earlier run may have discarded its files. The newest base still needs it.
            if files.is_empty() {
                self.copy_again(&object.key());
            }
            for file in files {
                if file.is_remote {
                    self.has_found_loss = true;
                    let detail = format!("{} had the only copy of a part of {}", object.key(), file.name);
                    conditions.raise(&BACKUP_OBJECTS_MISSING, Case::new("lost", &detail));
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
        self.shared.conditions.raise(&BACKUP_OBJECTS_MISSING, Case::new("still on the disk", &detail));
    }
}
