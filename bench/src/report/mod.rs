//! The results of all runs, and their presentation.
//!
//! `lines.rs` chooses the figures and their requirements, `verdict.rs` judges them, and `table.rs` prints them.
//! `page.rs` writes RESULTS.md, with the parts of `summary.rs`, `threads.rs` and `plots.rs`.
//! `newer.rs` adds single rows to that page.

mod lines;
mod newer;
mod numbers;
mod page;
mod plots;
mod summary;
mod svg;
mod table;
mod threads;
mod verdict;

use ottla_bench_harness::broker::Kind;
use time::OffsetDateTime;

use self::numbers::Spread;
pub use self::{page::write_page, summary::main_rows, table::tables};
use crate::{
    cgroup::Rented,
    options::STARTED,
    rows::{Figures, Row},
    runner::Step,
};

/// The figures of one run of a row, or the reason why there are none.
pub type Run = Result<Figures, String>;

/// All runs.
pub struct Results {
    runs: Vec<(Step, Run)>,
    /// Ottla's memory budget.
    budget_mib: f64,
    /// The limits of the brokers, on which some requirements depend.
    pub machine: Option<Rented>,
}

impl Results {
    /// No runs yet.
    pub fn new(budget_mib: f64) -> Results {
        Results { runs: Vec::new(), budget_mib, machine: None }
    }

    /// Adds a run.
    pub fn add(&mut self, step: Step, run: Run) {
        self.runs.push((step, run));
    }

    /// Whether this step has run.
    pub fn has(&self, step: &Step) -> bool {
        let key = |step: &Step| (step.pass, step.row.name, step.kind);
        self.runs.iter().any(|(other, _)| key(other) == key(step))
    }

    /// Whether any run failed.
    pub fn any_failed(&self) -> bool {
        self.runs.iter().any(|(_, run)| run.is_err())
    }

    /// The error messages of failed runs, each as a paragraph.
    pub fn failures(&self) -> String {
        let failed = self.runs.iter().filter_map(|(step, run)| Some((step, run.as_ref().err()?)));
        failed
            .map(|(step, why)| format!("FAILED: {}, {}: {why}\n\n", step.row.name, step.kind.name()))
            .collect()
    }

    fn runs_of(&self, row: &str, kind: Kind) -> impl Iterator<Item = &Run> {
        self.runs
            .iter()
            .filter(move |(step, _)| step.row.name == row && step.kind == kind)
            .map(|(_, run)| run)
    }

    fn failed(&self, row: &str, kind: Kind) -> bool {
        self.runs_of(row, kind).any(Result::is_err)
    }

    /// The brokers that have run a row, in the order of the columns.
    fn kinds(&self, row: &str) -> Vec<Kind> {
        let mut kinds = Vec::new();
        for kind in STARTED.into_iter().chain(self.runs.iter().map(|(step, _)| step.kind)) {
            if !kinds.contains(&kind) && self.runs_of(row, kind).next().is_some() {
                kinds.push(kind);
            }
        }
        kinds
    }

    /// A figure over all passes. `None` if a pass failed or lacks it, because the others would look too good.
    fn spread(&self, row: &str, kind: Kind, figure: &str) -> Option<Spread> {
        let values = self.runs_of(row, kind).map(|run| run.as_ref().ok()?.0.get(figure).copied());
        Spread::of(values.collect::<Option<Vec<f64>>>()?)
    }

    fn median(&self, row: &str, kind: Kind, figure: &str) -> Option<f64> {
        self.spread(row, kind, figure).map(|spread| spread.median)
    }

    /// When these rows ran, such as "on 2026-12-30".
    fn days(&self, rows: &[&Row]) -> String {
        let runs = self.runs.iter().filter(|(step, _)| rows.iter().any(|row| row.name == step.row.name));
        let times = runs.filter_map(|(_, run)| run.as_ref().ok()?.0.get("unix_s"));
        let days =
            times.filter_map(|&time| Some(OffsetDateTime::from_unix_timestamp(time as i64).ok()?.date()));
        match days.clone().min().zip(days.max()) {
            Some((first, last)) if first == last => format!("on {first}"),
            Some((first, last)) => format!("from {first} to {last}"),
            None => "on an unknown day".to_owned(),
        }
    }

    /// The disk's rate of durable appends in MB/s, over its measurements before Ottla's runs.
    fn append_rate(&self) -> Option<Spread> {
        let ottla = self.runs.iter().filter(|(step, _)| step.kind == Kind::Ottla);
        let mut rates =
            Vec::from_iter(ottla.filter_map(|(_, run)| run.as_ref().ok()?.0.get("append_mb_per_s")));
        // Several rows share a measurement.
        rates.dedup();
        Spread::of(rates.into_iter().copied())
    }
}

/// The name of a broker in tables and plots.
fn label(kind: Kind) -> &'static str {
    match kind {
        Kind::Kafka => "Kafka",
        Kind::KafkaFlush => "Kafka with flush",
        Kind::Ottla => "Ottla",
        Kind::OttlaOs => "Ottla without sync",
        Kind::Nats => "NATS",
        Kind::NatsSync => "NATS with sync",
        Kind::Baseline => "baseline",
        Kind::Floor => "floor",
        Kind::Running(name) => name,
    }
}

#[cfg(test)]
impl Results {
    /// Adds a run with these figures as the next pass.
    fn with(mut self, row: &str, kind: Kind, figures: &[(&str, f64)]) -> Results {
        let step =
            Step { pass: self.runs_of(row, kind).count() as u32, row: crate::rows::find(row).unwrap(), kind };
        self.add(step, Ok(Figures(figures.iter().map(|&(name, value)| (name.to_owned(), value)).collect())));
        self
    }
}
