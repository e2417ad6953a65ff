//! Decides what the operator hears, and when. It does no I/O, and its times are milliseconds of the wall clock.
//!
//! An alert is sent again in these cases:
//!
//! - It has lasted for [`REMINDER_INTERVAL`] since its last message, and is not quiet: see [`Entry::change`].
//! - It has [become worse](is_worse), or it returns after it has ended or become quiet: see [`Entry::note`].
//! - It remains after a restore, or `alert.url` has changed: see [`SentAlerts::observe`] and [`SentAlerts::address_to`].
//! - The receiver has not taken its message. `rounds.rs` has the waits between the attempts, and the limit on the rate of messages.
//!
//! There is no queue of messages. Each entry compares what the operator was told with what is true now, so a receiver that
//! was down gets one message with everything that it has missed.

mod cases;
mod fold;

use std::{cmp::Reverse, collections::BTreeMap};

use ottla_health::{
    Finding, Severity,
    catalogue::{self, BROKER_STOPPED, DATA_RESTORED, TOOK_OVER},
};
use ottla_records::crc::crc32c;
use ottla_storage::conditions::fingerprint;
use serde::{Deserialize, Serialize};

use self::fold::Fold;
use super::{
    ends::{Absence, absence},
    report::Report,
};

const MINUTE: i64 = 60_000;
/// A case must be gone for this long before it counts as ended. The time doubles whenever the case returns soon.
const CALM_MIN: i64 = MINUTE;
const CALM_MAX: i64 = 60 * MINUTE;
/// How long an entry remembers a case that has ended, in case it returns.
const MEMORY: i64 = 2 * CALM_MAX;
const REMINDER_INTERVAL: i64 = 48 * 60 * MINUTE;
/// A fault that has grown by this factor is reported again.
const WORSE_FACTOR: u64 = 10;
/// One fault often raises several conditions. A message waits while new cases keep coming, but no longer than this.
const GATHERING_MAX: i64 = 30_000;
/// After a burst of this many messages, one more goes out in each interval. A new kind of problem does not wait for that.
const BURST: i64 = 10;
const MESSAGE_INTERVAL: i64 = 10 * MINUTE;

/// The alerts that the operator has received. They survive restarts, and pass between the brokers of a cluster.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SentAlerts {
    entries: Vec<Entry>,
    /// The time at which a whole burst is allowed again.
    rested_at: i64,
    /// The checksum of the URL to which the entries were reported.
    receiver: u32,
    /// How many rounds the senders have run. Of two copies in a cluster, the one with more rounds is newer.
    rounds: u64,
    /// Whether the receiver has not taken the last message.
    is_undelivered: bool,
}

/// Changes whenever the sent alerts are worth saving.
pub(crate) type Summary = (i64, [usize; 5]);

#[derive(Clone, Deserialize, Serialize)]
struct Entry {
    /// The latest state of the case.
    finding: Finding,
    /// When it was last present, or may have been.
    seen_at: i64,
    calm: i64,
    told: Told,
    /// Whether the fault goes on as a note, is from before a restore, or is lost among too many others. It needs no reminders, and is news if it returns.
    #[serde(default)]
    is_quiet: bool,
    /// Whether the case has disappeared without showing that its fault is gone.
    #[serde(default)]
    is_unobserved: bool,
    /// Only the entry for the folded cases of a code uses it. The size of its finding is the number of further, unidentified cases.
    #[serde(default, skip_serializing_if = "Fold::is_empty")]
    fold: Fold,
}

