//! The thread that takes the claim, all cuts including those of bases, and the steps between them.
//!
//! A number gets only one head. Once a head exists in memory, the cutter repeats it until it is confirmed, because any attempt
//! may have arrived. Before that, it can abandon the cut.

use std::{mem, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_health::catalogue::{BACKUP_LACKS_RECORDS, BACKUP_OBJECTS_MISSING};
use ottla_records::Offset;
use ottla_storage::{BackupError, BucketCall, conditions::Case};
use ottla_storage_local::{
    Environment,
    capture::{CaptureError, Captured, Moment, Since, Sink},
};

use super::{
    shared::{ChainSize, CopierState, CopyError, DURABLE_WAIT_MAX, Handover, Shared, Waiter, WholeState},
    stepper::Stepper,
};
use crate::{
    bucket::BucketError,
    claims::{self, CLONE_WAIT, Claim, ClaimError, CopiedLogs},
    cuts::{
        Base, Chain, ChainError, Cut, CutId, DeletedTopic, FileKind, Target, deletions,
        keys::{Link, PARTS},
        steps,
        writer::{PartNumbers, StreamWriter},
    },
    pieces::PreparedBase,
};

/// The longest pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause after a failure while the broker refuses producers.
const AWAITED_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The least time between the beginnings of two uploads for waiting clients, unless they are large. It bounds the cost of the requests.
const UPLOAD_INTERVAL: Duration = Duration::from_millis(100);
/// Producers wait while the next upload would take longer than about two seconds, within these limits.
const WAITING_BYTES: (u64, u64) = (1 << 20, 64 << 20);
/// An idle broker looks for its newest head once in this many intervals. Each look costs a request.
const INTERVALS_PER_LOOK: u64 = 60;
/// A part of a backlog should travel in about this time. A failure costs all its bytes.
const PART_TIME: Duration = Duration::from_secs(5);
/// The subject of the holes in cuts. The next base has them in its files.
const RECENT_RECORDS: &str = "recent records";

struct Cutter<'a> {
    shared: &'a Shared,
    parts: PartNumbers,
    unconfirmed: Option<Head>,
    /// The key of the last confirmed head, and the idle intervals since then.
    newest: Option<(String, u64)>,
    /// The last claim for which the cutter has tried a link.
    linked_claim: u64,
    /// Whether the last list of deleted topics was full.
    has_more_deletions: bool,
    /// A longer backlog travels in several cuts.
    part_bytes: u64,
    /// `None` while only a cut can continue the copy.
    stepper: Option<Stepper>,
    /// The callers that wait for the running upload, or for a later one.
    waiters: Vec<Waiter>,
    /// The monotonic time before which no small upload begins for the waiters.
    paused_until: Duration,
}

/// How far a round has got.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Copied {
    /// The bucket has all changes from before the round.
    All,
    /// It has an earlier moment, and the next round can go on at once.
    PartOfBacklog,
    /// The changes must wait for a base.
    Nothing,
}

/// The data that a cut builds on.
#[derive(Clone, Copy)]
enum Origin<'a> {
    LastCut,
    Base(&'a PreparedBase, &'a WholeState),
    /// The last cut of an earlier claim.
    Link(CutId, &'a CopiedLogs),
}

/// A cut whose parts are stored.
struct Head {
    cut: Cut,
    base: Option<Base>,
    link: Option<Link>,
    deleted: Vec<DeletedTopic>,
    bytes: Bytes,
    cut_bytes: u64,
    moment: Moment,
    /// Describes its first hole.
    hole: Option<String>,
}

