//! `ottla queue retry`. Each broker sends the letters in the partitions that it leads, in calls of a few seconds.

use ottla_client::Admin;
use ottla_lean::SortedSet;
use serde::Deserialize;
use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup, operator,
    table::{Table, row},
    terminal,
};

/// The answer to one call.
#[derive(Deserialize)]
struct Step {
    /// The number of partitions of the dead-letter topic, those that the broker leads, and the records in them.
    partitions: usize,
    led: Vec<i32>,
    records: usize,
    sent: usize,
    skipped: usize,
    more: bool,
    error: Option<String>,
}

#[derive(Default)]
struct Totals {
    sent: usize,
    skipped: usize,
    partitions: Option<usize>,
    finished_partitions: SortedSet<i32>,
}

pub async fn run(queue: &str, context: &Context) -> Result {
    let admin = &context.admin().await?;
    let topics = lookup::queue(admin, queue).await?;
    let (mut totals, mut outcome) = (Totals::default(), Ok(()));
    for broker in operator::brokers(admin).await? {
        outcome = outcome.and(totals.send_from(admin, broker, queue).await);
    }
    let Totals { sent, skipped, partitions, finished_partitions } = totals;
    // The failure of a broker without letters does not matter.
    if partitions != Some(finished_partitions.len()) {
        context.fail(outcome.err().unwrap_or_else(|| {
            Failure::new(Exit::Unreachable, "a partition of the dead-letter topic has no leader")
                .hint("Run the command again. It sends only the remaining letters.")
        }));
        if sent == 0 && skipped == 0 {
            return Ok(());
        }
    }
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
    async fn send_from(&mut self, admin: &Admin, broker: i32, queue: &str) -> Result {
        // Jobs that die again must not keep the command running. So it stops after as many letters as there were at first.
        let mut letters_left = None;
        loop {
            let step: Step = operator::call(admin, broker, &json!({ "resend_letters": queue })).await?;
            self.sent = self.sent.saturating_add(step.sent);
            self.skipped = self.skipped.saturating_add(step.skipped);
            self.partitions = Some(step.partitions);
            if let Some(error) = step.error {
                return Err(Failure::other(error));
            }
            let left = letters_left.get_or_insert(step.records);
            *left = left.saturating_sub(step.sent).saturating_sub(step.skipped);
            if !step.more {
                self.finished_partitions.extend(step.led);
                return Ok(());
            } else if *left == 0 {
                return Err(Failure::other("jobs keep dying while their letters are sent")
                    .hint("Fix the workers, and run the command again."));
            }
            terminal::take_over_progress();
            terminal::progress(&format!("Jobs sent again: {}", self.sent));
        }
    }
}
