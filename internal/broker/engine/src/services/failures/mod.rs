//! Turns the failures of the engine and of the protocols into conditions. Refused records have [their own](crate::Refused).
//!
//! `streak` tells a lasting failure from a short one.

mod streak;

use std::{collections::BTreeMap, fmt::Display, sync::Arc};

use ottla_health::catalogue::{REFUSED_REQUESTS, TASK_FAILED, WORK_FAILS};
use ottla_storage::{
    Clock,
    conditions::{Case, Conditions, Named},
};
use parking_lot::Mutex;

pub(crate) use self::streak::Streak;
use crate::{Notices, Ownership};

pub struct Failures {
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) conditions: Conditions,
    pub(crate) notices: Arc<Notices>,
    /// The recent failures of each kind of work.
    pub(crate) streaks: Mutex<BTreeMap<&'static str, Streak>>,
}

impl Failures {
    /// Reports a failure of work that the broker or a client soon tries again. It becomes a condition if it lasts.
    pub fn failed(&self, what: &'static str, error: &dyn Display) {
        self.failed_for(Vec::new(), what, error);
    }

    /// Like [`failed`](Self::failed), for work on the log with this name.
    pub fn failed_in(&self, log: &str, what: &'static str, error: &dyn Display) {
        self.failed_for(Case::of_log(log, &"").names, what, &format_args!("{log}: {error}"));
    }

    /// Like [`failed`](Self::failed), for an error that has these names in it.
    #[cold]
    pub fn failed_for(&self, names: Vec<Named>, what: &'static str, error: &dyn Display) {
        // All work fails in a broker that is out of touch, and that has its own condition.
        if self.ownership.is_in_touch()
            && self.streaks.lock().entry(what).or_default().add(self.clock.monotonic())
        {
            self.conditions.raise(&WORK_FAILS, names.into_iter().fold(Case::new(what, error), Case::naming));
        } else {
            self.notices.failed(what, error);
        }
    }

    /// Reports that an upload must keep its memory.
    pub fn spool_failed(&self, error: &dyn Display) {
        let advice = "slow uploads can delay other producers; free some space in the data directory, or for a cluster in TMPDIR";
        self.failed("moving an upload to a temporary file", &format_args!("{error}, so {advice}"));
    }

    /// Reports a failure of work that seldom runs. Its condition lasts until the task succeeds.
    pub fn task_failed(&self, what: &'static str, error: &dyn Display) {
        if self.ownership.is_in_touch() {
            self.conditions.raise(&TASK_FAILED, Case::new(what, error));
        }
    }

    pub(crate) fn task_succeeded(&self, what: &'static str) {
        self.conditions.clear(&TASK_FAILED, what);
    }

    /// Reports a request that a limit or a setting refuses. `why` names that setting.
    pub fn refused_request(&self, what: &'static str, why: &dyn Display) {
        self.refused_request_for(Vec::new(), what, why);
    }

    /// Like [`refused_request`](Self::refused_request), for a reason that has these names in it.
    #[cold]
    pub fn refused_request_for(&self, names: Vec<Named>, what: &'static str, why: &dyn Display) {
        self.conditions.raise(&REFUSED_REQUESTS, names.into_iter().fold(Case::new(what, why), Case::naming));
    }
}