pub(super) fn run(shared: &Shared, directory: &(Environment, PathBuf)) {
    let mut cutter = Cutter {
        shared,
        parts: PartNumbers::default(),
        unconfirmed: None,
        newest: None,
        linked_claim: 0,
        has_more_deletions: false,
        part_bytes: shared.options.part_bytes_min(),
        stepper: None,
        waiters: Vec::new(),
        paused_until: Duration::ZERO,
    };
    let mut cut_due = shared.now();
    let mut must_announce = shared.options.waits_for_clones;
    while wait_for_round(shared, cut_due.saturating_sub(shared.now())).is_some() {
        cutter.let_waiters_gather();
        let began = shared.now();
        let (request, wants_cut) = cutter.begin_round(began);
        if !wants_cut && began < cut_due && cutter.step() {
            cutter.answer_waiters(Ok(()));
            continue;
        }
        let claim = shared.claim.get().map_or_else(|| take_claim(shared, directory, &mut must_announce), Ok);
        let outcome = claim.map_err(CopyError::from).and_then(|claim| cutter.cut_and_defend(claim));
        if let Err(CopyError::Claim(error)) = &outcome
            && error.is_fatal()
        {
            // The successor would lack every further record.
            shared.refuse_writes();
            shared.state.lock().is_replaced = error.has_other_owner();
            (shared.faults)(&error.to_string());
            return shared.stop();
        }
        let has_backlog = matches!(outcome, Ok(Copied::PartOfBacklog));
        let mut pause = if has_backlog { Duration::ZERO } else { shared.options.interval };
        if outcome.is_err() {
            cutter.part_bytes = shared.options.part_bytes_min();
            cutter.stepper = None;
            pause = pause.min(if shared.options.is_awaited { AWAITED_RETRY_PAUSE } else { RETRY_PAUSE });
            // This frees the batches whose hold has ended.
            shared.capture.has_changes();
        }
        cut_due = began.saturating_add(pause);
        cutter.publish((!has_backlog).then_some(request), outcome.as_ref().err());
        match outcome {
            Ok(Copied::All) => cutter.answer_waiters(Ok(())),
            Ok(Copied::PartOfBacklog | Copied::Nothing) => cutter.waiters.retain(|it| !it.is_closed()),
            Err(error) => cutter.answer_waiters(Err(BackupError(error.to_string().into()))),
        }
    }
}

fn wants_cut(state: &CopierState) -> bool {
    state.is_cut_due || state.cuts.is_pending() || matches!(state.handover, Handover::Offered(..))
}

/// Returns `None` after a stop. A long pause ends early for a clone, which does not wait for the whole interval.
fn wait_for_round(shared: &Shared, mut pause: Duration) -> Option<()> {
    let has_work = &|state: &mut CopierState| wants_cut(state) || !state.waiters.is_empty();
    while let Some(claim) =
        shared.claim.get().filter(|_| shared.options.waits_for_clones && pause > CLONE_WAIT.0)
    {
        let is_asked = has_work(&mut *shared.wait(CLONE_WAIT.0, has_work)?);
        let is_urgent = |error: ClaimError| error.is_fatal() || matches!(error, ClaimError::Contested { .. });
        pause = if is_asked || claim.watch().is_err_and(is_urgent) {
            Duration::ZERO
        } else {
            pause - CLONE_WAIT.0
        };
    }
    shared.wait(pause, has_work).map(drop)
}

fn take_claim<'a>(
    shared: &'a Shared,
    (environment, dir): &(Environment, PathBuf),
    must_announce: &mut bool,
) -> Result<&'a Arc<Claim>, ClaimError> {
    if *must_announce && claims::announce(&*environment.disk, dir, &shared.bucket)? {
        wait_for_clone(shared)?;
    }
    *must_announce = false;
    Claim::take(environment, dir, &shared.bucket).map(|claim| shared.claim.get_or_init(|| Arc::new(claim)))
}

/// Gives a running clone the time to see the announcement. It looks only between cuts, so the wait goes on while parts of its cut arrive.
fn wait_for_clone(shared: &Shared) -> Result<(), BucketError> {
    let pause = shared.options.interval.min(CLONE_WAIT.0) + CLONE_WAIT.1;
    let mut until = shared.now() + pause;
    let chain = match Chain::find(&shared.bucket, Target::Newest) {
        Err(ChainError::Bucket(error)) => return Err(error),
        found => found.ok(),
    };
    let count = || chain.as_ref().map_or(Ok(0), |chain| chain.count_later_parts(&shared.bucket));
    let mut parts = count()?;
    while shared.wait(until.saturating_sub(shared.now()), &|_| false).is_some() {
        if mem::replace(&mut parts, count()?) == parts {
            break;
        }
        until = shared.now() + pause;
    }
    Ok(())
}

