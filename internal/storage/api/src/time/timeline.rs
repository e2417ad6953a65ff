//! The jumps of a clock, and the rules for them. This file reads no clock.
//!
//! All numbers are milliseconds. *Uptime* is the time of a clock that nobody can set.

use std::{mem, time::Duration};

use ottla_records::TimestampMs;

use crate::clock_numbers::lowest_epoch;

pub(super) const MINUTE: i64 = 60_000;
pub(super) const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;

/// Smaller changes are ignored, such as those of a time server.
const TOLERANCE: i64 = MINUTE;
/// Two clocks agree if they differ by no more than this.
const AGREEMENT: i64 = 5 * MINUTE;
/// A start believes a downtime of less than this at once. A clock in the wrong time zone is further ahead.
const SHORT_DOWNTIME: i64 = HOUR - AGREEMENT;
/// A downtime of up to a long weekend raises no condition.
const USUAL_DOWNTIME: i64 = 4 * DAY;
/// A longer jump is more likely a fault than downtime.
pub const IMPLAUSIBLE_JUMP: Duration = Duration::from_millis(IMPLAUSIBLE as u64);
const IMPLAUSIBLE: i64 = 400 * DAY;
/// A start ignores a clock that is further behind than this.
const BEHIND_MAX: i64 = DAY;
/// Earlier timestamps come from devices whose clocks were never set.
const YEAR_2001: i64 = 978_307_200_000;
pub(super) const STORE_INTERVAL: i64 = 6 * HOUR;
const KERNEL_INTERVAL: i64 = 10_000;
pub(super) const JUMPS_MAX: usize = 16;
/// No time is larger, so sums cannot overflow.
pub(super) const TIME_MAX: i64 = 1 << 56;

/// A step forward of the clock.
#[derive(Clone, Copy)]
pub(super) struct Jump {
    pub(super) size: i64,
    /// The uptime until which data may have got timestamps from before the jump. It is in the future while producers send such.
    pub(super) until: i64,
    /// Whether it lies between two runs. If the clock is right, that time has really passed.
    pub(super) is_downtime: bool,
    pub(super) trust: Trust,
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Trust {
    Unexplained = 0,
    /// The clock was behind, or a remote producer agrees. That is no proof: a container has the clock of its host.
    Likely = 1,
    Confirmed = 2,
    /// A usual downtime that nothing has contradicted or confirmed yet.
    Presumed = 3,
}

/// The state that survives a restart. Its uptime is 0.
pub(super) struct StoredTime {
    pub(super) time: i64,
    pub(super) was_behind: bool,
    pub(super) jumps: Vec<Jump>,
}

/// The size of each fault that the operator should know about, or 0.
#[derive(Default, Eq, PartialEq)]
pub(super) struct Doubts {
    pub(super) jumped: i64,
    pub(super) ahead: i64,
    pub(super) behind: i64,
    pub(super) ahead_of_database: i64,
}

#[derive(Default)]
pub(super) struct Timeline {
    uptime: i64,
    /// The uptime at the start of this run.
    started: i64,
    /// The time that the machine's clock shows.
    shown: i64,
    /// The broker's time at uptime 0.
    zero: i64,
    /// Oldest first.
    jumps: Vec<Jump>,
    /// Whether the broker counts on from the stored time, because the clock is far behind that.
    pub(super) ignores_clock: bool,
    /// How far the clock was set back, and the uptime of that.
    set_back: (i64, i64),
    pub(super) is_confirmed: bool,
    /// The database's time at uptime 0.
    database_zero: Option<i64>,
    store_due: i64,
    kernel_due: i64,
}

impl Timeline {
    pub(super) fn new(uptime: i64, shown: i64) -> Self {
        let uptime = bounded(uptime);
        let shown = bounded(shown);
        Self { uptime, started: uptime, shown, zero: shown - uptime, ..Self::default() }
    }

