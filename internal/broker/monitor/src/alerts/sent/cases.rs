//! Limits the entries of a code that has many cases.
//!
//! A code has entries for its [most important](by_importance) cases, and one entry with a [`Fold`] for all others. A new case is news in
//! both places, and a case that moves into the fold has not ended.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use ottla_health::{Finding, Weight, by_importance};
use ottla_storage::conditions::{Fingerprint, fingerprint};

use super::{CALM_MIN, Entry, MEMORY, SentAlerts, Told, fold::Fold, key, rank};
use crate::alerts::Report;

/// Further cases of a code share one entry. A code also keeps at most so many entries that have ended.
pub(super) const CASES_MAX: usize = 20;
/// The most quiet entries of a code. Further ones end without a message.
const QUIET_MAX: usize = 100;

/// A case in a report.
struct Present<'a> {
    size: u64,
    /// Its own finding, or the folded one that has its fingerprint.
    finding: &'a Finding,
}

impl SentAlerts {
    /// Notes the findings of one code, and folds the cases for which it has no entries left.
    pub(super) fn observe_cases(&mut self, code: &str, findings: &[&Finding], report: &Report, now: i64) {
        let at = self.entries.iter().position(|it| key(&it.finding) == (code, None));
        let mut shared = at.map(|at| self.entries.remove(at));
        let open = shared.as_mut().filter(|it| !it.is_quiet && !matches!(it.told, Told::Ended));
        let (mut fold, were_unidentified) =
            open.map(|it| (mem::take(&mut it.fold), it.finding.size)).unwrap_or_default();
        let unidentified = findings.iter().map(|it| it.unidentified()).fold(0, usize::saturating_add);
        // When cases end, a broker has room to identify further ones. Those are not new.
        let are_revealed = (unidentified as u64) < were_unidentified;
        let cases = present_cases(findings);
        let earlier_untold = fold.untold;
        let named = self.entries.iter().enumerate().filter(|(_, it)| it.finding.code == code);
        let named = BTreeMap::from_iter(named.map(|(at, it)| (fingerprint(&it.finding.subject), at)));
        for (&case, &Present { size, finding }) in &cases {
            match named.get(&case).map(|at| &mut self.entries[*at]) {
                Some(entry) if finding.folded == 0 => entry.note(finding.clone(), now),
                Some(entry) => {
                    // The broker no longer lists its texts, and the old detail has the old size.
                    let detail =
                        if size == entry.finding.size { entry.finding.detail.clone() } else { String::new() };
                    entry.note(
                        Finding {
                            detail,
                            size,
                            broker: finding.broker,
                            run: finding.run,
                            ..entry.finding.clone()
                        },
                        now,
                    );
                }
                None if fold.renew(case, size, now) => {}
                None if finding.folded == 0 => {
                    self.entries.push(Entry::new(finding.clone(), Told::Nothing(now), now))
                }
                None => {
                    fold.add(case, size, now);
                    fold.untold += usize::from(!are_revealed);
                }
            }
        }
        let has_excess = self.fold_excess(code, &mut fold, now);
        let is_present = has_excess || unidentified > 0 || cases.keys().any(|it| fold.has(*it));
        let may_lack_cases =
            !report.silent_brokers.is_empty() || (unidentified == 0 && !report.covers(findings[0]));
        fold.forget(if may_lack_cases { i64::MIN } else { now - CALM_MIN }, &|it| cases.contains_key(&it));
        if is_present {
            let finding = Finding {
                subject: String::new(),
                detail: String::new(),
                command: None,
                folded: fold.len().saturating_add(unidentified).max(1),
                fingerprints: Vec::new(),
                size: unidentified as u64,
                ..findings[0].clone()
            };
            let entry = shared.get_or_insert_with(|| Entry::new(finding.clone(), Told::Ended, now));
            entry.note_fold(finding, fold.untold > earlier_untold, now);
        }
        self.entries.extend(shared.map(|it| Entry { fold, ..it }));
    }

