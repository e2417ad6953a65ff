//! The thread that decides when a base is due, uploads its files, and hands it to the cutter. Between bases, it deletes the expired
//! history.

use std::{mem, path::PathBuf, time::Duration};

use ottla_health::catalogue::{BACKUP_GAVE_UP_RECORDS, BACKUP_HAS_DELETED_RECORDS, BACKUP_LACKS_RECORDS};
use ottla_records::TimestampMs;
use ottla_storage::{conditions::Case, erasure::ERASURE_DELAY};
use ottla_storage_local::Environment;

use super::{
    history::History,
    shared::{CopierState, CopyError, Handover, Shared, WholeState},
    survey::Survey,
};
use crate::{
    claims::Claim,
    cuts::{
        Base,
        keys::STATE,
        show_time,
        writer::{PartNumbers, StreamWriter},
    },
    pieces::{IfUnhealed, PiecesError},
};

/// How often the thread checks whether eviction waits for a base.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a failure doubles from the first to the second.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// New damage causes a base, which heals it, but not sooner than this after the previous one.
const HEALING_PAUSE: Duration = Duration::from_secs(30);
/// A restore needs a request for each cut.
const CHAIN_CUTS_MAX: u64 = 256;
/// A whole database keeps rows that were deleted later. So an outdated one is replaced at this age.
const STATE_AGE_MAX: Duration = ERASURE_DELAY;
/// Acknowledgements wait for the cut of a base, but not for the upload of a whole database. So that cut repeats at most these pages.
const AWAITED_PAGES_BYTES_MAX: u64 = 1 << 20;
/// The pause after a failed replacement, which may have uploaded most of the database.
const STATE_RETRY_PAUSE: Duration = Duration::from_mins(15);
/// How long bases fail because they would lose records that only the cuts have intact. Until then, a restore loses nothing.
const UNHEALED_WAIT: Duration = Duration::from_hours(1);
/// The same if other records wait for the base.
const UNHEALED_WAIT_URGENT: Duration = Duration::from_mins(1);
const STATE_WORK: &str = "uploading the whole state.db";

struct BaseMaker<'a> {
    shared: &'a Shared,
    claim: &'a Claim,
    history: History<'a>,
    state: Option<UploadedState>,
    state_parts: PartNumbers,
    /// The number of the last request that the present base answers.
    request: u64,
    /// When the last base has ended, or proved unnecessary.
    checked_at: Duration,
    /// Zero if the last base has succeeded.
    retry_pause: Duration,
    /// When healing first failed since the last base.
    unhealed_since: Option<Duration>,
}

struct UploadedState {
    whole: WholeState,
    at: Duration,
    /// The length of the changed pages in all later bases.
    repeated_bytes: u64,
    /// Set after a replacement has failed.
    retry_at: Option<Duration>,
}

pub(super) fn run(shared: &Shared, (environment, dir): &(Environment, PathBuf)) {
    while shared.wait(RETRY_PAUSES.1, &|state| state.is_reachable).is_some_and(|state| !state.is_reachable) {
        // A full bucket has no room for a new claim. The cutter reports why it gets none.
        if let Ok(claim) = Claim::last(environment, dir, &shared.bucket) {
            History::expire_before_first_base(shared, &claim);
        }
    }
    let Some(claim) = shared.claim.get() else { return };
    if !claim.journal().has_cuts() {
        erase_deleted(shared);
    }
    let mut maker = BaseMaker {
        shared,
        claim,
        history: History::new(shared, claim),
        state: None,
        state_parts: PartNumbers::default(),
        request: 0,
        checked_at: Duration::ZERO,
        retry_pause: Duration::ZERO,
        unhealed_since: None,
    };
    let has_work = |state: &mut CopierState| match state.handover {
        Handover::None => state.bases.is_pending(),
        Handover::Offered(..) | Handover::Taken => false,
        Handover::Done(_) => true,
    };
    let mut survey = Survey::new(shared, claim);
    let mut pause = Duration::ZERO;
    while shared.wait(pause, &has_work).is_some() {
        survey.step();
        maker.step();
        // This also runs while bases fail, because the bucket may be full.
        maker.history.step();
        pause = POLL_INTERVAL;
    }
}

/// Keeps the records that were deleted earlier out of a new backup. This time does not count for `bucket.max.lag.ms`.
fn erase_deleted(shared: &Shared) {
    shared.refuse_writes_behind(Duration::MAX);
    let outcome = shared.capture.erase_deleted(shared.options.erasure_patience);
    shared.refuse_writes_behind(shared.now());
    if let Err(reason) = outcome
        && !shared.bucket.is_cancelled()
    {
        shared.conditions.raise(&BACKUP_HAS_DELETED_RECORDS, Case::of_broker(&reason));
    }
}

