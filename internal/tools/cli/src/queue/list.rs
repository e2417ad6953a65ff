//! `ottla queue list`.

use ottla_client::Admin;
use ottla_lean::SortedMap;
use serde::Deserialize;
use serde_json::json;

use super::describe;
use crate::{
    context::Context,
    failure::Result,
    operator,
    table::{Table, row},
};

/// The open letters of a queue in the partitions of some brokers.
#[derive(Default, Deserialize)]
pub struct OpenLetters {
    letters: usize,
    counted_partitions: usize,
    partitions: usize,
}

impl OpenLetters {
    /// `None` unless all partitions are counted.
    pub fn total(&self) -> Option<usize> {
        (self.counted_partitions == self.partitions).then_some(self.letters)
    }
}

pub async fn run(context: &Context) -> Result {
    let admin = &context.admin().await?;
    let (queues, mut brokers) =
        (describe::all_queues(admin, context).await?, operator::brokers(admin).await?);
    let letters = open_letters(admin, &brokers).await;
    let mut table = Table::new(&["queue", "state", "members", "unfinished", "running", "dead_letters"]);
    for queue in &queues {
        let Some(it) = context.check(describe::ask(admin, &mut brokers, queue).await) else { continue };
        let members = describe::members(admin, queue).await?;
        let state = match members {
            _ if it.has_no_topic() => "no topic",
            _ if it.is_paused_by_operator => "paused",
            _ if it.is_paused => "failing",
            Some(0) if !it.has_http_workers => "no workers",
            _ => "active",
        };
        let dead = letters.get(queue).and_then(OpenLetters::total);
        let total = |name| it.total(name).filter(|_| !it.has_no_topic());
        table.push(row![queue, state, members, total("unfinished"), total("running"), dead]);
    }
    context.print_or(&table, "There are no queues.")
}

/// The partitions of a broker that fails stay uncounted.
pub async fn open_letters(admin: &Admin, brokers: &[i32]) -> SortedMap<String, OpenLetters> {
    let mut sums = SortedMap::<_, OpenLetters>::new();
    for broker in brokers {
        let counts: Result<Vec<(String, OpenLetters)>> =
            operator::call(admin, *broker, &json!("count_letters")).await;
        for (queue, part) in counts.unwrap_or_default() {
            let sum = sums.entry(queue).or_default();
            sum.letters = sum.letters.saturating_add(part.letters);
            sum.counted_partitions = sum.counted_partitions.saturating_add(part.counted_partitions);
            sum.partitions = sum.partitions.max(part.partitions);
        }
    }
    sums
}