    /// Moves the least important cases of a code into its fold. Returns whether there were any.
    fn fold_excess(&mut self, code: &str, fold: &mut Fold, now: i64) -> bool {
        let excess = self.excess(CASES_MAX, &|it| {
            it.finding.code == code && !it.is_quiet && !matches!(it.told, Told::Ended)
        });
        for entry in excess.iter().rev().map(|at| self.entries.remove(*at)) {
            let told = if let Told::Lasts(_, told) = &entry.told { Some(told.size) } else { None };
            fold.add(fingerprint(&entry.finding.subject), told.unwrap_or(entry.finding.size), now);
            fold.untold += usize::from(told.is_none());
        }
        !excess.is_empty()
    }

    /// Quiet entries have a limit of their own, or a few stopped groups would keep the names of all further ones out of the messages.
    pub(super) fn limit_quiet(&mut self, now: i64) {
        for code in self.codes() {
            for at in self.excess(QUIET_MAX, &|it| {
                it.finding.code == code && it.is_quiet && !matches!(it.told, Told::Ended)
            }) {
                self.entries[at].end();
                self.entries[at].seen_at = now;
            }
        }
    }

    pub(super) fn forget_ended(&mut self, now: i64) {
        self.entries.retain(|it| !matches!(it.told, Told::Ended) || now < it.seen_at + MEMORY);
        for code in self.codes() {
            let excess =
                self.excess(CASES_MAX, &|it| it.finding.code == code && matches!(it.told, Told::Ended));
            excess.into_iter().rev().for_each(|at| drop(self.entries.remove(at)));
        }
    }

    fn codes(&self) -> BTreeSet<String> {
        self.entries.iter().map(|it| it.finding.code.clone()).collect()
    }

    /// The indices of the counted entries that are not among the `kept` most important ones, in ascending order.
    fn excess(&self, kept: usize, is_counted: &dyn Fn(&Entry) -> bool) -> Vec<usize> {
        let counted = Vec::from_iter((0..self.entries.len()).filter(|at| is_counted(&self.entries[*at])));
        let order = by_importance(&Vec::from_iter(counted.iter().map(|at| self.entries[*at].weight())));
        let mut excess = Vec::from_iter(order.into_iter().skip(kept).map(|at| counted[at]));
        excess.sort();
        excess
    }
}

impl Entry {
    /// Like [`note`](Self::note), for the entry of a fold. Cases that the operator knows can open it without a message.
    fn note_fold(&mut self, finding: Finding, has_new_cases: bool, now: i64) {
        let knows_of_unidentified = matches!(&self.told, Told::Lasts(_, told) if told.size > 0);
        let has_news = has_new_cases || (finding.size > 0 && !knows_of_unidentified);
        match &mut self.told {
            Told::Nothing(_) => {}
            _ if has_news => self.told = Told::Nothing(now),
            Told::Ended => self.told = Told::Lasts(now, finding.clone().into()),
            Told::Lasts(_, told) => told.folded = told.folded.max(finding.folded),
        }
        self.note(finding, now);
    }

    /// Whether these findings of its code show that it is present.
    pub(super) fn is_among(&self, findings: &[&Finding]) -> bool {
        let own = fingerprint(&self.finding.subject);
        let has = |case| if self.finding.folded > 0 { self.fold.has(case) } else { case == own };
        findings.iter().any(|it| match it.folded {
            _ if rank(it).is_some() => true,
            0 => has(fingerprint(&it.subject)),
            _ => {
                it.fingerprints.iter().any(|(case, _)| has(*case))
                    || (self.finding.folded > 0 && it.unidentified() > 0)
            }
        })
    }

    /// The cases that still await their message are all equally new.
    fn weight(&self) -> Weight {
        let began = match self.told {
            Told::Nothing(_) => i64::MAX,
            Told::Lasts(at, _) => at,
            Told::Ended => self.seen_at,
        };
        Weight { size: self.finding.size, began }
    }
}

/// The cases in the findings of one code. Several brokers can have a case with the same subject, and the largest stands for it.
fn present_cases<'a>(findings: &[&'a Finding]) -> BTreeMap<Fingerprint, Present<'a>> {
    let mut cases = BTreeMap::<_, Present<'_>>::new();
    for &finding in findings {
        let own = (finding.folded == 0).then(|| (fingerprint(&finding.subject), finding.size));
        for (case, size) in own.into_iter().chain(finding.fingerprints.iter().copied()) {
            let known = cases.entry(case).or_insert(Present { size, finding });
            if (finding.folded == 0, size) > (known.finding.folded == 0, known.size) {
                *known = Present { size, finding };
            }
        }
    }
    cases
}
