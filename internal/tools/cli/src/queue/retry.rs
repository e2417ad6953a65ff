//! `ottla queue retry` and `discard`. Each broker handles the letters in the partitions that it leads, in calls of a few seconds.

use ottla_client::Admin;
use ottla_lean::SortedSet;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup, operator,
    table::{Table, row},
    terminal::{self, Consent},
};

/// The most letters that one call can name.
const CALL_LETTERS: usize = 100;

/// The partition and the offset of a letter.
type Letter = (i32, i64);

/// The flags of `retry`.
#[derive(Debug, clap::Args)]
pub struct RetryFlags {
    /// The queue
    queue: String,
    /// The letters as `ottla queue dead-letters` names them, such as 0:17 [default: all]
    #[arg(value_name = "LETTER", value_parser = letter)]
    letters: Vec<Letter>,
}

/// The flags of `discard`.
#[derive(Debug, clap::Args)]
pub struct DiscardFlags {
    /// The queue
    queue: String,
    /// The letters as `ottla queue dead-letters` names them, such as 0:17
    #[arg(value_name = "LETTER", value_parser = letter, required_unless_present = "all")]
    letters: Vec<Letter>,
    /// Discard all letters. The command asks first
    #[arg(long, conflicts_with = "letters")]
    all: bool,
    #[command(flatten)]
    consent: Consent,
}

/// The answer to one call.
#[derive(Deserialize)]
struct Step {
    /// The number of partitions of the dead-letter topic, those that the broker leads, and the records in them.
    partitions: usize,
    led: Vec<i32>,
    records: usize,
    sent: usize,
    /// Version 0.4 sends none.
    #[serde(default)]
    discarded: usize,
    skipped: usize,
    more: bool,
    error: Option<String>,
}

#[derive(Default)]
struct Totals {
    /// The letters that were sent or discarded.
    handled: usize,
    skipped: usize,
    partitions: Option<usize>,
    finished_partitions: SortedSet<i32>,
}

pub async fn discard(
    DiscardFlags { queue, letters, all, consent }: DiscardFlags,
    context: &Context,
) -> Result {
    let admin = &context.admin().await?;
    lookup::queue(admin, &queue).await?;
    if all {
        consent.ask(&format!("Give up the jobs of all dead letters of queue {queue}?"))?;
    }
    let Some(totals) = handle(admin, &queue, letters, true, context).await? else { return Ok(()) };
    let table = Table::of(&["queue", "discarded"], [row![queue, totals.handled]]);
    context.print_changes(&table, |row| format!("Letters discarded: {}.", row[1]))
}

pub async fn retry(RetryFlags { queue, letters }: RetryFlags, context: &Context) -> Result {
    let (admin, queue) = (&context.admin().await?, &queue);
    let topics = lookup::queue(admin, queue).await?;
    let Some(Totals { handled: sent, skipped, .. }) = handle(admin, queue, letters, false, context).await?
    else {
        return Ok(());
    };
    if skipped > 0 {
        terminal::note(&format!(
            "Letters skipped: {skipped}. Their jobs are gone, their topic refuses them, or the queue does not read that topic."
        ));
    }
    if sent > 0 {
        warn_of_other_groups(admin, queue, &topics).await;
    }
    let table = Table::of(&["queue", "sent", "skipped"], [row![queue, sent, skipped]]);
    context.print_changes(&table, |row| format!("Jobs sent again: {}.", row[1]))
}

