//! Ends deliveries: with a worker's answer, with its session, or with the lock. It also ends waits.

use std::{ops::Range, time::Duration};

use thiserror::Error;

use super::{
    offsets::Window,
    outage::Pause,
    rules::{CHOSEN_TIME_MAX, Rules},
    runs::{Cause, Holder, Page, Run, State},
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The offset has no record.
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Acknowledgement {
    pub offsets: Range<i64>,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("the member does not hold the record at offset {0}; its lock may have expired")]
pub struct NotHeld(pub i64);

/// The circumstances in which some deliveries end.
struct Ending<'a> {
    rules: &'a Rules,
    now: Duration,
    /// The pause before the first of them ended.
    pause: Pause,
    /// The end of the delay or the lock that the worker has chosen.
    chosen: Option<Duration>,
}

impl Window {
    /// Applies all acknowledgements or none, as Kafka does. They must ascend.
    pub fn acknowledge(
        &mut self,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
        rules: &Rules,
        now: Duration,
    ) -> Result<(), NotHeld> {
        for Acknowledgement { offsets, outcome } in acknowledgements {
            // Kafka ignores all answers before the start. Only these two promise the member nothing.
            let is_ignored = matches!(outcome, Outcome::Gap | Outcome::Release);
            let mut at = if is_ignored { offsets.start.max(self.start()) } else { offsets.start };
            while at < offsets.end {
                at = Some(self.runs.at(at)).filter(|it| it.is_held_by(holder)).ok_or(NotHeld(at))?.end;
            }
        }
        // It can refuse only the ignored offsets.
        let _ = self.answer(holder, acknowledgements, None, rules, now);
        Ok(())
    }

    /// Applies each acknowledgement that can count, and names the first offset whose answer cannot. A late answer counts if
    /// nobody holds the record, and its last delivery got no answer. `time` replaces the back-off, or the duration of the lock.
    pub fn answer(
        &mut self,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
        time: Option<Duration>,
        rules: &Rules,
        now: Duration,
    ) -> Result<(), NotHeld> {
        let chosen = time.map(|it| now + it.min(CHOSEN_TIME_MAX));
        let ending = Ending { rules, now, pause: self.pause(rules), chosen };
        let mut result = Ok(());
        for Acknowledgement { offsets, outcome } in acknowledgements {
            let mut at = offsets.start;
            while at < offsets.end {
                let mut run = self.runs.at(at);
                run.end = run.end.min(offsets.end);
                if run.is_held_by(holder) || (run.is_unanswered && run.is_queued()) {
                    let next = self.answered(at, run, holder, *outcome, &ending);
                    self.runs.set(at, next);
                } else if *outcome != Outcome::Gap {
                    result = result.and(Err(NotHeld(at)));
                }
                at = run.end;
            }
        }
        self.runs.tidy();
        result
    }

    /// Releases the records of a closed session. The delivery counts, because a record may be what ends its members.
    pub fn give_back(&mut self, holder: Holder, rules: &Rules, now: Duration) -> bool {
        self.end_locks(&|owner, _| owner == holder, rules, now)
    }

    /// Undoes the delivery of records that never reached their worker.
    pub fn put_back(&mut self, holder: Holder, offsets: Range<i64>) {
        let mut at = offsets.start;
        while at < offsets.end {
            let run = self.runs.at(at);
            let end = run.end.min(offsets.end);
            if run.is_held_by(holder) {
                self.runs
                    .set(at, Run { end, state: State::Available, deliveries: run.deliveries - 1, ..run });
            }
            at = end;
        }
    }

    /// Makes a record that awaits its next delivery wait for at least this long.
    pub fn postpone(&mut self, offset: i64, delay: Duration, now: Duration) {
        let run = self.runs.at(offset);
        let due = now + delay.min(CHOSEN_TIME_MAX);
        let is_earlier = match run.state {
            State::Available => due > now,
            State::Waiting(time) | State::Delayed(time) => due > time,
            _ => false,
        };
        if is_earlier && offset < self.end() {
            self.runs.set(offset, Run { end: offset + 1, state: State::Delayed(due), ..run });
        }
    }