impl Cutter<'_> {
    /// Lets more requests share a small upload.
    fn let_waiters_gather(&mut self) {
        let shared = self.shared;
        if shared.options.is_awaited && shared.capture.has_commits_after_steps() {
            if shared.capture.waiting_bytes() < steps::BYTES_MAX as u64 {
                drop(shared.wait(self.paused_until.saturating_sub(shared.now()), &|_| false));
            }
            self.paused_until = shared.now() + UPLOAD_INTERVAL;
        }
    }

    /// Takes the waiters. Returns the number of the last request for a cut, and whether a step would not be enough.
    fn begin_round(&mut self, now: Duration) -> (u64, bool) {
        let shared = self.shared;
        if shared.options.is_awaited {
            shared.change_deadline(|state| _ = state.upload_deadline.get_or_insert(now + DURABLE_WAIT_MAX));
            let bytes = shared.bucket.step_bytes(BucketCall::Put) as u64 / 2;
            shared.capture.limit_waiting_bytes(bytes.clamp(WAITING_BYTES.0, WAITING_BYTES.1));
        }
        let mut state = shared.state.lock();
        let has_new_waiters = !state.waiters.is_empty();
        self.waiters.append(&mut state.waiters);
        (state.cuts.asked, wants_cut(&state) || !has_new_waiters || state.chain.is_none())
    }

    /// With `durability = "bucket"`, a failure also refuses records until the next success.
    fn answer_waiters(&mut self, outcome: Result<(), BackupError>) {
        if self.shared.options.is_awaited {
            self.shared
                .change_deadline(|state| state.upload_deadline = outcome.is_err().then_some(Duration::ZERO));
        }
        self.waiters.drain(..).for_each(|waiter| drop(waiter.send(outcome.clone())));
    }

    /// Returns whether the bucket has all changes now. Otherwise a cut must follow, which reports a failure if it meets that too.
    fn step(&mut self) -> bool {
        if !self.shared.capture.has_commits_after_steps() {
            return self.stepper.is_some();
        }
        let stepper = self.stepper.take().zip(self.shared.claim.get());
        self.stepper = stepper.and_then(|(stepper, claim)| stepper.step(self.shared, claim).ok());
        self.stepper.is_some()
    }

    fn cut_and_defend(&mut self, claim: &Claim) -> Result<Copied, CopyError> {
        let mut outcome = self.cut(claim);
        if let Err(CopyError::Claim(contest @ ClaimError::Contested { .. })) = &outcome {
            claim.defend()?;
            // No condition: this broker's copy goes on, and the clone stops with the reason.
            tracing::warn!("{contest}; this broker keeps the bucket");
            outcome = self.cut(claim);
        }
        if claim.take_expiry() {
            let case = Case::new("claim", &"the broker's claim was missing, and it has created it again");
            self.shared.conditions.raise(&BACKUP_OBJECTS_MISSING, case);
            self.shared.state.lock().is_survey_wanted = true;
        }
        outcome
    }

    /// Copies the changes up to now, or the oldest part of a backlog, unless they must wait for a base.
    fn cut(&mut self, claim: &Claim) -> Result<Copied, CopyError> {
        let shared = self.shared;
        if !shared.state.lock().is_reachable {
            // Meanwhile somebody may have emptied the bucket, or taken it over.
            claim.confirm()?;
        }
        self.store_head(claim)?;
        if self.linked_claim != claim.number() {
            shared.state.lock().chain = None;
            self.unconfirmed = self.link(claim)?;
            self.linked_claim = claim.number();
            if self.unconfirmed.is_none() && claim.journal().has_cuts() {
                tracing::info!(
                    "the last restore point cannot be continued, so the next one must wait until the files are uploaded"
                );
            }
            self.store_head(claim)?;
        }
        if let Some((prepared, state)) = self.take_offer() {
            let head = self.write(claim, Origin::Base(&prepared, &state));
            drop(prepared);
            match head {
                Ok(head) => {
                    self.unconfirmed = Some(head);
                    return self.store_head(claim).map(|()| Copied::All);
                }
                // Cuts can go on without this base.
                Err(error) => shared.change(|it| it.handover = Handover::Done(Err(error.to_string()))),
            }
        }
        let now = shared.now();
        if !shared.capture.has_changes() && !self.has_more_deletions {
            claim.watch()?;
            self.watch_newest_head()?;
            shared.set_complete_at(now);
            return Ok(if shared.state.lock().chain.is_some() { Copied::All } else { Copied::Nothing });
        }
        if shared.waits_for_base() {
            return Ok(claim.watch().map(|()| Copied::Nothing)?);
        }
        if shared.capture.uncopied_bytes() > (shared.bucket.step_bytes(BucketCall::Put) / 2) as u64 {
            // A clone may stop waiting before the first part of this cut arrives.
            claim.watch()?;
        }
        match self.write(claim, Origin::LastCut) {
            Err(CopyError::Capture(error)) => {
                // Without a cut, nothing else would show a takeover.
                claim.watch()?;
                if error != CaptureError::Gap {
                    return Err(error.into());
                }
                shared.state.lock().chain = None;
                return Ok(Copied::Nothing);
            }
            head => self.unconfirmed = Some(head?),
        }
        let part = self.unconfirmed.as_ref().filter(|head| head.moment.is_earlier).map(|head| head.cut_bytes);
        self.store_head(claim)?;
        if let Some(bytes) = part {
            let growth = PART_TIME.div_duration_f64(shared.now() - now).min(2.0);
            let options = &shared.options;
            self.part_bytes =
                ((bytes as f64 * growth) as u64).clamp(options.part_bytes_min(), options.backlog_bytes);
            return Ok(Copied::PartOfBacklog);
        }
        Ok(Copied::All)
    }

    /// Takes the first cut of a claim as a continuation of the bucket's newest cut, if the directory still has all that follows it.
    fn link(&mut self, claim: &Claim) -> Result<Option<Head>, CopyError> {
        let shared = self.shared;
        let chain = match claim.journal().has_cuts().then(|| Chain::find(&shared.bucket, Target::Newest)) {
            Some(Ok(chain)) => chain,
            Some(Err(ChainError::Bucket(error))) => return Err(error.into()),
            _ => return Ok(None),
        };
        let Some(copied) = claim.journal().copied_logs(&chain) else { return Ok(None) };
        let bytes = shared.capture.bytes_after(&|log| copied.end(log), copied.epoch);
        // A restore rewinds the catalog of the cut to the base. Only the confirmation of a later base prevents that.
        let fits_base = shared.pieces.catalog().confirmed_base()?.is_none_or(|it| it <= chain.base.catalog);
        if !fits_base
            || bytes.is_none_or(|bytes| bytes > shared.options.backlog_bytes)
            || !chain.has_all_parts(&shared.bucket)?
        {
            return Ok(None);
        }
        match self.write(claim, Origin::Link(chain.last().id, &copied)) {
            Err(CopyError::Capture(_)) => Ok(None),
            head => head.map(Some),
        }
    }

    /// No object refers to the newest head, so a restore cannot notice its loss.
    fn watch_newest_head(&mut self) -> Result<(), CopyError> {
        let Some((key, intervals)) = &mut self.newest else { return Ok(()) };
        *intervals += 1;
        if intervals.is_multiple_of(INTERVALS_PER_LOOK) && !self.shared.bucket.exists(key)? {
            self.shared.state.lock().is_survey_wanted = true;
        }
        Ok(())
    }

    fn take_offer(&self) -> Option<(Box<PreparedBase>, WholeState)> {
        let handover = &mut self.shared.state.lock().handover;
        match mem::replace(handover, Handover::Taken) {
            Handover::Offered(prepared, state) => return Some((prepared, state)),
            other => *handover = other,
        }
        None
    }

    /// Takes a moment, and uploads its parts.
    fn write(&mut self, claim: &Claim, origin: Origin<'_>) -> Result<Head, CopyError> {
        let shared = self.shared;
        let mut hole = None;
        let mut stream = StreamWriter::new(&shared.bucket, PARTS, claim.number(), &mut self.parts);
        let ends = |log| match origin {
            Origin::LastCut => Offset::ZERO,
            Origin::Base(prepared, _) => prepared.end(log),
            Origin::Link(_, copied) => copied.end(log),
        };
        let since = match origin {
            Origin::LastCut => Since::LastCut,
            Origin::Base(_, state) if state.claim != claim.number() => {
                return Err(CaptureError::Failed("the base belongs to an earlier claim".into()).into());
            }
            Origin::Base(prepared, state) => {
                stream.write_file(FileKind::Checkpoint, &prepared.checkpoint)?;
                Since::Base { state: state.version, ends: &ends }
            }
            Origin::Link(..) => {
                // A tool or an upgrade may have rebuilt the database, so the cut has all its pages.
                let state =
                    shared.capture.whole_state::<CopyError>(&mut |it| Ok(stream.write(&it.into())?))?;
                Since::Base { state, ends: &ends }
            }
        };
        let each: Sink<'_, CopyError> = &mut |captured| {
            if let (Captured::Hole { log, offsets }, None) = (&captured, &hole) {
                hole =
                    Some(format!("the offsets {} to {} of log {}", offsets.start, offsets.end.0 - 1, log.0));
            }
            Ok(stream.write(&captured.into())?)
        };
        let moment = match since {
            Since::LastCut => shared.capture.cut_oldest(self.part_bytes, each)?,
            _ => shared.capture.cut(since, each)?,
        };
        if let (Some(hole), Origin::Base(..)) = (&hole, origin) {
            // An earlier cut may have these batches. The next attempt finds them in its files, and heals them.
            return Err(CaptureError::Failed(format!("{hole} are damaged")).into());
        }
        let cut_bytes = stream.bytes();
        let mut deleted = shared.pieces.catalog().deletions(deletions::TOPICS_MAX)?;
        deleted.retain(|topic| !moment.is_earlier || topic.time < moment.time);
        let (parts, bytes) = stream.finish_with_head()?;
        let last = shared.state.lock().last.filter(|(id, _)| id.claim == claim.number());
        let id = CutId { claim: claim.number(), number: last.map_or(1, |(id, _)| id.number + 1) };
        let cut = Cut { id, time: moment.time, parts };
        let mut base = None;
        let mut link = None;
        match origin {
            Origin::LastCut => {}
            Origin::Base(prepared, state) => {
                let state = state.parts.clone();
                base = Some(Base { cut: cut.clone(), catalog: prepared.number, state, next: None });
            }
            Origin::Link(after, _) => link = Some(Link { claim: id.claim, after }),
        }
        let has_all_logs = !matches!(origin, Origin::LastCut);
        claim.journal().add_cut(&cut, shared.capture.epoch(), has_all_logs, &mut moment.ends());
        Ok(Head { cut, base, link, deleted, bytes, cut_bytes, moment, hole })
    }

    /// Stores and confirms the unconfirmed head, if there is one.
    fn store_head(&mut self, claim: &Claim) -> Result<(), CopyError> {
        let shared = self.shared;
        if let Some(Head { cut, base, link, deleted, bytes, .. }) = &self.unconfirmed {
            if cut.id.claim == claim.number() {
                claim.note_cut(cut.id.number)?;
            }
            link.iter().try_for_each(|link| shared.bucket.write(&link.key(), Bytes::new()))?;
            if !deleted.is_empty() {
                deletions::write(&shared.bucket, cut.id, deleted)?;
            }
            let key = base.as_ref().map_or_else(|| cut.key(), Base::key);
            shared.bucket.write(&key, bytes.clone())?;
            claim.confirm()?;
            self.newest = Some((key, 0));
        }
        let Some(Head { cut, base, link, deleted, cut_bytes, moment, hole, .. }) = self.unconfirmed.take()
        else {
            return Ok(());
        };
        if base.is_some() {
            claim.journal().clear();
            claim.journal().add_cut(&cut, shared.capture.epoch(), true, &mut moment.ends());
        }
        // After a failure, the next cut lists the same topics again.
        let is_forgotten = !deleted.is_empty() && shared.pieces.catalog().forget_deletions(&deleted).is_ok();
        self.has_more_deletions = is_forgotten && deleted.len() == deletions::TOPICS_MAX;
        shared.set_complete_at(moment.at);
        shared.capture.confirm(moment);
        self.stepper = Some(Stepper::after(cut.id));
        match hole {
            Some(hole) => shared.conditions.raise(&BACKUP_LACKS_RECORDS, Case::new(RECENT_RECORDS, &hole)),
            None if base.is_some() => shared.conditions.clear(&BACKUP_LACKS_RECORDS, RECENT_RECORDS),
            None => {}
        }
        if cut.id.number == 1 {
            tracing::info!(bucket = shared.bucket.url(), "the backup has a complete restore point");
        }
        shared.change(|state| {
            state.last = Some((cut.id, cut.time));
            if let Some(base) = base {
                state.chain = Some(ChainSize::default());
                state.has_base = true;
                state.handover = Handover::Done(Ok(base));
            } else if link.is_some() {
                state.chain = Some(ChainSize::default());
                state.has_base = false;
            } else if let Some(chain) = &mut state.chain {
                *chain = ChainSize { cuts: chain.cuts + 1, bytes: chain.bytes + cut_bytes };
            }
        });
        Ok(())
    }

    /// Reports the outcome of a step to the operator, to the other thread, and to the requests up to this number.
    fn publish(&self, request: Option<u64>, error: Option<&CopyError>) {
        let is_reachable = matches!(error, None | Some(CopyError::Capture(_)));
        let failure = error.map(CopyError::to_string);
        self.shared.report("uploading changes", error);
        // An offer holds batches on the disk, so it must not wait for the end of an outage.
        let drops_offer = !is_reachable && self.take_offer().is_some();
        self.shared.change(|state| {
            match &failure {
                Some(failure) if drops_offer => state.handover = Handover::Done(Err(failure.clone())),
                Some(_) if matches!(state.handover, Handover::Taken) => {
                    state.bases.answer(state.bases.asked, failure.clone());
                }
                _ => {}
            }
            state.is_reachable = is_reachable;
            state.cut_failure = failure.as_deref().map(|it| BackupError(it.into()));
            state.is_cut_due = false;
            if let Some(request) = request {
                state.cuts.answer(request, failure);
            }
        });
    }
}
