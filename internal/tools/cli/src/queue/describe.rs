//! `ottla queue describe`. A total is unknown if the count of any partition is.

use ottla_client::Admin;
use ottla_operator::{LastError, QueueDescription, QueuePartition};

use crate::{
    context::Context,
    failure::{Failure, Result},
    lookup, operator,
    table::{Cell, Table, row},
    terminal,
};

const PARTITION_COLUMNS: &[&str] = &[
    "topic",
    "partition",
    "unfinished",
    "running",
    "in_backoff",
    "accepted",
    "retried",
    "dead",
    "dropped",
    "deleted",
];
const COUNTS: &[&str] = PARTITION_COLUMNS.split_at(2).1;
const QUEUE_COLUMNS: &[&str] = &[
    "queue",
    "members",
    "unfinished",
    "running",
    "in_backoff",
    "accepted",
    "retried",
    "dead",
    "dropped",
    "deleted",
    "dead_letter_topic",
    "partitions",
];

pub async fn run(mut queues: Vec<String>, context: &Context) -> Result {
    let admin = &context.admin().await?;
    let is_named = !queues.is_empty();
    if !is_named {
        queues = all_queues(admin, context).await?;
    }
    let mut brokers = operator::brokers(admin).await?;
    let mut table = Table::new(QUEUE_COLUMNS);
    for queue in lookup::distinct(&queues) {
        if is_named && context.check(lookup::queue(admin, queue).await).is_none() {
            continue;
        }
        let Some(description) = context.check(ask(admin, &mut brokers, queue).await) else { continue };
        if !description.is_complete {
            terminal::note(&format!(
                "Queue {queue} has no totals: it has not begun all its partitions, or you may not describe all its topics."
            ));
        }
        if description.has_http_workers {
            terminal::note(&format!("Queue {queue} has HTTP workers, which do not count as members."));
        }
        if description.is_paused_by_operator {
            terminal::note(&format!("Queue {queue} is paused. `ottla queue resume` ends that."));
        } else if description.is_paused {
            terminal::note(&format!(
                "Queue {queue} has paused its retries, because all recent jobs have failed. It resumes when a few jobs succeed."
            ));
            if let Some(LastError { error, .. }) = &description.last_error {
                terminal::note(&format!("The last error: {error}"));
            }
            terminal::note(
                "Read the workers' logs. If the jobs can never succeed, let the workers reject them, \
                 or set share.retry.backoff.ms=0 for the group until they are given up.",
            );
        }
        table.push(into_row(description, queue, members(admin, queue).await?));
    }
    context.print_or(&table, "There are no queues.")
}

/// The names of the share groups, sorted.
pub async fn all_queues(admin: &Admin, context: &Context) -> Result<Vec<String>> {
    let list = admin.list_groups().await?;
    list.failures.into_iter().for_each(|(_, error)| context.fail(error.into()));
    let mut queues =
        Vec::from_iter(list.groups.into_iter().filter(|it| it.protocol_type == "share").map(|it| it.id));
    queues.sort();
    Ok(queues)
}

pub async fn members(admin: &Admin, queue: &str) -> Result<Option<usize>> {
    Ok(admin.describe_share_groups([queue]).await?.remove(0).1.ok().map(|it| it.members.len()))
}

pub async fn ask(admin: &Admin, brokers: &mut [i32], queue: &str) -> Result<QueueDescription> {
    let description = operator::describe_queue(admin, brokers, queue).await?;
    description.ok_or_else(|| Failure::other("this command needs an Ottla broker"))
}

/// Whether its topics were deleted. A new topic with the same name does not belong to the queue.
pub fn has_no_topic(queue: &QueueDescription) -> bool {
    queue.is_complete && queue.partitions.is_empty()
}

/// The sum of a count over all partitions.
pub fn total(queue: &QueueDescription, name: &str) -> Option<i64> {
    let index = COUNTS.iter().position(|it| *it == name)?;
    let sum = queue.partitions.iter().try_fold(0, |sum: i64, it| sum.checked_add(counts(it)[index]?));
    sum.filter(|_| queue.is_complete)
}

/// In the order of [`COUNTS`].
fn counts(it: &QueuePartition) -> Vec<Option<i64>> {
    let outcomes = it.outcomes.map(|it| [it.accepted, it.retried, it.dead, it.dropped, it.deleted]);
    let outcomes = outcomes.map_or([None; 5], |it| it.map(|count| count.try_into().ok()));
    [it.unfinished, it.running, it.in_backoff].into_iter().chain(outcomes).collect()
}

fn into_row(description: QueueDescription, queue: &str, members: Option<usize>) -> Vec<Cell> {
    let mut row = row![queue, members];
    let mut partitions = Table::new(PARTITION_COLUMNS);
    row.extend(COUNTS.iter().map(|name| Cell::from(total(&description, name))));
    for it in &description.partitions {
        let mut cells = row![&*it.topic, it.partition];
        cells.extend(counts(it).into_iter().map(Cell::from));
        partitions.push(cells);
    }
    row.extend(row![description.dead_letter_topic, partitions]);
    row
}
