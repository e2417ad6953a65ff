//! The table of conditions: the faults that the broker knows about itself.
//!
//! A part raises a condition when real work fails or data is given up, and clears it when the work succeeds. The table writes
//! the log lines. The console, the metrics and `ottla doctor` read it through the engine.

mod budget_advice;
mod row;
#[cfg(test)]
mod tests;

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

pub use ottla_health::{
    AFTER_LOSS, AFTER_REFUSAL, Case, CaseSize, Cause, Command, CommandKind, LARGER_BUDGET, Named, Severity,
    catalogue,
};

use self::row::Row;
pub use self::{
    budget_advice::BudgetAdvice,
    row::{Condition, Fingerprint, OpenCase, fingerprint},
};
use crate::Clock;

/// The detail of [`catalogue::TOO_MANY_PRODUCERS`].
pub const FORGOTTEN_PRODUCERS: &str = "the broker forgot the idempotent producers that were silent longest";

/// A handle to a table. Every call takes a lock, so the path of a record clears a case only if it has raised one.
#[derive(Clone)]
pub struct Conditions {
    clock: Arc<dyn Clock>,
    table: Arc<Mutex<Table>>,
}

#[derive(Default)]
struct Table {
    rows: Vec<Row>,
    included: Vec<Conditions>,
    budget_advice: Option<BudgetAdvice>,
}

/// Sets the advice for all later cases whose cause has the command [`LARGER_BUDGET`].
pub fn advise_budget(conditions: &Conditions, advice: BudgetAdvice) {
    conditions.lock().budget_advice = Some(advice);
}

impl Conditions {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, table: Arc::default() }
    }

    /// Adds the conditions of a part that has started before this table existed. The two must have no cause in common.
    pub fn include(&self, earlier: Self) {
        self.lock().included.push(earlier);
    }

    /// Begins a case, or renews the one with the same subject.
    pub fn raise(&self, cause: &'static Cause, mut case: Case) {
        let now = self.clock.monotonic();
        let mut table = self.lock();
        if let Some(advice) = &table.budget_advice {
            advice.complete(cause, &mut case);
        }
        table.row(cause).raise(case, now);
    }

    /// Ends the case with this subject, if there is one.
    pub fn clear(&self, cause: &'static Cause, subject: &str) {
        self.lock().row(cause).clear(ottla_health::shortened(subject));
    }

    /// Ends the cases of a cause that `stays` rejects. It must not use the table.
    pub fn retain(&self, cause: &'static Cause, stays: &dyn Fn(&Case) -> bool) {
        self.lock().row(cause).retain(&|open| stays(&open.case));
    }

    /// Ends all cases about something that was deleted.
    pub fn forget(&self, name: &Named) {
        self.lock().rows.iter_mut().for_each(|row| row.retain(&|open| !open.case.names.contains(name)));
    }

    /// Replaces all cases of a cause by the result of a measurement.
    pub fn set(&self, cause: &'static Cause, cases: Vec<Case>) {
        self.set_some(cause, cases, false);
    }

    /// Like [`set`](Self::set). `has_more` tells that there are further cases, which the caller had no space for.
    pub fn set_some(&self, cause: &'static Cause, mut cases: Vec<Case>, has_more: bool) {
        let now = self.clock.monotonic();
        let mut table = self.lock();
        if let Some(advice) = &table.budget_advice {
            cases.iter_mut().for_each(|case| advice.complete(cause, case));
        }
        table.row(cause).set(cases, has_more, now);
    }

    /// Notes that a measurement has failed. The cases stay as they are until the next [`set`](Self::set).
    pub fn set_unknown(&self, cause: &'static Cause, why: &dyn fmt::Display) {
        self.lock().row(cause).condition.unknown = Some(why.to_string());
    }

    /// Every cause that was raised, cleared or measured since the start.
    pub fn all(&self) -> Vec<Condition> {
        let now = self.clock.monotonic();
        let mut table = self.lock();
        let mut all = Vec::from_iter(table.rows.iter_mut().map(|row| row.at(now)));
        table.included.iter().for_each(|earlier| all.append(&mut earlier.all()));
        all
    }

    /// The present cases of the cause with this code.
    pub fn cases(&self, code: &str) -> Vec<Case> {
        let found = self.all().into_iter().find(|it| it.cause.code == code);
        found.map_or_else(Vec::new, |it| it.cases.into_iter().map(|open| open.case).collect())
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn row(&mut self, cause: &'static Cause) -> &mut Row {
        let found = self.rows.binary_search_by_key(&cause.code, |row| row.condition.cause.code);
        let (Ok(at) | Err(at)) = found.inspect_err(|at| self.rows.insert(*at, Row::new(cause)));
        &mut self.rows[at]
    }
}

impl fmt::Debug for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Conditions").finish_non_exhaustive()
    }
}
