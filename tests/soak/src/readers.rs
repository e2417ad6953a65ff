//! The consumers of the workloads.

use std::{rc::Rc, time::Duration};

use anyhow::{Context, Result, ensure};
use ottla_client::{
    Consumer,
    config::{GroupProtocol, IsolationLevel, OffsetReset},
    consumer::StartAt,
};
use ottla_testing_internal::PATIENCE;
use tokio::time::{Instant, timeout_at};

use crate::{
    load::Load,
    ordered, queues,
    sequence::{Sequence, number},
    workload::{Kind, Workload},
};

/// The time after which a new member replaces the member of a group.
pub const MEMBER_LIFE: Duration = Duration::from_secs(20);

/// Reads and checks the records of a workload as they arrive.
pub async fn read(load: Rc<Load>, workload: Rc<Workload>) -> Result<()> {
    let result = match workload.kind {
        Kind::Group(protocol) => follow_in_group(&load, &workload, protocol).await,
        Kind::Ordered => ordered::follow(&load, &workload).await,
        Kind::Queue => queues::follow_queue(&load, &workload).await,
        Kind::Scheduled => queues::follow_schedule(&load, &workload).await,
        _ => follow(&load, &workload).await,
    };
    result.with_context(|| format!("reading topic {}", workload.topic))
}

/// Reads all that the broker keeps of a workload. This finds records that a fault destroyed after their first read.
pub async fn read_again(load: &Load, workload: &Workload) -> Result<()> {
    let mut consumer =
        from_start(load, if workload.kind == Kind::Ordered { ordered::VIEW } else { workload.topic })?;
    let mut sequence = Sequence { next: 0, allows_repeats: workload.has_repeats() };
    let end = workload.acknowledged.get();
    let mut count = 0;
    while sequence.next < end {
        let record = consumer.recv_timeout(PATIENCE).await?;
        let record =
            record.with_context(|| format!("records {} to {} are missing", sequence.next, end - 1))?;
        sequence.read(number(record.value(), workload.size)?, workload.kept_from())?;
        count += 1;
    }
    load.report.count("records read again", count);
    ensure!(count <= workload.retained_max(), "the broker does not remove old records: {count} are left");
    Ok(())
}

async fn follow(load: &Load, workload: &Workload) -> Result<()> {
    let mut consumer = from_start(load, workload.topic)?;
    let mut sequence = Sequence { next: 0, allows_repeats: workload.has_repeats() };
    loop {
        let record = consumer.recv().await?;
        let kept_from = if workload.kind == Kind::Compacted { workload.kept_from() } else { 0 };
        sequence.read(number(record.value(), workload.size)?, kept_from)?;
        workload.read.set(sequence.next);
        if workload.kind == Kind::Stamped {
            load.broker_time.set(record.timestamp());
        }
    }
}

async fn follow_in_group(load: &Load, workload: &Workload, protocol: GroupProtocol) -> Result<()> {
    let mut sequence = Sequence::default();
    let mut committed = 0;
    loop {
        let mut builder = load.client()?.consumer().group_id(workload.topic).group_protocol(protocol);
        if protocol == GroupProtocol::Classic {
            builder = builder.session_timeout(Duration::from_secs(15));
        }
        let mut member =
            builder.offset_reset(OffsetReset::Earliest).auto_ack(true).subscribe([workload.topic])?;
        let end = Instant::now() + MEMBER_LIFE;
        while let Ok(record) = timeout_at(end, member.recv()).await {
            sequence.read_in_group(number(record?.value(), workload.size)?, committed)?;
            workload.read.set(sequence.next);
            // In these workloads, the number of a record is its offset.
            committed = committed.max(member.committed(workload.topic, 0).unwrap_or(0).try_into()?);
        }
        load.attempt("group members replaced", async { Ok(member.close().await?) }).await;
    }
}

/// A consumer of the committed records of a topic with one partition.
pub fn from_start(load: &Load, topic: &str) -> Result<Consumer> {
    let builder = load.client()?.consumer().isolation_level(IsolationLevel::ReadCommitted);
    let mut consumer = builder.offset_reset(OffsetReset::Earliest).build()?;
    consumer.assign([(topic, 0, StartAt::Earliest)]);
    Ok(consumer)
}
