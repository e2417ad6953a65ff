//! Messages of a mirror. An outage must not flood the log.

use std::{
    cell::RefCell,
    collections::HashSet,
    time::{Duration, Instant},
};

use ottla_cli_shared::{
    failure::{Exit, Result},
    terminal,
};

const MINUTE: Duration = Duration::from_secs(60);
const PROBLEMS_PER_MINUTE: usize = 20;
/// With more warnings than this, earlier ones may be repeated.
const WARNINGS_REMEMBERED: usize = 10_000;

/// Prints problems and warnings.
#[derive(Default)]
pub struct Notes(RefCell<Printed>);

#[derive(Default)]
struct Printed {
    warnings: HashSet<String>,
    /// The problems of the last minute.
    problems: Vec<(Instant, String)>,
    problem_count: u64,
}

impl Notes {
    /// Reports once that the target differs from the source in a way that the mirror cannot change.
    pub fn warn(&self, text: String) {
        let warnings = &mut self.0.borrow_mut().warnings;
        if warnings.len() == WARNINGS_REMEMBERED {
            warnings.clear();
        }
        if !warnings.contains(&text) {
            terminal::note(&format!("warning: {text}"));
            warnings.insert(text);
        }
    }

    /// Reports, at most once a minute, that something is not copied yet.
    pub fn problem(&self, text: &str) {
        let Printed { problems, problem_count, .. } = &mut *self.0.borrow_mut();
        *problem_count += 1;
        problems.retain(|(time, _)| time.elapsed() < MINUTE);
        if problems.len() < PROBLEMS_PER_MINUTE && problems.iter().all(|(_, earlier)| earlier != text) {
            terminal::note(&format!("problem: {text}"));
            problems.push((Instant::now(), text.into()));
        }
    }

    /// Reports a failure as a problem.
    pub fn check<T>(&self, result: Result<T>) -> Option<T> {
        result.map_err(|failure| self.problem(&failure.message)).ok()
    }

    /// The same for one of many objects. If the cluster is away, it fails, so that the others do not each wait for it.
    pub fn check_one<T>(&self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(failure) if failure.exit == Exit::Unreachable => Err(failure),
            result => Ok(self.check(result)),
        }
    }

    pub fn has_warnings(&self) -> bool {
        !self.0.borrow().warnings.is_empty()
    }

    /// Whether the count of problems is above 0.
    pub fn has_problems(&self) -> bool {
        self.0.borrow().problem_count > 0
    }

    /// The number of problems since the last call, printed or not.
    pub fn take_problem_count(&self) -> u64 {
        std::mem::take(&mut self.0.borrow_mut().problem_count)
    }
}
