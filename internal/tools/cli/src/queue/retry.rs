//! `ottla queue retry` and `discard`. Each broker handles the letters in the partitions that it leads, in calls of a few seconds.

use std::{collections::BTreeSet, mem};

use ottla_client::Admin;
use ottla_health::queues::group_names;
use ottla_operator::{
    Bound, HandledLetters, LetterChoice, LetterPlace, LetterPlan, OpenLetters, OperatorCall,
};

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup, operator,
    table::{Table, row},
    terminal::{self, Consent},
};

/// The most letters that one call can name.
const CALL_LETTERS: usize = 100;
/// How often a broker is asked to go on counting. Each call takes up to two seconds.
const PLAN_CALLS_MAX: usize = 30;

/// The flags of `retry`.
#[derive(Debug, clap::Args)]
pub struct RetryFlags {
    /// The queue
    queue: String,
    /// The letters as `ottla queue dead-letters` names them, such as 0:17 [default: all]
    #[arg(value_name = "LETTER", value_parser = letter)]
    letters: Vec<LetterPlace>,
    #[command(flatten)]
    consent: Consent,
}

/// The flags of `discard`.
#[derive(Debug, clap::Args)]
pub struct DiscardFlags {
    /// The queue
    queue: String,
    /// The letters as `ottla queue dead-letters` names them, such as 0:17
    #[arg(value_name = "LETTER", value_parser = letter, required_unless_present = "all")]
    letters: Vec<LetterPlace>,
    /// Discard all letters. The command asks first
    #[arg(long, conflicts_with = "letters")]
    all: bool,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Default)]
struct Totals {
    /// The letters that were sent or discarded.
    handled: usize,
    skipped: usize,
    partitions: Option<usize>,
    finished_partitions: BTreeSet<usize>,
    /// Whether the plan has left out letters.
    is_partial: bool,
    is_unconfirmed: bool,
}

/// The letters that a question shows, and the other groups that a retry reaches.
#[derive(Default)]
struct Plan {
    open: OpenLetters,
    bounds: Vec<Bound>,
    other_groups: BTreeSet<Option<String>>,
    /// The brokers that have answered, and the failure of another one.
    brokers: Vec<i32>,
    failure: Option<Failure>,
    /// Whether a broker would handle letters that the count leaves out.
    is_unbounded: bool,
}

pub async fn discard(
    DiscardFlags { queue, letters, all, consent }: DiscardFlags,
    context: &Context,
) -> Result {
    let admin = &context.admin().await?;
    lookup::queue(admin, &queue).await?;
    let letters = Vec::from_iter(BTreeSet::from_iter(letters));
    let plan = Plan::of(admin, &queue, true).await?;
    if all {
        consent.ask(&format!("Give up the jobs of {} of queue {queue}?", plan.words(&letters)))?;
    }
    let mut totals = Totals::default();
    let outcome = totals.handle(admin, &queue, &letters, true, plan).await;
    if !totals.judge(outcome, letters.len(), context) {
        return Ok(());
    }
    let table = Table::of(&["queue", "discarded"], [row![queue, totals.handled]]);
    context.print_changes(&table, |row| format!("Letters discarded: {}.", row[1]))
}

pub async fn retry(RetryFlags { queue, letters, consent }: RetryFlags, context: &Context) -> Result {
    let admin = &context.admin().await?;
    lookup::queue(admin, &queue).await?;
    let letters = Vec::from_iter(BTreeSet::from_iter(letters));
    let mut totals = Totals::default();
    let outcome = loop {
        let plan = Plan::of(admin, &queue, false).await?;
        let has_letters = !letters.is_empty() || plan.open.letters > 0 || plan.is_unbounded;
        if has_letters && !plan.other_groups.is_empty() {
            consent.ask(&format!(
                "Other groups read the topic, and would get the jobs again too: {}. Retry {}?",
                group_names(&plan.other_groups),
                plan.words(&letters)
            ))?;
        }
        let confirmed = plan.other_groups.clone();
        let outcome = totals.handle(admin, &queue, &letters, false, plan).await;
        // A further group has begun to read the topic since the question.
        let is_outdated = mem::take(&mut totals.is_unconfirmed) && totals.handled == 0;
        if !is_outdated || Plan::of(admin, &queue, false).await?.other_groups == confirmed {
            break outcome;
        }
    };
    if !totals.judge(outcome, letters.len(), context) {
        return Ok(());
    }
    let Totals { handled: sent, skipped, .. } = totals;
    if skipped > 0 {
        let what = format!("letters that are closed without a retry: {skipped}");
        context.fail(
            Failure::other(what)
                .hint("They have no copy of their job, and the queue's topics do not have it."),
        );
    }
    let table = Table::of(&["queue", "sent", "skipped"], [row![queue, sent, skipped]]);
    context.print_changes(&table, |row| format!("Jobs sent again: {}.", row[1]))
}

fn letter(text: &str) -> Result<LetterPlace, &'static str> {
    let parsed = text
        .split_once(':')
        .and_then(|(partition, offset)| Some((partition.parse().ok()?, offset.parse().ok()?)));
    parsed
        .filter(|it: &LetterPlace| it.1 >= 0)
        .ok_or("write a name from the column LETTER of `ottla queue dead-letters`, such as 0:17")
}