impl BaseMaker<'_> {
    fn step(&mut self) {
        let mut state = self.shared.state.lock();
        if matches!(state.handover, Handover::Offered(..) | Handover::Taken) {
            return;
        }
        let handover = mem::take(&mut state.handover);
        let request = state.bases.asked;
        drop(state);
        if let Handover::Done(base) = handover {
            let outcome = base.and_then(|base| self.complete(base).map_err(|error| error.to_string()));
            self.publish(outcome.err());
        } else if request > self.request || self.is_due() {
            self.request = request;
            self.shared.state.lock().is_base_running = true;
            if let Err(error) = self.offer() {
                self.publish(Some(error.to_string()));
            }
        }
    }

    fn is_due(&mut self) -> bool {
        let Shared { options, pieces, .. } = self.shared;
        let now = self.shared.now();
        let CopierState { chain, has_base, is_reachable, lacks_objects, .. } = *self.shared.state.lock();
        let do_cuts_fail = self.shared.state.lock().do_cuts_fail();
        let waited = now - self.checked_at;
        if !is_reachable || waited < self.retry_pause {
            return false;
        }
        let Some(chain) = chain.filter(|_| !lacks_objects && !pieces.is_base_wanted()) else { return true };
        if self.shared.is_far_behind() {
            // Each cut of a backlog can be restored, but a base only at its end.
            return do_cuts_fail;
        }
        let is_long = chain.cuts >= CHAIN_CUTS_MAX || chain.bytes >= options.base_bytes.max(1);
        if is_long || !has_base || !self.retry_pause.is_zero() {
            return true;
        }
        if waited >= HEALING_PAUSE && pieces.has_new_damage() {
            return true;
        }
        if waited < options.base_interval {
            return false;
        }
        self.checked_at = now;
        let is_state_outdated = self.state.as_ref().is_some_and(|it| {
            it.retry_at.is_some()
                || (it.is_old(now) && self.shared.capture.has_commits_after(it.whole.version))
        });
        // If cuts cannot read a batch, a base may get past it.
        chain.cuts > 0 || do_cuts_fail || is_state_outdated || pieces.is_base_due()
    }

    fn offer(&mut self) -> Result<(), CopyError> {
        let state = self.whole_state()?;
        let prepared = self.shared.pieces.prepare_with(state.claim, self.if_unhealed());
        if matches!(prepared, Err(PiecesError::Unhealed(_))) {
            self.unhealed_since.get_or_insert(self.shared.now());
        }
        let prepared = Box::new(prepared?);
        self.shared.change(|it| it.handover = Handover::Offered(prepared, state));
        Ok(())
    }

    fn if_unhealed(&self) -> IfUnhealed {
        let CopierState { chain, lacks_objects, .. } = *self.shared.state.lock();
        let do_cuts_fail = self.shared.state.lock().do_cuts_fail();
        let is_urgent =
            chain.is_none() || do_cuts_fail || lacks_objects || self.shared.pieces.is_base_wanted();
        let wait = if is_urgent { UNHEALED_WAIT_URGENT } else { UNHEALED_WAIT };
        match self.unhealed_since {
            Some(since) if self.shared.now() - since >= wait => IfUnhealed::GiveUp,
            _ => IfUnhealed::Fail,
        }
    }

    /// Each base repeats the pages since the whole database. A new one is uploaded when these have cost as much.
    fn whole_state(&mut self) -> Result<WholeState, CopyError> {
        let capture = &self.shared.capture;
        let now = self.shared.now();
        let claim = self.claim.number();
        if self.shared.state.lock().lacks_objects
            || self.state.as_ref().is_some_and(|it| it.whole.claim != claim)
        {
            self.state = None;
        }
        if let Some(state) = &mut self.state {
            let changed_bytes = capture.state_bytes(Some(state.whole.version));
            state.repeated_bytes += changed_bytes;
            let delays_answers = self.shared.options.is_awaited && changed_bytes > AWAITED_PAGES_BYTES_MAX;
            let is_recent =
                state.repeated_bytes < capture.state_bytes(None) && !state.is_old(now) && !delays_answers;
            if state.retry_at.map_or(is_recent, |at| now < at) {
                return Ok(state.whole.clone());
            }
        }
        let mut stream = StreamWriter::new(&self.shared.bases_bucket, STATE, claim, &mut self.state_parts);
        let version = capture.whole_state(&mut |pages| Ok(stream.write(&pages.into())?));
        if let (Err(CopyError::Capture(error)), Some(state)) = (&version, &mut self.state) {
            // A page may be damaged on the disk, and the earlier upload has it intact.
            self.shared.report(STATE_WORK, Some(error));
            state.retry_at = Some(now + STATE_RETRY_PAUSE);
            return Ok(state.whole.clone());
        }
        let whole = WholeState { claim, version: version?, parts: stream.finish()? };
        self.state = Some(UploadedState { whole: whole.clone(), at: now, repeated_bytes: 0, retry_at: None });
        self.shared.report(STATE_WORK, None::<&String>);
        Ok(whole)
    }

    /// The cutter has confirmed this base.
    fn complete(&mut self, base: Base) -> Result<(), CopyError> {
        let Shared { pieces, conditions, .. } = self.shared;
        let number = base.catalog;
        self.unhealed_since = None;
        if let Some(what) = pieces.take_given_up() {
            let before = show_time(TimestampMs(base.cut.time.0 - 1));
            let detail = format!("{what}; the last restore point before the loss is `--at {before}`");
            conditions.raise(&BACKUP_GAVE_UP_RECORDS, Case::new(&base.cut.id.to_string(), &detail));
        }
        self.history.add(base);
        pieces.confirmed(number)?;
        let damaged = Vec::from_iter(pieces.damaged_files()?.iter().map(ToString::to_string));
        if damaged.is_empty() {
            conditions.clear(&BACKUP_LACKS_RECORDS, "files");
        } else {
            conditions.raise(&BACKUP_LACKS_RECORDS, Case::new("files", &damaged.join(", ")));
        }
        Ok(())
    }

    fn publish(&mut self, failure: Option<String>) {
        self.checked_at = self.shared.now();
        self.retry_pause = match failure {
            Some(_) => (self.retry_pause * 2).clamp(RETRY_PAUSES.0, RETRY_PAUSES.1),
            None => Duration::ZERO,
        };
        self.shared.report("uploading files", failure.as_ref());
        self.shared.change(|state| {
            state.is_base_running = false;
            state.do_bases_fail = failure.is_some();
            state.lacks_objects &= failure.is_some();
            state.bases.answer(self.request, failure);
        });
    }
}

impl UploadedState {
    fn is_old(&self, now: Duration) -> bool {
        now - self.at >= STATE_AGE_MAX
    }
}