#[derive(Clone, Deserialize, Serialize)]
enum Told {
    /// The case has begun or become worse at this time.
    Nothing(i64),
    /// When the operator last heard that it lasts, and what they heard.
    Lasts(i64, Box<Finding>),
    Ended,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Change {
    Begun,
    /// A reminder.
    Lasts,
    /// It has begun and ended since the last message.
    Passed,
    Ended,
}

/// The cases with the same code share a key if they are folded, or are stages of one fault.
fn key(finding: &Finding) -> (&str, Option<&str>) {
    match catalogue::find(&finding.code).and_then(|it| it.stage) {
        Some(stage) => (stage.worst.code, None),
        None => (&finding.code, (finding.folded == 0).then_some(&finding.subject)),
    }
}

/// The lower rank stands for an entry.
fn rank(finding: &Finding) -> Option<u8> {
    Some(catalogue::find(&finding.code)?.stage?.rank)
}

/// A message names only the first cases of a code, so the largest come first.
fn order_in_message(it: &Finding) -> impl Ord {
    (Reverse(it.severity), &it.code, it.expires, it.folded > 0, Reverse(it.size), &it.subject)
}

/// Whether the operator, who has heard `told`, should hear of this state too.
fn is_worse(finding: &Finding, told: &Finding) -> bool {
    (finding.code == told.code && has_grown(finding.size, told.size)) || finding.severity > told.severity
}

fn has_grown(size: u64, told_size: u64) -> bool {
    told_size > 0 && size / WORSE_FACTOR >= told_size
}

impl SentAlerts {
    /// Starts again if the URL has changed, because the new receiver has heard nothing.
    pub(crate) fn address_to(&mut self, url: &str) {
        let receiver = crc32c(url.as_bytes());
        if receiver != self.receiver {
            *self = Self { receiver, ..Self::default() };
        }
    }

    /// Combines the copies of two brokers. It keeps the newer one, or this one if both are equally new. It then adds the open cases
    /// that only the other copy has reported, because both brokers may have sent messages.
    pub(crate) fn merge(self, other: Self) -> Self {
        if self.receiver != other.receiver {
            return self;
        }
        let (mut newer, mut older) = if other.rounds > self.rounds { (other, self) } else { (self, other) };
        older.entries.retain(|it| matches!(it.told, Told::Lasts(..)) && !newer.has(&it.finding));
        newer.entries.extend(older.entries);
        newer
    }

    /// Counts a round in which the sender was in touch with its cluster.
    pub(crate) fn count_round(&mut self) {
        self.rounds = self.rounds.saturating_add(1);
    }

    /// Compares the entries with the present faults.
    pub fn observe(&mut self, report: &Report, now: i64) {
        self.follow_clock(now);
        self.forget_ended(now);
        let restores = [DATA_RESTORED.code, TOOK_OVER.code];
        if report.findings.iter().any(|it| restores.iter().any(|code| it.code == *code) && !self.has(it)) {
            // Its message says that all earlier alerts have ended, so the operator hears again of the faults that remain.
            self.entries.iter_mut().for_each(|it| it.is_quiet = true);
        }
        let mut by_code = BTreeMap::<&str, Vec<&Finding>>::new();
        report.findings.iter().for_each(|it| by_code.entry(key(it).0).or_default().push(it));
        for entry in self.entries.iter_mut().filter(|it| !matches!(it.told, Told::Ended)) {
            if !by_code.get(key(&entry.finding).0).is_some_and(|findings| entry.is_among(findings)) {
                entry.miss(report, now);
            }
        }
        for (code, findings) in by_code {
            if rank(findings[0]).is_none() {
                self.observe_cases(code, &findings, report, now);
            } else if let Some(worst) =
                findings.iter().filter(|it| it.folded == 0).min_by_key(|it| (rank(it), Reverse(it.size)))
            {
                self.note((*worst).clone(), now);
            }
        }
        self.limit_quiet(now);
        self.is_undelivered &= self.entries.iter().any(|it| it.change(now).is_some());
    }

    /// The changes for a message now, with the new and the worst ones first.
    pub(crate) fn due(&self, now: i64) -> Vec<(Change, Finding)> {
        let is_gathering = self.untold().any(|(since, _)| since == now)
            && self.untold().all(|(since, _)| now < since + GATHERING_MAX);
        if is_gathering { Vec::new() } else { self.due_at_once(now) }
    }

