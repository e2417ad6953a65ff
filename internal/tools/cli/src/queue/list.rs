//! `ottla queue list`.

use std::collections::BTreeMap;

use ottla_client::Admin;
use ottla_health::queues::QueueObservation;
use ottla_operator::{OpenLetters, OperatorCall};

use super::describe;
use crate::{
    context::Context,
    failure::Result,
    operator,
    table::{Table, row},
};

pub async fn run(context: &Context) -> Result {
    let admin = &context.admin().await?;
    let queues = describe::all_queues(admin, context).await?;
    let mut brokers = operator::brokers(admin).await?;
    let letters = open_letters(admin, &brokers).await;
    let mut table = Table::new(&["queue", "state", "members", "unfinished", "running", "dead_letters"]);
    for queue in &queues {
        let Some(it) = context.check(describe::ask(admin, &mut brokers, queue).await) else { continue };
        let members = describe::members(admin, queue).await?;
        let observation = QueueObservation {
            has_topic: !describe::has_no_topic(&it),
            is_paused: it.is_paused_by_operator,
            is_failing: Some(it.is_paused),
            has_workers: it.has_http_workers.then_some(true).or(members.map(|count| count > 0)),
        };
        let dead = letters.get(queue).and_then(OpenLetters::total);
        let total = |name| describe::total(&it, name).filter(|_| !describe::has_no_topic(&it));
        table.push(row![queue, observation.state(), members, total("unfinished"), total("running"), dead]);
    }
    context.print_or(&table, "There are no queues.")
}

/// The partitions of a broker that fails stay uncounted.
pub async fn open_letters(admin: &Admin, brokers: &[i32]) -> BTreeMap<String, OpenLetters> {
    let mut sums = BTreeMap::<_, OpenLetters>::new();
    for broker in brokers {
        let counts: Result<Vec<(String, OpenLetters)>> =
            operator::call(admin, *broker, &OperatorCall::CountLetters).await;
        for (queue, part) in counts.unwrap_or_default() {
            sums.entry(queue).or_default().add(part);
        }
    }
    sums
}
