//! Decides what the operator hears, and when. It does no I/O, and its times are milliseconds of the wall clock.
//!
//! The ledger has no queue of messages. Each entry compares what the operator was told with what is true now, so a receiver that
//! was down gets one message with everything that it has missed.

use ottla_lean::{LeanSort, SortedMap};
use ottla_records::crc::crc32c;
use serde::{Deserialize, Serialize};

use super::finding::{Finding, Report};

const MINUTE: i64 = 60_000;
/// A case must be gone for this long before it counts as ended. The time doubles whenever the case returns soon.
const CALM_MIN: i64 = MINUTE;
const CALM_MAX: i64 = 60 * MINUTE;
/// How long an entry remembers a case that has ended, in case it returns.
const MEMORY: i64 = 2 * CALM_MAX;
const REMINDER_INTERVAL: i64 = 48 * 60 * MINUTE;
/// One fault often raises several conditions. A message waits while new cases keep coming, but no longer than this.
const GATHERING_MAX: i64 = 30_000;
/// After a burst of this many messages, one more goes out in each interval. A new kind of problem does not wait for that.
const BURST: i64 = 10;
const MESSAGE_INTERVAL: i64 = 10 * MINUTE;
/// Further cases of a code share one entry.
const CASES_MAX: usize = 20;
/// The codes of one list are stages of the same fault, so they share an entry. The worst one comes first.
const STAGES: [&[&str]; 2] = [
    &["disk-full", "inodes-exhausted", "refused-storage", "disk-limit-exceeded", "disk-almost-full"],
    &["backup-fails", "backup-behind"],
];

/// It survives restarts, and passes between the brokers of a cluster.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Ledger {
    entries: Vec<Entry>,
    /// The time at which a whole burst is allowed again.
    rested_at: i64,
    /// The checksum of the URL to which the entries were reported.
    receiver: u32,
    /// How many rounds the senders have run with this ledger. Of two ledgers in a cluster, the one with more rounds is newer.
    rounds: u64,
}

#[derive(Clone, Deserialize, Serialize)]
struct Entry {
    /// The latest state of the case.
    finding: Finding,
    /// When it was last present, or may have been.
    seen_at: i64,
    calm: i64,
    told: Told,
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
pub(crate) enum Change {
    Begun,
    /// A reminder.
    Lasts,
    /// It has begun and ended since the last message.
    Passed,
    Ended,
}

/// The cases with the same code share a key if they are folded, or are stages of one fault.
fn key(finding: &Finding) -> (&str, Option<&str>) {
    match STAGES.iter().find(|codes| codes.contains(&&*finding.code)) {
        Some(codes) => (codes[0], None),
        None => (&finding.code, (finding.folded == 0).then_some(&finding.subject)),
    }
}

/// The lower rank stands for an entry.
fn rank(finding: &Finding) -> Option<usize> {
    STAGES.iter().find_map(|codes| codes.iter().position(|it| *it == finding.code))
}

impl Ledger {
    /// Starts again if the URL has changed, because the new receiver has heard nothing.
    pub(crate) fn address_to(&mut self, url: &str) {
        let receiver = crc32c(url.as_bytes());
        if receiver != self.receiver {
            *self = Self { receiver, ..Self::default() };
        }
    }

    /// Combines the ledgers of two brokers. It keeps the newer one, or this one if both are equally new. It then adds the open cases
    /// that only the other ledger has reported, because both brokers may have sent messages.
    pub(crate) fn merge(self, other: Self) -> Self {
        if self.receiver != other.receiver {
            return self;
        }
        let (mut newer, mut older) = if other.rounds > self.rounds { (other, self) } else { (self, other) };
        let is_known = |entry: &Entry| newer.entries.iter().any(|it| key(&it.finding) == key(&entry.finding));
        older.entries.retain(|it| matches!(it.told, Told::Lasts(..)) && !is_known(it));
        newer.entries.extend(older.entries);
        newer
    }

    /// Counts a round in which the sender was in touch with its cluster.
    pub(crate) fn count_round(&mut self) {
        self.rounds = self.rounds.saturating_add(1);
    }

    /// Compares the entries with the present faults.
    pub(crate) fn observe(&mut self, report: &Report, now: i64) {
        self.follow_clock(now);
        self.entries.retain(|it| !matches!(it.told, Told::Ended) || now < it.seen_at + MEMORY);
        for entry in &mut self.entries {
            if !matches!(entry.told, Told::Ended) && !report.covers(&entry.finding) {
                entry.seen_at = now;
            }
        }
        let mut present = SortedMap::<_, &Finding>::new();
        for finding in &report.findings {
            let known = present
                .entry((key(finding), finding.broker.filter(|_| finding.folded > 0)))
                .or_insert(finding);
            *known = if rank(finding) < rank(known) { finding } else { known };
        }
        let mut folded = SortedMap::<_, Finding>::new();
        for finding in present.into_values() {
            if finding.folded == 0 && self.has_place_for(finding) {
                self.note(finding.clone(), now);
            } else {
                let empty = || Finding {
                    subject: String::new(),
                    detail: String::new(),
                    folded: 0,
                    ..finding.clone()
                };
                folded.entry(&finding.code).or_insert_with(empty).folded += finding.folded.max(1);
            }
        }
        // The other stages of a fault have their entry already.
        folded.into_values().filter(|it| rank(it).is_none()).for_each(|finding| self.note(finding, now));
    }

