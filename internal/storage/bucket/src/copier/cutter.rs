//! The thread that takes the claim and all cuts, including those of bases.
//!
//! A number gets only one head. Once a head exists in memory, the cutter repeats it until it is confirmed, because any attempt
//! may have arrived. Before that, it can abandon the cut.

use std::{mem, path::PathBuf, time::Duration};

use bytes::Bytes;
use ottla_storage::conditions::Case;
use ottla_storage_local::{
    Environment,
    capture::{CaptureError, Captured, Moment, Since},
};

use super::{
    causes::LACKS_RECORDS,
    shared::{ChainSize, CopierState, CopyError, Handover, Shared, WholeState},
};
use crate::{
    claims::Claim,
    cuts::{
        Base, Cut, CutId, FileKind,
        keys::PARTS,
        writer::{PartNumbers, StreamWriter},
    },
    pieces::PreparedBase,
};

/// The longest pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// An idle broker looks for its newest head once in this many intervals. Each look costs a request.
const INTERVALS_PER_LOOK: u64 = 60;
/// The subject of the holes in cuts. The next base has them in its files.
const RECENT_RECORDS: &str = "recent records";

struct Cutter<'a> {
    shared: &'a Shared,
    parts: PartNumbers,
    unconfirmed: Option<Head>,
    /// The key of the last confirmed head, and the idle intervals since then.
    newest: Option<(String, u64)>,
}

/// A cut whose parts are stored.
struct Head {
    cut: Cut,
    base: Option<Base>,
    bytes: Bytes,
    cut_bytes: u64,
    moment: Moment,
    /// Describes its first hole.
    hole: Option<String>,
}

pub(super) fn run(shared: &Shared, (environment, dir): &(Environment, PathBuf)) {
    let mut cutter = Cutter { shared, parts: PartNumbers::default(), unconfirmed: None, newest: None };
    let has_work =
        |it: &mut CopierState| it.cuts.is_pending() || matches!(it.handover, Handover::Offered(..));
    let mut pause = Duration::ZERO;
    while let Some(request) = shared.wait(pause, &has_work).map(|state| state.cuts.asked) {
        let began = shared.now();
        let claim = match shared.claim.get() {
            Some(claim) => Ok(claim),
            None => {
                Claim::take(environment, dir, &shared.bucket).map(|claim| shared.claim.get_or_init(|| claim))
            }
        };
        let error = claim.map_err(CopyError::from).and_then(|claim| cutter.step(claim)).err();
        if let Some(CopyError::Claim(error)) = &error
            && error.is_fatal()
        {
            // The successor would lack every further record.
            shared.capture.refuse_writes_after(Duration::ZERO);
            shared.state.lock().is_replaced = true;
            (shared.faults)(&error.to_string());
            return shared.stop();
        }
        pause = shared.options.interval;
        if error.is_some() {
            pause = pause.min(RETRY_PAUSE);
            // This frees the batches whose hold has ended.
            shared.capture.has_changes();
        }
        pause = pause.saturating_sub(shared.now() - began);
        cutter.publish(request, error.as_ref());
    }
}