/// Handles these letters, or all if there are none. `None` after a failure that has changed nothing.
async fn handle(
    admin: &Admin,
    queue: &str,
    letters: Vec<Letter>,
    discards: bool,
    context: &Context,
) -> Result<Option<Totals>> {
    let letters = Vec::from_iter(SortedSet::from_iter(letters));
    let call = |letters: Option<&[Letter]>| json!({ "handle_letters": [queue, { "discards": discards, "letters": letters }] });
    let calls = match (letters.is_empty(), discards) {
        // Version 0.4 knows only this call.
        (true, false) => vec![json!({ "resend_letters": queue })],
        (true, true) => vec![call(None)],
        (false, _) => letters.chunks(CALL_LETTERS).map(Some).map(call).collect(),
    };
    let (mut totals, mut outcome) = (Totals::default(), Ok(()));
    for broker in operator::brokers(admin).await? {
        outcome = outcome.and(totals.ask(admin, broker, &calls).await);
    }
    let count = totals.handled.saturating_add(totals.skipped);
    // The failure of a broker without letters does not matter.
    let failure = if totals.partitions != Some(totals.finished_partitions.len()) {
        match outcome {
            Ok(()) => Failure::new(Exit::Unreachable, "a partition of the dead-letter topic has no leader")
                .hint("Run the command again. It handles only the remaining letters."),
            Err(failure) if failure.exit == Exit::Unreachable => {
                failure.hint("Run the command again. It handles only the remaining letters.")
            }
            Err(failure) => failure,
        }
    } else if count < letters.len() {
        let missing = letters.len() - count;
        Failure::new(
            Exit::NotFound,
            format!("letters that do not exist, or were retried or discarded before: {missing}"),
        )
    } else {
        return Ok(Some(totals));
    };
    context.fail(failure);
    Ok((count > 0).then_some(totals))
}

fn letter(text: &str) -> Result<Letter, &'static str> {
    let parsed = text
        .split_once(':')
        .and_then(|(partition, offset)| Some((partition.parse().ok()?, offset.parse().ok()?)));
    parsed.filter(|it: &Letter| it.0 >= 0 && it.1 >= 0).ok_or("write PARTITION:OFFSET, such as 0:17")
}

/// The jobs are new records of their topic, so each of its readers gets them.
async fn warn_of_other_groups(admin: &Admin, queue: &str, topics: &[String]) {
    let names = match other_groups(admin, queue, topics).await {
        Ok(groups) if groups.is_empty() => return,
        Ok(groups) => format!(": {}", Vec::from_iter(groups).join(", ")),
        Err(_) => String::new(),
    };
    terminal::note(&format!("warning: other groups that read the topic get these jobs again too{names}"));
}

/// The other groups that have offsets in these topics, as far as the user may see them.
async fn other_groups(admin: &Admin, queue: &str, topics: &[String]) -> Result<SortedSet<String>> {
    let (mut queues, mut consumers, mut found) = (Vec::new(), Vec::new(), SortedSet::new());
    for group in admin.list_groups().await?.groups.into_iter().filter(|it| it.id != queue) {
        let list = if group.protocol_type == "share" { &mut queues } else { &mut consumers };
        list.push(group.id);
    }
    let has_jobs = |(topic, _): &lookup::Partition| topics.iter().any(|it| **it == **topic);
    for (group, starts) in admin.list_share_group_offsets(&queues).await? {
        found.extend(starts?.keys().any(has_jobs).then_some(group));
    }
    for (group, commits) in admin.read_commits_of_groups(&consumers, false).await? {
        found.extend(commits?.iter().any(|(it, _)| has_jobs(it)).then_some(group));
    }
    Ok(found)
}

impl Totals {
    async fn ask(&mut self, admin: &Admin, broker: i32, calls: &[Value]) -> Result {
        let mut led = Vec::new();
        for call in calls {
            led = self.repeat(admin, broker, call).await?;
        }
        self.finished_partitions.extend(led);
        Ok(())
    }

    /// Repeats a call until no letters are left. Returns the partitions of the broker.
    async fn repeat(&mut self, admin: &Admin, broker: i32, call: &Value) -> Result<Vec<i32>> {
        // Jobs that die again must not keep the command running. So it stops after as many letters as there were at first.
        let mut letters_left = None;
        loop {
            let step: Step = operator::call(admin, broker, call).await?;
            let handled = step.sent.saturating_add(step.discarded);
            self.handled = self.handled.saturating_add(handled);
            self.skipped = self.skipped.saturating_add(step.skipped);
            self.partitions = Some(step.partitions);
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
