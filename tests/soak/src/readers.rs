//! The consumers of the lanes.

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
    lane::{Kind, Lane},
    load::Load,
    ordered, queues,
    sequence::{Sequence, number},
};

/// The time after which a new member replaces the member of a group.
pub const MEMBER_LIFE: Duration = Duration::from_secs(20);

/// Reads and checks the records of a lane as they arrive.
pub async fn read(load: Rc<Load>, lane: Rc<Lane>) -> Result<()> {
    let result = match lane.kind {
        Kind::Group(protocol) => follow_in_group(&load, &lane, protocol).await,
        Kind::Ordered => ordered::follow(&load, &lane).await,
        Kind::Queue => queues::follow_queue(&load, &lane).await,
        Kind::Scheduled => queues::follow_schedule(&load, &lane).await,
        _ => follow(&load, &lane).await,
    };
    result.with_context(|| format!("reading topic {}", lane.topic))
}

/// Reads all that the broker keeps of a lane. This finds records that a fault destroyed after their first read.
pub async fn read_again(load: &Load, lane: &Lane) -> Result<()> {
    let mut consumer = from_start(load, if lane.kind == Kind::Ordered { ordered::VIEW } else { lane.topic })?;
    let mut sequence = Sequence { next: 0, allows_repeats: lane.has_repeats() };
    let end = lane.acknowledged.get();
    let mut count = 0;
    while sequence.next < end {
        let record = consumer.recv_timeout(PATIENCE).await?;
        let record =
            record.with_context(|| format!("records {} to {} are missing", sequence.next, end - 1))?;
        sequence.read(number(record.value(), lane.size)?, lane.kept_from())?;
        count += 1;
    }
    load.report.count("records read again", count);
    ensure!(count <= lane.retained_max(), "the broker does not remove old records: {count} are left");
    Ok(())
}

async fn follow(load: &Load, lane: &Lane) -> Result<()> {
    let mut consumer = from_start(load, lane.topic)?;
    let mut sequence = Sequence { next: 0, allows_repeats: lane.has_repeats() };
    loop {
        let record = consumer.recv().await?;
        let kept_from = if lane.kind == Kind::Compacted { lane.kept_from() } else { 0 };
        sequence.read(number(record.value(), lane.size)?, kept_from)?;
        lane.read.set(sequence.next);
        if lane.kind == Kind::Stamped {
            load.broker_time.set(record.timestamp());
        }
    }
}

async fn follow_in_group(load: &Load, lane: &Lane, protocol: GroupProtocol) -> Result<()> {
    let mut sequence = Sequence::default();
    let mut committed = 0;
    loop {
        let mut builder = load.client()?.consumer().group_id(lane.topic).group_protocol(protocol);
        if protocol == GroupProtocol::Classic {
            builder = builder.session_timeout(Duration::from_secs(15));
        }
        let mut member =
            builder.offset_reset(OffsetReset::Earliest).auto_ack(true).subscribe([lane.topic])?;
        let end = Instant::now() + MEMBER_LIFE;
        while let Ok(record) = timeout_at(end, member.recv()).await {
            sequence.read_in_group(number(record?.value(), lane.size)?, committed)?;
            lane.read.set(sequence.next);
            // In these lanes, the number of a record is its offset.
            committed = committed.max(member.committed(lane.topic, 0).unwrap_or(0).try_into()?);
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
