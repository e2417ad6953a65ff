//! The output: events as they happen, and a summary. Its memory does not grow with the length of the run.

use std::{cell::RefCell, collections::BTreeMap, fmt::Display};

use tokio::time::Instant;

/// The number of problems that the summary repeats.
const PROBLEMS_MAX: usize = 20;

/// The counts and problems of a run.
pub struct Report {
    start: Instant,
    counts: RefCell<BTreeMap<String, u64>>,
    problems: RefCell<Vec<String>>,
}

impl Report {
    /// An empty report. Times count from now.
    pub fn new() -> Self {
        Self { start: Instant::now(), counts: RefCell::default(), problems: RefCell::default() }
    }

    /// Prints an event with its time.
    pub fn event(&self, text: impl Display) {
        let seconds = self.start.elapsed().as_secs();
        println!("{:3}:{:02}  {text}", seconds / 60, seconds % 60);
    }

    /// Adds to a line of the summary.
    pub fn count(&self, name: &str, amount: u64) {
        *self.counts.borrow_mut().entry(name.to_owned()).or_default() += amount;
    }

    /// Records the result of a check. After an error, the run continues but cannot pass.
    pub fn check(&self, result: anyhow::Result<()>) {
        let Err(error) = result else { return };
        self.event(format!("PROBLEM: {error:#}"));
        self.count("problems", 1);
        let mut problems = self.problems.borrow_mut();
        if problems.len() < PROBLEMS_MAX {
            problems.push(format!("{error:#}"));
        }
    }

    /// Whether no check has failed.
    pub fn has_passed(&self) -> bool {
        self.problems.borrow().is_empty()
    }

    /// Prints the counts, the first problems and the verdict.
    pub fn print_summary(&self) {
        for (name, count) in self.counts.borrow().iter() {
            println!("{count:>14}  {name}");
        }
        for problem in self.problems.borrow().iter() {
            println!("PROBLEM: {problem}");
        }
        println!("{}", if self.has_passed() { "PASSED" } else { "FAILED" });
    }
}