impl Plan {
    /// Joins the plans of all brokers. The letters of a broker that fails lie outside the bounds, so they stay open.
    async fn of(admin: &Admin, queue: &str, discards: bool) -> Result<Self> {
        let mut plan = Self::default();
        let mut failure = None;
        for broker in operator::brokers(admin).await? {
            match plan_of(admin, broker, queue, discards).await {
                Ok(part) => {
                    plan.open.add(part.open);
                    plan.bounds.extend(part.bounds);
                    plan.other_groups.extend(part.other_groups);
                    plan.brokers.push(broker);
                }
                // Release 0.6 has no plans, and ignores bounds.
                Err(it) if it.exit == Exit::Usage => {
                    plan.other_groups.insert(None);
                    plan.brokers.push(broker);
                    plan.is_unbounded = true;
                }
                Err(it) => failure = failure.or(Some(it)),
            }
        }
        match failure {
            Some(failure) if plan.brokers.is_empty() => Err(failure),
            failure => Ok(Self { failure, ..plan }),
        }
    }

    /// The letters, for a question.
    fn words(&self, named: &[LetterPlace]) -> String {
        match if named.is_empty() { self.open.letters } else { named.len() as u64 } {
            _ if named.is_empty() && self.is_unbounded => "all dead letters".into(),
            1 => "1 dead letter".into(),
            count => format!("{count} dead letters"),
        }
    }
}

/// Each call continues the count of the one before.
async fn plan_of(admin: &Admin, broker: i32, queue: &str, discards: bool) -> Result<LetterPlan> {
    let call = OperatorCall::PlanLetters(queue.into(), discards);
    let mut part: LetterPlan = operator::call(admin, broker, &call).await?;
    for _ in 1..PLAN_CALLS_MAX {
        if !part.is_partial {
            break;
        }
        part = operator::call(admin, broker, &call).await?;
    }
    Ok(part)
}

impl Totals {
    /// Handles these letters, or those of the plan if there are none.
    async fn handle(
        &mut self,
        admin: &Admin,
        queue: &str,
        letters: &[LetterPlace],
        discards: bool,
        plan: Plan,
    ) -> Result {
        let call = |letters: Option<&[LetterPlace]>| {
            let bounds = letters.is_none().then(|| plan.bounds.clone());
            let (letters, other_groups) = (letters.map(Vec::from), plan.other_groups.clone());
            let choice = LetterChoice { discards, letters, bounds, other_groups };
            OperatorCall::HandleLetters(queue.into(), choice)
        };
        let calls = match letters {
            [] => vec![call(None)],
            _ => letters.chunks(CALL_LETTERS).map(Some).map(call).collect(),
        };
        let mut outcome = plan.failure.map_or(Ok(()), Err);
        for broker in plan.brokers {
            outcome = outcome.and(self.ask(admin, broker, &calls).await);
        }
        self.is_partial = letters.is_empty() && plan.open.total().is_none() && !plan.is_unbounded;
        outcome
    }

    /// Reports a failure if letters are left. Returns whether the totals are worth printing.
    fn judge(&self, outcome: Result, named: usize, context: &Context) -> bool {
        const AGAIN: &str = "Run the command again. It handles only the remaining letters.";
        let count = self.handled.saturating_add(self.skipped);
        // The failure of a broker without letters does not matter.
        let failure = if self.partitions != Some(self.finished_partitions.len()) {
            match outcome {
                Ok(()) => {
                    Failure::new(Exit::Unreachable, "a partition of the dead-letter topic has no leader")
                        .hint(AGAIN)
                }
                Err(failure) if failure.exit == Exit::Unreachable => failure.hint(AGAIN),
                Err(failure) => failure,
            }
        } else if self.is_partial {
            Failure::other("not all letters could be counted, so some may be left").hint(AGAIN)
        } else if count < named {
            let missing = named - count;
            Failure::new(
                Exit::NotFound,
                format!("letters that do not exist, or were retried or discarded before: {missing}"),
            )
        } else {
            return true;
        };
        context.fail(failure);
        count > 0
    }

    async fn ask(&mut self, admin: &Admin, broker: i32, calls: &[OperatorCall]) -> Result {
        let mut led = Vec::new();
        for call in calls {
            led = self.repeat(admin, broker, call).await?;
        }
        self.finished_partitions.extend(led);
        Ok(())
    }

    /// Repeats a call until no letters are left. Returns the partitions of the broker.
    async fn repeat(&mut self, admin: &Admin, broker: i32, call: &OperatorCall) -> Result<Vec<usize>> {
        // Jobs that die again must not keep the command running. So it stops after as many letters as there were at first.
        let mut letters_left = None;
        loop {
            let step: HandledLetters = operator::call(admin, broker, call).await?;
            let handled = step.sent.saturating_add(step.discarded);
            self.handled = self.handled.saturating_add(handled);
            self.skipped = self.skipped.saturating_add(step.skipped);
            self.partitions = Some(step.partitions);
            self.is_unconfirmed |= step.is_unconfirmed;
            if let Some(error) = step.error {
                return Err(Failure::other(error));
            }
            let left = letters_left.get_or_insert(step.records);
            *left = left.saturating_sub(handled).saturating_sub(step.skipped);
            if !step.more {
                return Ok(step.led);
            } else if *left == 0 {
                return Err(Failure::other("jobs keep dying while their letters are sent")
                    .hint("Fix the workers, and run the command again."));
            }
            terminal::take_over_progress();
            terminal::progress(&format!("Letters: {}", self.handled));
        }
    }
}
