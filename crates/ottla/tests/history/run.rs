//! The seeds of a test, and its report.

use std::{env, fmt::Write, fs, path::Path, thread};

use ottla_simulator::{seeds, simulate};
use ottla_storage::{Random, SeededRandom};

use super::{check::check, events::Event};

/// Seeded choices.
pub struct Dice(SeededRandom);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(SeededRandom::new(seed))
    }

    pub fn seed(&self) -> u64 {
        self.0.next_u64()
    }

    pub fn below(&self, limit: usize) -> usize {
        (self.0.next_u64() % limit as u64) as usize
    }

    pub fn one_in(&self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    pub fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

/// The counts of a run. It prints them when it is dropped, so that a failed test shows its seed too.
#[derive(Default)]
pub struct Run {
    seed: u64,
    histories: usize,
    operations: usize,
    commits: usize,
    refusals: usize,
    gaps: usize,
    crashes: usize,
    anomalies: usize,
}

impl Run {
    /// Calls `test` with each seed. The seed fixes the random numbers, but not the order of threads and processes.
    pub fn each_seed(test: impl Fn(&mut Self, &Dice)) {
        seeds(1).for_each(|seed| test(&mut Self::of_seed(seed), &Dice::new(seed)));
    }

    /// The same in a simulation, where the seed fixes everything.
    pub fn simulate(test: impl Fn(&mut Self, &Dice) + Sync) {
        simulate(1, |seed| test(&mut Self::of_seed(seed), &Dice::new(seed)));
    }

    #[expect(clippy::field_reassign_with_default, reason = "a second, temporary run would print its counts")]
    pub fn of_seed(seed: u64) -> Self {
        let mut run = Self::default();
        run.seed = seed;
        run
    }

    pub fn is_long() -> bool {
        env::var_os("OTTLA_SEEDS").is_some()
    }

    /// Only seed 0 is sampled. Other seeds always run in full, so `OTTLA_SEED` reproduces their failures.
    pub fn sample_or_full<T>(sample: T, full: T) -> T {
        if Self::is_long() || seeds(1).start != 0 { full } else { ottla_sweep::sample_or_full(sample, full) }
    }

    /// Checks a history. If it has anomalies, this writes it to a file and panics.
    pub fn check(&mut self, case: &str, events: &[Event]) {
        self.histories += 1;
        for event in events {
            match event {
                // A producer saves itself once for each step.
                Event::Saved(producer) => self.operations += usize::from(!producer.planner.steps.is_empty()),
                Event::Polled(_) | Event::Deleting { .. } => self.operations += 1,
                Event::Committed(_) => self.commits += 1,
                Event::Gap => self.gaps += 1,
                Event::Refused => self.refusals += 1,
                Event::Crashed { .. } | Event::Restored => self.crashes += 1,
                _ => {}
            }
        }
        let mut anomalies = check(events);
        if anomalies.is_empty() {
            return;
        }
        self.anomalies = anomalies.values().map(Vec::len).sum();
        anomalies.values_mut().for_each(|cases| cases.truncate(3));
        let mut text = String::new();
        events.iter().enumerate().for_each(|(at, event)| writeln!(text, "{at} {event:?}").unwrap());
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(test_name().replace("::", "-") + ".history");
        fs::write(&path, text).unwrap();
        panic!("seed {}, {case}: {anomalies:#?}\nthe history is in {}", self.seed, path.display());
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let Self { seed, histories, operations, commits, refusals, gaps, crashes, anomalies } = self;
        println!(
            "{}: seed {seed}, {histories} histories, {operations} operations, {commits} commits, \
             {refusals} refusals, {gaps} polls with gaps, {crashes} crashes, {anomalies} anomalies",
            test_name(),
        );
    }
}

fn test_name() -> String {
    thread::current().name().unwrap_or("test").to_owned()
}