    pub(super) fn resume(&mut self, StoredTime { time, was_behind, mut jumps }: StoredTime) {
        let step = self.shown - time;
        let is_correction = was_behind || !is_possible(time) && is_possible(self.shown);
        let is_short = (-TOLERANCE..=if is_correction { TOLERANCE } else { SHORT_DOWNTIME }).contains(&step);
        let stored_at = self.uptime - if is_short { step.max(0) } else { 0 };
        jumps.iter_mut().for_each(|jump| jump.until += stored_at);
        *self = Self { jumps, store_due: stored_at + STORE_INTERVAL, ..Self::new(self.uptime, self.shown) };
        if is_short {
            return;
        }
        if step < 0 {
            self.step_back(-step);
            if self.set_back.0 > BEHIND_MAX {
                self.zero += mem::take(&mut self.set_back.0);
                self.ignores_clock = true;
            }
        } else {
            let is_usual = !is_correction && step <= USUAL_DOWNTIME;
            let trust = if is_usual { Trust::Presumed } else { trust_in(step, time, was_behind) };
            self.add(Jump { size: step, until: self.uptime, is_downtime: !is_correction, trust });
        }
    }

    /// The time comes from a file system, which may have another clock. So it never overrules an earlier time.
    pub(super) fn resume_from(&mut self, time: i64) {
        self.resume(StoredTime { time: bounded(time).min(self.shown), was_behind: false, jumps: Vec::new() });
        self.store_due = 0;
    }

    pub(super) fn to_stored(&self) -> StoredTime {
        let jumps = self.jumps.iter().map(|jump| Jump { until: jump.until - self.uptime, ..*jump }).collect();
        StoredTime { time: self.now(), was_behind: self.is_behind(), jumps }
    }

    /// Takes a new reading of both clocks.
    pub(super) fn advance(&mut self, uptime: i64, shown: i64) {
        self.uptime = bounded(uptime);
        self.shown = bounded(shown);
        let before = self.now();
        let step = self.shown - self.now();
        if self.ignores_clock && step < -TOLERANCE {
            return;
        }
        let was_ignored = mem::take(&mut self.ignores_clock);
        self.zero += step;
        if step < -TOLERANCE {
            self.step_back(-step);
        } else if step > TOLERANCE {
            // A return to the earlier time needs no evidence.
            let returned = step.min(self.set_back.0);
            self.set_back.0 -= returned;
            let jump =
                Jump { size: returned, until: self.uptime, is_downtime: false, trust: Trust::Confirmed };
            self.add(jump);
            let size = step - returned;
            self.add(Jump { size, trust: trust_in(size, before + returned, was_ignored), ..jump });
        }
    }

    pub(super) fn now(&self) -> i64 {
        self.zero + self.uptime
    }

    pub(super) fn now_for_age(&self, age: i64) -> i64 {
        self.now() - self.sum(&|jump| self.uptime - jump.until <= age).max(self.ahead_of_others())
    }

    pub(super) fn now_for_deadline(&self, deadline: i64) -> i64 {
        let doubted = self.sum(&|jump| self.is_suspect(jump) || self.is_notable(jump));
        let doubted = doubted.max(self.ahead_of_others());
        // A deadline belongs to the nearer of the two times.
        self.now() - if deadline < self.now() - doubted / 2 { doubted } else { 0 }
    }

    /// Smaller jumps count, because the start of a restored backup looks like one.
    pub(super) fn now_for_numbers(&self) -> i64 {
        let of_database =
            Some(self.ahead_of_database()).filter(|it| *it > IMPLAUSIBLE && is_possible(self.now() - it));
        self.now() - self.sum(&Jump::is_implausible).max(of_database.unwrap_or(0))
    }

    pub(super) fn since(&self, time: i64) -> i64 {
        let by_clock = self.now() - bounded(time);
        let without = |age: i64, jump: &Jump| {
            // The stored time, at which downtime begins, can be older than the last timestamps.
            let slack = if jump.is_downtime { STORE_INTERVAL } else { TOLERANCE };
            let is_before = age - jump.size + slack >= (self.uptime - jump.until).max(0);
            if is_before && jump.trust != Trust::Presumed { age - jump.size } else { age }
        };
        self.jumps.iter().rfold(by_clock, without).min(by_clock - self.ahead_of_others()).max(0)
    }

