//! Skips the jobs of a queue. The records stay in their topic, so other groups still get them.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;
use ottla_operator::{Bound, PurgePlan, Purged};
use ottla_security::{Operation, ResourceKind};
use ottla_storage::gaps::records_in;

use super::{Check, QueueAdminError, check_protection, sources, unavailable};
use crate::{
    Broker, Requester, Topic,
    queues::{Progress, QueueError},
    quoted,
};

/// This many partitions share their commits.
const PARTITIONS_AT_ONCE: usize = 64;

/// Counts the unfinished jobs in the partitions that this broker leads.
pub async fn plan_purge(
    broker: &Broker,
    queue: &str,
    check: Check<'_>,
) -> Result<PurgePlan, QueueAdminError> {
    let (_, topics) = permitted_sources(broker, queue, check).await?;
    let logs = Vec::from_iter(topics.iter().flat_map(|it| &it.partitions));
    let led = logs.iter().filter(|log| broker.ownership().leads(log));
    let led = Vec::from_iter(led.map(|log| (log, log.bounds())));
    // The jobs are counted last, so that a new one cannot be within the bounds without being counted.
    let progress = broker.queues().progress(queue).await.map_err(unavailable)?;
    let lags: BTreeMap<_, _> =
        progress.iter().filter_map(|it| Some((it.topic.partition(it.partition)?.id().0, it.lag?))).collect();
    let mut plan = PurgePlan { partitions: logs.len(), ..PurgePlan::default() };
    for (log, bounds) in led.into_iter().filter(|it| it.1.high_watermark.0 >= 0) {
        let records = records_in(&***log, bounds.log_start..bounds.high_watermark);
        let log = log.id().0;
        plan.jobs += u64::try_from(lags.get(&log).copied().unwrap_or(records)).unwrap_or(0);
        plan.bounds.push((log, bounds.high_watermark.0));
    }
    Ok(plan)
}

/// Finishes the jobs that no worker holds, in the partitions that this broker leads. `bounds` limits that to the jobs of a plan.
/// `audit` gets the change.
pub async fn purge(
    broker: &Broker,
    requester: Requester,
    queue: &str,
    bounds: Option<&[Bound]>,
    check: Check<'_>,
    audit: &dyn Fn(&str),
) -> Result<Purged, QueueAdminError> {
    let requester = requester.beginning(broker.env());
    let name = quoted(&queue);
    let outcome = skip_jobs(broker, queue, bounds, check).await;
    match &outcome {
        Ok(Purged { jobs, purged_partitions: partitions @ 1.., .. }) => {
            tracing::info!(jobs, partitions, "purged the queue {name}, because of {requester}");
            audit("purged a queue");
        }
        Err(QueueAdminError::Unavailable(_)) => {
            tracing::info!("may have purged the queue {name}, because of {requester}");
            audit("may have purged a queue");
        }
        _ => {}
    }
    outcome
}

async fn permitted_sources(
    broker: &Broker,
    queue: &str,
    check: Check<'_>,
) -> Result<(Vec<Progress>, Vec<Arc<Topic>>), QueueAdminError> {
    check(Operation::Delete, ResourceKind::Group, queue).map_err(QueueAdminError::Denied)?;
    let (progress, topics) = sources(broker, queue).await?;
    if topics.is_empty() {
        return Err(QueueAdminError::NotFound);
    }
    for topic in &topics {
        check(Operation::Read, ResourceKind::Topic, &topic.name).map_err(QueueAdminError::Denied)?;
        check_protection(broker, topic)?;
    }
    Ok((progress, topics))
}

async fn skip_jobs(
    broker: &Broker,
    queue: &str,
    bounds: Option<&[Bound]>,
    check: Check<'_>,
) -> Result<Purged, QueueAdminError> {
    let (progress, topics) = permitted_sources(broker, queue, check).await?;
    let bounds: Option<BTreeMap<u64, i64>> = bounds.map(|it| it.iter().copied().collect());
    let end_of = |log: u64| bounds.as_ref().map_or(Some(i64::MAX), |it| it.get(&log).copied());
    let waiting = progress.iter().filter_map(|it| {
        Some(((it.topic.id, it.partition), u64::try_from(it.lag? - it.in_flight?).unwrap_or(0)))
    });
    let waiting = BTreeMap::from_iter(waiting);
    let group = &Arc::from(queue);
    let purge_one = async |topic: &Topic, partition: i32, end: i64| -> Result<u64, QueueError> {
        let offsets = broker.queues().open(group, topic, partition, &Arc::default())?.purge(end).await?;
        // The offsets of markers and aborted records are no jobs.
        Ok(waiting.get(&(topic.id, partition)).map_or(offsets, |jobs| offsets.min(*jobs)))
    };
    let mut purged = Purged::default();
    for topic in &topics {
        purged.partitions += topic.partitions.len();
        let led = (0..).zip(&topic.partitions).filter(|(_, log)| broker.ownership().leads(log));
        let led = led.filter_map(|(partition, log)| Some((partition, end_of(log.id().0)?)));
        for some in Vec::from_iter(led).chunks(PARTITIONS_AT_ONCE) {
            for jobs in join_all(some.iter().map(|(partition, end)| purge_one(topic, *partition, *end))).await
            {
                purged.jobs += jobs.map_err(unavailable)?;
                purged.purged_partitions += 1;
            }
        }
    }
    Ok(purged)
}
