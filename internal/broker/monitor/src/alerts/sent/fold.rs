//! The cases of a code that share one entry. Their fingerprints tell a new case from those that the operator knows.

use std::{cmp::Reverse, collections::BTreeMap, mem};

use ottla_storage::conditions::Fingerprint;
use serde::{Deserialize, Serialize};

use super::has_grown;

/// The most cases that a fold remembers although the last report lacks them. The brokers limit the others.
pub(super) const ABSENT_MAX: usize = 1000;

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Fold {
    /// For each case: the size of which the operator hears or has heard, and when the case was last present.
    cases: BTreeMap<Fingerprint, (u64, i64)>,
    /// How many cases have been added since the last message, and are news.
    pub(super) untold: usize,
}

impl Fold {
    pub(super) fn len(&self) -> usize {
        self.cases.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cases.is_empty()
    }

    pub(super) fn has(&self, case: Fingerprint) -> bool {
        self.cases.contains_key(&case)
    }

    pub(super) fn add(&mut self, case: Fingerprint, size: u64, now: i64) {
        self.cases.insert(case, (size, now));
    }

    /// Notes that a case is present, and returns whether the fold has it. A case that has grown leaves the fold, because it is news.
    pub(super) fn renew(&mut self, case: Fingerprint, size: u64, now: i64) -> bool {
        let Some((told_size, _)) = self.cases.remove(&case).filter(|it| !has_grown(size, it.0)) else {
            return false;
        };
        // The first known size is the measure for later ones.
        self.add(case, if told_size == 0 { size } else { told_size }, now);
        true
    }

    /// Counts all cases as present until now.
    pub(super) fn hold(&mut self, now: i64) {
        self.cases.values_mut().for_each(|it| it.1 = now);
    }

    /// Forgets the cases that have been absent since `ended_at`, and the longest absent ones above the limit.
    pub(super) fn forget(&mut self, ended_at: i64, is_present: &dyn Fn(Fingerprint) -> bool) {
        let (present, mut absent): (Vec<_>, Vec<_>) =
            mem::take(&mut self.cases).into_iter().partition(|it| is_present(it.0));
        absent.retain(|(_, (_, seen_at))| *seen_at > ended_at);
        absent.sort_by_key(|(_, (_, seen_at))| Reverse(*seen_at));
        absent.truncate(ABSENT_MAX);
        self.cases.extend(present.into_iter().chain(absent));
    }
}
