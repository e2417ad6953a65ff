//! Appends the batches of a request. They have no sequence numbers, so a batch is sent again only if it is certainly not stored.

use std::{collections::HashSet, time::Duration};

use ottla_engine::{Broker, Reach, RefusedFor, Topic, records::Origin};
use ottla_storage::{AppendError, Shard, Ticket};
use tokio::time::{Instant, sleep};

use super::{
    batches::{Batch, Outcome},
    report::Reporter,
};
use crate::{
    cluster::owners::{Owners, TAKEOVER_PATIENCE},
    reply::Error,
    request::Request,
};

/// The pause before batches are offered to their next leader.
const PAUSE: Duration = Duration::from_millis(50);

/// Whether this broker leads a partition, or can pass batches to its leader.
pub(super) fn is_reachable(broker: &Broker, owners: &Owners, topic: &Topic, partition: usize) -> bool {
    let log = &topic.partitions[partition];
    broker.ownership().leads(log) || owners.other_leader(Shard::of_log(log.id())).is_some()
}

/// Appends one round of batches after the other, and sets the outcomes of their records.
pub(super) async fn deliver(
    request: &Request,
    topic: &Topic,
    rounds: Vec<Vec<Batch>>,
    outcomes: &mut [Outcome],
) {
    let deadline = Instant::now() + TAKEOVER_PATIENCE;
    for batches in rounds {
        deliver_round(request, topic, batches, outcomes, deadline).await;
    }
}

async fn deliver_round(
    request: &Request,
    topic: &Topic,
    mut batches: Vec<Batch>,
    outcomes: &mut [Outcome],
    deadline: Instant,
) {
    let appender = request.services.handle.appender();
    let broker = request.broker();
    loop {
        appender.ready(batches.iter().map(|it| it.bytes.len()).sum()).await;
        let owners = Owners::of(broker);
        let mut tickets = Vec::with_capacity(batches.len());
        for Batch { partition, bytes, indexes } in &batches {
            tickets.push(if is_reachable(broker, &owners, topic, *partition) {
                let prepared =
                    broker.writer().prepare(topic, *partition as i32, bytes, Origin::Messages).await;
                prepared.and_then(|batch| appender.append(batch, None, Reach::Anywhere)).map_err(|error| {
                    Reporter::of(request).records(error.refused_for(), indexes.len(), &error);
                    Error::invalid(error)
                })
            } else {
                Ok(Ticket::done(Err(AppendError::NotLeader)))
            });
        }
        // A repeated batch must not follow a later one of its partition, so the last batches are examined first.
        let mut refused = Vec::new();
        let mut finished = HashSet::new();
        for (ticket, batch) in tickets.into_iter().zip(batches).rev() {
            let partition = batch.partition;
            let base = match ticket {
                Ok(ticket) => match ticket.await {
                    Ok(appended) => Ok(appended.base_offset),
                    Err(AppendError::NotLeader)
                        if !finished.contains(&partition) && Instant::now() < deadline =>
                    {
                        refused.push(batch);
                        continue;
                    }
                    Err(AppendError::NotLeader) => Err(owners.not_leader(topic, partition)),
                    Err(AppendError::Moved) => Err(Error::unavailable(format!(
                        "the leader of partition {partition} has changed or does not answer; the records may be stored"
                    ))),
                    Err(error) => {
                        if let Some(reason) = RefusedFor::of_append(&error) {
                            Reporter::of(request).records(reason, batch.indexes.len(), &error);
                        }
                        Err(error.into())
                    }
                },
                Err(error) => Err(error),
            };
            finished.insert(partition);
            batch.report(base, outcomes);
        }
        if refused.is_empty() {
            return;
        }
        batches = refused.into_iter().rev().collect();
        sleep(PAUSE).await;
    }
}