    /// The changes for a message now, with the new and the worst ones first.
    pub(crate) fn due(&self, now: i64) -> Vec<(Change, Finding)> {
        let untold = || {
            self.entries
                .iter()
                .filter_map(|it| if let Told::Nothing(since) = it.told { Some((since, it)) } else { None })
        };
        let is_gathering =
            untold().any(|(since, _)| since == now) && untold().all(|(since, _)| now < since + GATHERING_MAX);
        let is_known = |code: &str| {
            self.entries.iter().any(|it| it.finding.code == code && matches!(it.told, Told::Lasts(..)))
        };
        let is_urgent = untold()
            .any(|(_, it)| it.finding.is_problem && it.calm == CALM_MIN && !is_known(&it.finding.code));
        if is_gathering || (self.rested_at > now + (BURST - 1) * MESSAGE_INTERVAL && !is_urgent) {
            return Vec::new();
        }
        let mut changes = Vec::from_iter(
            self.entries.iter().filter_map(|it| Some((it.change(now)?, it.told_finding(now)))),
        );
        changes.lean_sort_by(|(one, first), (other, second)| {
            (one, !first.is_problem, &first.code).cmp(&(other, !second.is_problem, &second.code))
        });
        changes
    }

    /// Notes that the receiver has taken the changes that were [due](Self::due) at this time.
    pub(crate) fn confirm(&mut self, now: i64) {
        self.rested_at = (self.rested_at.max(now) + MESSAGE_INTERVAL).min(now + BURST * MESSAGE_INTERVAL);
        for entry in &mut self.entries {
            match entry.change(now) {
                Some(Change::Begun | Change::Lasts) => {
                    entry.told = Told::Lasts(now, entry.finding.clone().into())
                }
                Some(Change::Passed | Change::Ended) => entry.told = Told::Ended,
                None => {}
            }
        }
    }

    /// Keeps the reported cases from ending. A broker that has just started has not noticed its faults yet.
    pub(crate) fn hold(&mut self, now: i64) {
        self.entries
            .iter_mut()
            .filter(|it| matches!(it.told, Told::Lasts(..)))
            .for_each(|it| it.seen_at = now);
    }

    /// The cases of a code that have not ended.
    pub(crate) fn open_cases(&self, code: &str) -> impl Iterator<Item = &Finding> {
        let open = self.entries.iter().filter(|it| !matches!(it.told, Told::Ended));
        open.map(|it| &it.finding).filter(move |it| it.code == code)
    }

    /// Changes whenever the ledger is worth saving.
    pub(crate) fn summary(&self) -> (usize, i64, usize) {
        (
            self.entries.len(),
            self.rested_at,
            self.entries.iter().filter(|it| matches!(it.told, Told::Nothing(_))).count(),
        )
    }

    /// While cases are folded, a further one may be among them. So it gets no entry of its own.
    fn has_place_for(&self, finding: &Finding) -> bool {
        let same_code = || self.entries.iter().filter(|it| it.finding.code == finding.code);
        self.entries.iter().any(|it| key(&it.finding) == key(finding))
            || (same_code().count() < CASES_MAX
                && same_code().all(|it| it.finding.folded == 0 || matches!(it.told, Told::Ended)))
    }

    fn note(&mut self, finding: Finding, now: i64) {
        let Some(entry) = self.entries.iter_mut().find(|it| key(&it.finding) == key(&finding)) else {
            return self.entries.push(Entry {
                finding,
                seen_at: now,
                calm: CALM_MIN,
                told: Told::Nothing(now),
            });
        };
        match &entry.told {
            Told::Ended => (entry.told, entry.calm) = (Told::Nothing(now), (2 * entry.calm).min(CALM_MAX)),
            Told::Lasts(_, told) if finding.is_problem && !told.is_problem => entry.told = Told::Nothing(now),
            _ => {}
        }
        (entry.finding, entry.seen_at) = (finding, now);
    }

    /// A clock that was set back must not delay a message.
    fn follow_clock(&mut self, now: i64) {
        self.rested_at = self.rested_at.clamp(0, now + BURST * MESSAGE_INTERVAL);
        for entry in &mut self.entries {
            (entry.seen_at, entry.calm) = (entry.seen_at.min(now), entry.calm.clamp(CALM_MIN, CALM_MAX));
            if let Told::Nothing(at) | Told::Lasts(at, _) = &mut entry.told {
                *at = now.min(*at);
            }
        }
    }
}

impl Entry {
    fn change(&self, now: i64) -> Option<Change> {
        match (&self.told, now >= self.seen_at + self.calm) {
            (Told::Nothing(_), false) => Some(Change::Begun),
            (Told::Nothing(_), true) => Some(Change::Passed),
            (Told::Lasts(at, _), false) => (now >= at + REMINDER_INTERVAL).then_some(Change::Lasts),
            (Told::Lasts(..), true) => Some(Change::Ended),
            (Told::Ended, _) => None,
        }
    }