    pub(super) fn wants_evidence(&self) -> bool {
        self.is_behind() || self.jumps.iter().any(Jump::is_open)
    }

    pub(super) fn note_appended(&mut self, timestamp: i64) {
        if self.ignores_clock && self.agrees(timestamp) {
            return self.protect_from_correction();
        }
        let mut lag = self.now() - bounded(timestamp);
        // Such a record is old by any clock.
        if timestamp < YEAR_2001 || lag > self.sum(&Jump::is_open) + DAY {
            return;
        }
        for jump in self.jumps.iter_mut().rev().filter(|jump| jump.is_open()) {
            // Renewing for an hour keeps the writes rare.
            if jump.explains(lag) && jump.until <= self.uptime + MINUTE {
                jump.until = self.uptime + HOUR;
                self.store_due = 0;
                if jump.trust == Trust::Presumed {
                    jump.trust = Trust::Unexplained;
                }
            }
            lag -= jump.size;
        }
    }

    pub(super) fn note_remote(&mut self, timestamp: i64) {
        if self.agrees(timestamp) && is_possible(timestamp) {
            self.accept_earlier_time();
            for jump in self.jumps.iter_mut().filter(|jump| jump.trust == Trust::Unexplained) {
                jump.trust = Trust::Likely;
                self.store_due = 0;
            }
        }
    }

    pub(super) fn note_database(&mut self, time: i64) -> bool {
        self.database_zero = Some(bounded(time) - self.uptime);
        self.ahead_of_database() == 0
    }

    pub(super) fn note_operator(&mut self, time: i64) {
        if self.agrees(time) {
            self.confirm();
        }
    }

    /// The clock is right. Jumps during a run stay, because the timestamps before them were wrong then.
    pub(super) fn confirm(&mut self) {
        if self.wants_evidence() {
            self.store_due = 0;
        }
        self.accept_earlier_time();
        self.jumps.retain(|jump| !jump.is_downtime);
        for jump in &mut self.jumps {
            jump.trust = Trust::Confirmed;
            jump.until = jump.until.min(self.uptime);
        }
        self.is_confirmed = true;
    }

    pub(super) fn take_store_due(&mut self) -> bool {
        take_due(&mut self.store_due, self.uptime, STORE_INTERVAL)
    }

    pub(super) fn take_kernel_due(&mut self) -> bool {
        self.wants_evidence() && take_due(&mut self.kernel_due, self.uptime, KERNEL_INTERVAL)
    }

    pub(super) fn doubts(&self) -> Doubts {
        let (set_back, at) = self.set_back;
        let is_notable = set_back > HOUR && self.uptime < at + HOUR;
        // Two readings of the clocks never have quite the same difference.
        let rounded = |time: i64| (time + MINUTE / 2).div_euclid(MINUTE) * MINUTE;
        Doubts {
            jumped: self.sum(&|jump| self.is_notable(jump) && !self.is_suspect(jump)),
            ahead: self.sum(&|jump| self.is_suspect(jump)),
            behind: if is_notable { set_back } else { rounded(self.now() - self.shown) },
            ahead_of_database: rounded(self.ahead_of_database()),
        }
    }

    /// A producer has used the clock that the broker ignores. The correction of that clock must not age its records.
    fn protect_from_correction(&mut self) {
        let size = self.now() - self.shown;
        let until = self.uptime;
        match self.jumps.last_mut().filter(|it| !it.is_open() && (it.size - size).abs() <= TOLERANCE) {
            Some(jump) => jump.until = until,
            None => self.add(Jump { size, until, is_downtime: false, trust: Trust::Confirmed }),
        }
    }

    fn add(&mut self, jump: Jump) {
        if jump.size <= TOLERANCE {
            return;
        }
        if self.jumps.len() == JUMPS_MAX {
            self.jumps.remove(self.jumps.iter().position(|it| !self.is_suspect(it)).unwrap_or(0));
        }
        self.jumps.push(jump);
        self.is_confirmed = false;
        self.store_due = 0;
        self.kernel_due = 0;
    }