    /// Ends the locks and the waits that are due. Returns whether there were such locks: a stored wait ends by itself.
    pub fn tick(&mut self, rules: &Rules, now: Duration) -> bool {
        self.probes.paused_at = self.is_paused(rules).then(|| self.probes.paused_at.unwrap_or(now));
        let mut is_changed = false;
        for index in 0..self.runs.list().len() {
            let run = self.runs.list()[index];
            // The rules may have become shorter.
            let shortened = |due: Duration| due.min(now + rules.wait_after(run.deliveries));
            let state = match run.state {
                State::Waiting(due) => wait(State::Waiting, shortened(due), now),
                State::Delayed(due) => wait(State::Delayed, due, now),
                State::Paged(page) if run.deliveries < u16::MAX => {
                    State::Paged(Page { due: shortened(page.due), ..page })
                }
                _ => continue,
            };
            if state != run.state {
                self.runs.replace(index..index + 1, &[Run { state, ..run }]);
                is_changed = true;
            }
        }
        if is_changed {
            self.runs.tidy();
        }
        self.end_locks(&|_, until| until <= now, rules, now)
    }

    fn end_locks(&mut self, ends: &dyn Fn(Holder, Duration) -> bool, rules: &Rules, now: Duration) -> bool {
        let is_ended = |run: &Run| matches!(run.state, State::Held(holder, until) if ends(holder, until));
        let ended = Vec::from_iter(self.runs().filter(|(_, run)| is_ended(run)));
        if ended.is_empty() {
            return false;
        }
        let ending = Ending { rules, now, pause: self.pause(rules), chosen: None };
        for (offsets, run) in ended {
            // A job of any partition may have crashed the worker. So a last delivery is repeated once, alone.
            let is_repeated =
                rules.is_work_queue && !run.is_unanswered && rules.is_next_last(run.deliveries - 1);
            let deliveries = if is_repeated { rules.deliveries_max - 1 } else { run.deliveries };
            let next = self.failed(&offsets, deliveries, &ending);
            self.runs.set(offsets.start, Run { is_unanswered: next.state != State::Finished, ..next });
        }
        self.runs.tidy();
        true
    }

    /// Counts an answer for the offsets from `start` to the end of the run, and returns their next state.
    fn answered(
        &mut self,
        start: i64,
        run: Run,
        holder: Holder,
        outcome: Outcome,
        ending: &Ending<'_>,
    ) -> Run {
        let offsets = start..run.end;
        let &Ending { rules, now, chosen, .. } = ending;
        // A late answer may be for a probe, whose delivery has not counted.
        let deliveries = run.deliveries.max(1);
        match outcome {
            Outcome::Gap => Run::new(run.end, State::Finished),
            Outcome::Accept => {
                self.note_success(&offsets, true, rules, now);
                self.history.counts.accepted += run.end.abs_diff(start);
                Run::new(run.end, State::Finished)
            }
            Outcome::Reject => {
                self.note_success(&offsets, false, rules, now);
                self.given_up(&offsets, deliveries, Cause::Rejected, rules)
            }
            // The end of the lock has counted this failure.
            Outcome::Release if run.is_queued() => {
                let state = chosen.map_or(run.state, |due| wait(State::Delayed, due, now));
                Run { state, is_unanswered: false, ..run }
            }
            Outcome::Release => self.failed(&offsets, deliveries, ending),
            Outcome::Renew => {
                Run { state: State::Held(holder, chosen.unwrap_or(now + rules.lock)), deliveries, ..run }
            }
        }
    }

    fn failed(&mut self, offsets: &Range<i64>, mut deliveries: u16, ending: &Ending<'_>) -> Run {
        let &Ending { rules, now, pause, chosen } = ending;
        let earlier = deliveries.saturating_sub(1);
        if pause.stops(earlier) {
            if !self.probes_count(rules, now) {
                deliveries = earlier;
            } else if deliveries >= rules.deliveries_max {
                self.forget_failures_of(offsets);
                return self.given_up(offsets, deliveries, Cause::Exhausted, rules);
            }
        } else {
            self.note_failure(offsets, deliveries, rules, now);
            if deliveries >= rules.deliveries_max {
                self.has_dropped |= !rules.has_dead_letters;
                return self.given_up(offsets, deliveries, Cause::Exhausted, rules);
            }
        }
        self.history.counts.retried += offsets.end.abs_diff(offsets.start);
        let state = match chosen {
            Some(due) => wait(State::Delayed, due, now),
            None => wait(State::Waiting, now + rules.wait_after(deliveries), now),
        };
        Run { deliveries, ..Run::new(offsets.end, state) }
    }

    fn given_up(&mut self, offsets: &Range<i64>, deliveries: u16, cause: Cause, rules: &Rules) -> Run {
        if rules.has_dead_letters {
            return Run { deliveries, ..Run::new(offsets.end, State::Dead(cause)) };
        }
        self.history.counts.dropped += offsets.end.abs_diff(offsets.start);
        Run::new(offsets.end, State::Finished)
    }
}

fn wait(kind: fn(Duration) -> State, due: Duration, now: Duration) -> State {
    if due <= now { State::Available } else { kind(due) }
}