    /// An end names the stage of which the operator has heard.
    fn told_finding(&self, now: i64) -> Finding {
        match (&self.told, self.change(now)) {
            (Told::Lasts(_, told), Some(Change::Ended)) => (**told).clone(),
            _ => self.finding.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Change::*, *};

    fn case(code: &str, subject: &str) -> Finding {
        Finding {
            code: code.into(),
            subject: subject.into(),
            is_problem: code == "disk-full",
            broker: Some(2),
            ..Finding::default()
        }
    }

    fn report(findings: impl IntoIterator<Item = Finding>) -> Report {
        Report { findings: findings.into_iter().collect(), ..Report::default() }
    }

    /// Runs a round every 10 s with a receiver that works. Returns the second of each message, its first change, and its cases.
    fn run(
        ledger: &mut Ledger,
        seconds: std::ops::Range<i64>,
        at: impl Fn(i64) -> Report,
    ) -> Vec<(i64, Change, String, usize)> {
        let round = |second: i64| {
            ledger.observe(&at(second), second * 1000);
            let changes = ledger.due(second * 1000);
            let (change, first) = changes.first()?;
            ledger.confirm(second * 1000);
            Some((second, *change, first.code.clone(), changes.iter().map(|it| it.1.folded.max(1)).sum()))
        };
        seconds.step_by(10).filter_map(round).collect()
    }

    #[test]
    fn a_thousand_cases_make_one_message_and_one_more_at_their_end() {
        let stuck = |second| {
            report((0..1000).filter(|_| second < 600).map(|it| case("group-stuck", &format!("g{it}"))))
        };
        let messages = run(&mut Ledger::default(), 0..9000, stuck);
        assert_eq!(
            messages,
            [(10, Begun, "group-stuck".into(), 1000), (650, Ended, "group-stuck".into(), 1000)]
        );
    }

    #[test]
    fn the_stages_of_a_fault_are_told_only_when_they_get_worse() {
        let disk = |second| match second {
            ..100 | 300..400 => report([case("disk-almost-full", "/data")]),
            100..300 => report([case("refused-storage", "orders"), case("disk-full", "")]),
            _ => report([]),
        };
        let messages = run(&mut Ledger::default(), 0..1000, disk);
        let expected =
            [(10, Begun, "disk-almost-full"), (110, Begun, "disk-full"), (450, Ended, "disk-full")];
        assert_eq!(messages, expected.map(|(second, change, code)| (second, change, code.into(), 1)));
    }

    #[test]
    fn a_flapping_condition_and_ever_new_cases_cause_few_messages() {
        for period in [20, 100, 300, 1000, 3000] {
            let flapping = |second| report((second % period == 0).then(|| case("disk-full", "")));
            let count = run(&mut Ledger::default(), 0..86_400, flapping).len();
            assert!(count <= 13, "{count} messages at a period of {period} s");
        }
        let mut ledger = Ledger::default();
        let messages =
            run(&mut ledger, 0..86_400, |second| report([case("refused-topic", &format!("t{second}"))]));
        assert!(messages.len() <= 10 + 144, "{}", messages.len());
        assert!(ledger.entries.len() <= CASES_MAX + 1);
    }

    #[test]
    fn missing_information_ends_nothing_and_a_lasting_case_is_repeated() {
        let at = |second| match second {
            ..20 => report([case("group-stuck", "mail")]),
            20..1000 => Report { unknown_codes: vec!["group-stuck".into()], ..Report::default() },
            1000..200_000 => Report { silent_brokers: vec![2], ..Report::default() },
            _ => report([]),
        };
        let messages =
            Vec::from_iter(run(&mut Ledger::default(), 0..201_000, at).into_iter().map(|it| (it.0, it.1)));
        assert_eq!(messages, [(10, Begun), (172_810, Lasts), (200_050, Ended)]);
    }

    #[test]
    fn a_receiver_that_was_down_hears_what_it_has_missed_and_a_restart_repeats_nothing() {
        let mut ledger = Ledger::default();
        ledger.observe(&report([case("backup-fails", ""), case("group-stuck", "mail")]), 0);
        let lasting = |_| report([case("backup-fails", "")]);
        ledger.hold(600_000);
        ledger.observe(&lasting(0), 600_000);
        assert_eq!(Vec::from_iter(ledger.due(600_000).into_iter().map(|it| it.0)), [Begun, Passed]);
        ledger.confirm(600_000);
        let mut restarted = serde_json::from_value(serde_json::json!(ledger)).unwrap();
        assert_eq!(run(&mut restarted, 610..9000, lasting), []);
    }

    #[test]
    fn a_new_receiver_hears_of_the_faults_that_last() {
        let mut ledger = Ledger::default();
        let heard = [("https://a", 0..100), ("https://a", 100..200), ("https://b", 200..300)].map(
            |(url, seconds)| {
                ledger.address_to(url);
                run(&mut ledger, seconds, |_| report([case("disk-full", "")])).len()
            },
        );
        assert_eq!(heard, [1, 0, 1]);
    }
}