    /// Like [`due`](Self::due), but it does not wait for further cases.
    pub fn due_at_once(&self, now: i64) -> Vec<(Change, Finding)> {
        let is_known = |code: &str| {
            self.entries.iter().any(|it| it.finding.code == code && matches!(it.told, Told::Lasts(..)))
        };
        let is_urgent = self.untold().any(|(_, it)| {
            it.finding.severity == Severity::Problem && it.calm == CALM_MIN && !is_known(&it.finding.code)
        });
        if self.rested_at > now + (BURST - 1) * MESSAGE_INTERVAL && !is_urgent {
            return Vec::new();
        }
        let mut changes = Vec::from_iter(
            self.entries.iter().filter_map(|it| Some((it.change(now)?, it.told_finding(now)))),
        );
        changes.sort_by(|(one, first), (other, second)| {
            one.cmp(other).then_with(|| order_in_message(first).cmp(&order_in_message(second)))
        });
        changes
    }

    /// Notes that the receiver has taken the changes that were [due](Self::due) at this time.
    pub(crate) fn confirm(&mut self, now: i64) {
        self.is_undelivered = false;
        self.rested_at = (self.rested_at.max(now) + MESSAGE_INTERVAL).min(now + BURST * MESSAGE_INTERVAL);
        for entry in &mut self.entries {
            entry.fold.untold = 0;
            match entry.change(now) {
                Some(Change::Begun | Change::Lasts) => {
                    entry.told = Told::Lasts(now, entry.finding.clone().into())
                }
                Some(Change::Passed | Change::Ended) => entry.end(),
                None => {}
            }
        }
    }

    /// Notes that the receiver has not taken the changes.
    pub(crate) fn fail(&mut self) {
        self.is_undelivered = true;
    }

    /// Whether changes wait for a receiver that has failed. All brokers of a cluster learn this with their copy.
    pub(crate) fn is_undelivered(&self) -> bool {
        self.is_undelivered
    }

    /// Counts the reported cases as present until now, because no broker has run to observe them.
    pub(crate) fn hold(&mut self, now: i64) {
        self.reported().for_each(|it| it.hold(now));
    }

    /// Keeps the reported cases from ending. A broker that has just started has not noticed its faults yet, but it knows that it runs.
    pub(crate) fn hold_undetected(&mut self, now: i64) {
        self.reported().filter(|it| it.finding.code != BROKER_STOPPED.code).for_each(|it| it.hold(now));
    }

    fn reported(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.entries.iter_mut().filter(|it| matches!(it.told, Told::Lasts(..)))
    }

    pub(crate) fn summary(&self) -> Summary {
        let count = |is_counted: fn(&&Entry) -> bool| self.entries.iter().filter(is_counted).count();
        let ended = count(|it| matches!(it.told, Told::Ended));
        let quiet = count(|it| it.is_quiet);
        let folded = self.entries.iter().map(|it| it.fold.len()).sum();
        (self.rested_at, [self.entries.len(), self.untold().count(), ended, quiet, folded])
    }

    /// The entries of which the operator has not heard, each with the time of its change.
    fn untold(&self) -> impl Iterator<Item = (i64, &Entry)> {
        self.entries
            .iter()
            .filter_map(|it| if let Told::Nothing(since) = it.told { Some((since, it)) } else { None })
    }

    fn has(&self, finding: &Finding) -> bool {
        let case = fingerprint(&finding.subject);
        self.entries.iter().any(|it| {
            key(&it.finding) == key(finding) || (it.finding.code == finding.code && it.fold.has(case))
        })
    }

    fn note(&mut self, finding: Finding, now: i64) {
        match self.entries.iter_mut().find(|it| key(&it.finding) == key(&finding)) {
            Some(entry) => entry.note(finding, now),
            None => self.entries.push(Entry::new(finding, Told::Nothing(now), now)),
        }
    }