impl Cutter<'_> {
    /// Copies the changes up to now, unless they must wait for a base.
    fn step(&mut self, claim: &Claim) -> Result<(), CopyError> {
        let shared = self.shared;
        if !shared.state.lock().is_reachable {
            // Meanwhile somebody may have emptied the bucket, or taken it over.
            claim.confirm()?;
        }
        self.store_head(claim)?;
        if let Some((prepared, state)) = self.take_offer() {
            let head = self.write(claim, Some((&prepared, &state)));
            drop(prepared);
            match head {
                Ok(head) => {
                    self.unconfirmed = Some(head);
                    return self.store_head(claim);
                }
                // Cuts can go on without this base.
                Err(error) => shared.change(|it| it.handover = Handover::Done(Err(error.to_string()))),
            }
        }
        let now = shared.now();
        if !shared.capture.has_changes() {
            claim.watch()?;
            self.watch_newest_head()?;
            shared.set_complete_at(now);
            return Ok(());
        }
        if self.waits_for_base() {
            return Ok(claim.watch()?);
        }
        match self.write(claim, None) {
            Err(CopyError::Capture(error)) => {
                // Without a cut, nothing else would show a takeover.
                claim.watch()?;
                if error != CaptureError::Gap {
                    return Err(error.into());
                }
                shared.state.lock().chain = None;
            }
            head => self.unconfirmed = Some(head?),
        }
        self.store_head(claim)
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

    fn waits_for_base(&self) -> bool {
        let (is_far_behind, state) = (self.shared.is_far_behind(), self.shared.state.lock());
        state.chain.is_none() || is_far_behind && !state.do_bases_fail && !state.cuts.is_pending()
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
    fn write(
        &mut self,
        claim: &Claim,
        base: Option<(&PreparedBase, &WholeState)>,
    ) -> Result<Head, CopyError> {
        let (shared, mut hole) = (self.shared, None);
        let mut stream = StreamWriter::new(&shared.bucket, PARTS, claim.number(), &mut self.parts);
        let ends;
        let since = if let Some((prepared, state)) = base {
            stream.write_file(FileKind::Checkpoint, &prepared.checkpoint)?;
            ends = move |log| prepared.end(log);
            Since::Base { state: state.version, ends: &ends }
        } else {
            Since::LastCut
        };
        let moment = shared.capture.cut::<CopyError>(since, &mut |captured| {
            if let (Captured::Hole { log, offsets }, None) = (&captured, &hole) {
                hole =
                    Some(format!("the offsets {} to {} of log {}", offsets.start, offsets.end.0 - 1, log.0));
            }
            Ok(stream.write(&captured.into())?)
        })?;
        if let (Some(hole), Some(_)) = (&hole, base) {
            // An earlier cut may have these batches. The next attempt finds them in its files, and heals them.
            return Err(CaptureError::Failed(format!("{hole} are damaged")).into());
        }
        let cut_bytes = stream.bytes();
        let (parts, bytes) = stream.finish_with_head()?;
        let number = shared.state.lock().last.map_or(1, |(id, _)| id.number + 1);
        let cut = Cut { id: CutId { claim: claim.number(), number }, time: moment.time, parts };
        let base = base.map(|(prepared, state)| Base {
            cut: cut.clone(),
            catalog: prepared.number,
            state: state.parts.clone(),
            next: None,
        });
        Ok(Head { cut, base, bytes, cut_bytes, moment, hole })
    }

    /// Stores and confirms the unconfirmed head, if there is one.
    fn store_head(&mut self, claim: &Claim) -> Result<(), CopyError> {
        let shared = self.shared;
        if let Some(Head { cut, base, bytes, .. }) = &self.unconfirmed {
            claim.note_cut(cut.id.number)?;
            let key = base.as_ref().map_or_else(|| cut.key(), Base::key);
            shared.bucket.write(&key, bytes.clone())?;
            claim.confirm()?;
            self.newest = Some((key, 0));
        }
        let Some(Head { cut, base, cut_bytes, moment, hole, .. }) = self.unconfirmed.take() else {
            return Ok(());
        };
        shared.set_complete_at(moment.at);
        shared.capture.confirm(moment);
        match hole {
            Some(hole) => shared.conditions.raise(&LACKS_RECORDS, Case::new(RECENT_RECORDS, &hole)),
            None if base.is_some() => shared.conditions.clear(&LACKS_RECORDS, RECENT_RECORDS),
            None => {}
        }
        if cut.id.number == 1 {
            tracing::info!(bucket = shared.bucket.url(), "the bucket has a complete copy");
        }
        shared.change(|state| {
            state.last = Some((cut.id, cut.time));
            if let Some(base) = base {
                (state.chain, state.handover) = (Some(ChainSize::default()), Handover::Done(Ok(base)));
            } else if let Some(chain) = &mut state.chain {
                *chain = ChainSize { cuts: chain.cuts + 1, bytes: chain.bytes + cut_bytes };
            }
        });
        Ok(())
    }

    /// Reports the outcome of a step to the operator, to the other thread, and to the requests up to this number.
    fn publish(&self, request: u64, error: Option<&CopyError>) {
        let is_reachable = matches!(error, None | Some(CopyError::Capture(_)));
        let failure = error.map(CopyError::to_string);
        self.shared.report("copying changes", error);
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
            (state.is_reachable, state.do_cuts_fail) = (is_reachable, failure.is_some());
            state.cuts.answer(request, failure);
        });
    }
}