    /// A step back first undoes the jumps that were never confirmed.
    fn step_back(&mut self, size: i64) {
        let mut rest = size;
        let mut ends_downtime = false;
        for jump in self.jumps.iter_mut().rev().filter(|jump| jump.is_open()) {
            if rest > TOLERANCE {
                let undone = rest.min(jump.size);
                jump.size -= undone;
                jump.until = jump.until.min(self.uptime);
                // Only a step that undoes most of a downtime shows that its rest is real.
                rest -= undone;
                ends_downtime = jump.is_downtime && jump.size <= USUAL_DOWNTIME.min(undone);
                if ends_downtime {
                    jump.size = 0;
                }
            }
        }
        self.jumps.retain(|jump| jump.size > TOLERANCE);
        if rest > TOLERANCE {
            self.set_back = (bounded(self.set_back.0 + rest), self.uptime);
        }
        // The clock was ahead at the start, and now agrees with the stored time.
        self.is_confirmed = ends_downtime && rest <= TOLERANCE;
        self.store_due = 0;
        self.kernel_due = 0;
    }

    fn accept_earlier_time(&mut self) {
        if self.is_behind() {
            self.zero = self.shown - self.uptime;
            self.ignores_clock = false;
            self.set_back.0 = 0;
            self.store_due = 0;
        }
    }

    fn is_behind(&self) -> bool {
        self.ignores_clock || self.set_back.0 > TOLERANCE
    }

    fn agrees(&self, time: i64) -> bool {
        (bounded(time) - self.shown).abs() <= AGREEMENT
    }

    /// Data ages by the earliest clock. Even the stored time may be wrong.
    fn ahead_of_others(&self) -> i64 {
        self.ahead_of_database().max(self.now() - self.shown)
    }

    /// Negative if the broker is behind, and 0 if the two agree.
    fn ahead_of_database(&self) -> i64 {
        self.database_zero.map(|zero| self.zero - zero).filter(|it| it.abs() > AGREEMENT).unwrap_or(0)
    }

    /// Whether the jump is probably a fault.
    fn is_suspect(&self, jump: &Jump) -> bool {
        // In the first hour after a downtime, producers send the records that they have kept.
        let is_backlog = jump.is_downtime && jump.until <= self.started + 2 * HOUR;
        jump.is_implausible() || jump.size > HOUR && jump.until > self.uptime && !is_backlog
    }

    /// Whether the jump is unusual, and so new that a time server may yet undo it.
    fn is_notable(&self, jump: &Jump) -> bool {
        jump.trust == Trust::Unexplained && jump.size > USUAL_DOWNTIME && self.uptime < jump.until + HOUR
    }

    fn sum(&self, counts: &dyn Fn(&Jump) -> bool) -> i64 {
        self.jumps.iter().filter(|jump| counts(jump)).map(|jump| jump.size).sum()
    }
}

impl Jump {
    fn is_open(&self) -> bool {
        self.trust != Trust::Confirmed
    }

    /// Whether a producer whose timestamps are this far behind may have the right time.
    fn explains(&self, lag: i64) -> bool {
        if self.is_downtime && self.size <= USUAL_DOWNTIME {
            return (SHORT_DOWNTIME..=self.size + AGREEMENT).contains(&lag);
        }
        lag > (self.size / 2).min(DAY)
    }

    fn is_implausible(&self) -> bool {
        self.trust == Trust::Unexplained && self.size > IMPLAUSIBLE
    }
}

fn trust_in(jump: i64, from: i64, was_behind: bool) -> Trust {
    let is_correction = was_behind && jump <= IMPLAUSIBLE || !is_possible(from) && is_possible(from + jump);
    if is_correction { Trust::Likely } else { Trust::Unexplained }
}

/// No release of Ottla is older than its first epoch.
fn is_possible(time: i64) -> bool {
    lowest_epoch(TimestampMs(time)) > 0
}

fn take_due(due: &mut i64, uptime: i64, interval: i64) -> bool {
    let is_due = uptime >= *due;
    if is_due {
        *due = uptime + interval;
    }
    is_due
}

fn bounded(time: i64) -> i64 {
    time.clamp(-TIME_MAX, TIME_MAX)
}