    /// A clock that was set back must not delay a message.
    fn follow_clock(&mut self, now: i64) {
        self.rested_at = self.rested_at.clamp(0, now + BURST * MESSAGE_INTERVAL);
        for entry in &mut self.entries {
            entry.seen_at = entry.seen_at.min(now);
            entry.calm = entry.calm.clamp(CALM_MIN, CALM_MAX);
            if let Told::Nothing(at) | Told::Lasts(at, _) = &mut entry.told {
                *at = now.min(*at);
            }
        }
    }
}

impl Entry {
    fn new(finding: Finding, told: Told, now: i64) -> Self {
        Self {
            finding,
            seen_at: now,
            calm: CALM_MIN,
            told,
            is_quiet: false,
            is_unobserved: false,
            fold: Fold::default(),
        }
    }

    /// Notes the present state of its case.
    fn note(&mut self, finding: Finding, now: i64) {
        match &mut self.told {
            Told::Ended => (self.told, self.calm) = (Told::Nothing(now), (2 * self.calm).min(CALM_MAX)),
            Told::Lasts(_, told) if self.is_quiet || is_worse(&finding, told) => {
                self.told = Told::Nothing(now)
            }
            // The first known size is the measure for later ones.
            Told::Lasts(_, told) if told.size == 0 && told.code == finding.code => told.size = finding.size,
            _ => {}
        }
        self.finding = finding;
        self.seen_at = now;
        self.is_quiet = false;
        self.is_unobserved = false;
    }

    fn hold(&mut self, now: i64) {
        self.seen_at = now;
        self.fold.hold(now);
    }

    fn end(&mut self) {
        self.told = Told::Ended;
        self.fold = Fold::default();
    }

    /// Notes that the report lacks its case.
    fn miss(&mut self, report: &Report, now: i64) {
        let absence = absence(&self.finding, report);
        self.is_unobserved = matches!(absence, Absence::Unobserved);
        match absence {
            Absence::Unknown => self.hold(now),
            Absence::Crowded => (self.seen_at, self.is_quiet) = (now, true),
            Absence::Quiet(note) => {
                (self.finding.broker, self.finding.run) = (note.broker, note.run);
                self.seen_at = now;
                self.is_quiet = true;
            }
            // The entry stays for a while, or the copy of another broker would bring it back.
            Absence::Replaced if now >= self.seen_at + self.calm => {
                self.end();
                self.seen_at = now;
            }
            Absence::Repaired => {
                self.finding.expires = false;
                if let Told::Lasts(_, told) = &mut self.told {
                    told.expires = false;
                }
            }
            Absence::Replaced | Absence::Unobserved | Absence::Gone => {}
        }
    }

    fn change(&self, now: i64) -> Option<Change> {
        match (&self.told, now >= self.seen_at + self.calm) {
            (Told::Nothing(_), false) => Some(Change::Begun),
            (Told::Nothing(_), true) => Some(Change::Passed),
            (Told::Lasts(at, _), false) => {
                (now >= at + REMINDER_INTERVAL && !self.is_quiet).then_some(Change::Lasts)
            }
            (Told::Lasts(..), true) => Some(Change::Ended),
            (Told::Ended, _) => None,
        }
    }

    /// An end names the stage of which the operator has heard.
    fn told_finding(&self, now: i64) -> Finding {
        let finding = match (&self.told, self.change(now)) {
            (Told::Lasts(_, told), Some(Change::Ended)) => &**told,
            _ => &self.finding,
        };
        let is_over = now >= self.seen_at + self.calm;
        // News of a fold counts only its new cases. The unidentified ones may be new too.
        let folded = match self.change(now) {
            Some(Change::Begun) if self.fold.untold > 0 => self.fold.untold + finding.size as usize,
            _ => finding.folded,
        };
        Finding { expires: finding.expires || (is_over && self.is_unobserved), folded, ..finding.clone() }
    }
}

#[cfg(test)]
mod tests;
