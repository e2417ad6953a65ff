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
    lookup::queue(admin, queue).await?;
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
    let table = Table::of(&["queue", "sent", "skipped"], [row![queue, sent, skipped]]);
    context.print_changes(&table, |row| format!("Jobs sent again: {}.", row[1]))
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
