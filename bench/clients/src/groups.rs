//! The programs that read through a consumer group. They are the same for all clients.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use ottla_bench_harness::failure::{Doing, Result};
use ottla_client::{Kafka, Record};
use serde_json::{Value, json};
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    task::{JoinSet, block_in_place},
    time::{MissedTickBehavior, interval},
};

use crate::{
    cases::Figure,
    clients::Member,
    load::{self, PARTITIONS},
    programs::{self, Job, Program},
    report::median,
};

/// The heartbeat interval of all members.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The commit interval of all members.
pub const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How often the time to the first record is measured.
const JOINS: usize = 5;
/// The final size of the group that rebalances. Every size up to this one divides [`PARTITIONS`].
const MEMBERS: usize = 4;
/// The time between two records of a partition during rebalances. It is the resolution of the pause.
const RECORD_INTERVAL: Duration = Duration::from_millis(5);

/// Does the work, and returns the measured figures.
pub async fn run<M: Member>(job: &Job) -> Result<Value> {
    let group = format!("{}-{}", job.topic, job.client.name());
    match job.program {
        Program::Join => time_joins::<M>(job, &group).await,
        Program::Rebalance => time_rebalances::<M>(job, &group).await,
        _ => programs::consume(job, M::join(&job.bootstrap, &job.topic, &group)?).await,
    }
}

/// Measures the time from creating a client to its first record, each time in a new group.
async fn time_joins<M: Member>(job: &Job, group: &str) -> Result<Value> {
    let mut times_ms = Vec::new();
    for round in 0..JOINS {
        let started = Instant::now();
        let mut member = M::join(&job.bootstrap, &job.topic, &format!("{group}-{round}"))?;
        let (_, offset) = member.next_position().await?;
        times_ms.push(started.elapsed().as_secs_f64() * 1e3);
        if offset != 0 {
            return Err(format!("a new group started at offset {offset}").into());
        }
        block_in_place(|| drop(member));
    }
    Ok(json!({ Figure::FirstRecord.name(): median(&mut times_ms) }))
}

/// A record that a member has received.
#[derive(Clone, Copy)]
struct Received {
    member: usize,
    partition: usize,
    offset: i64,
    at: Instant,
}

/// Adds members one by one. For each, measures the longest time in which a partition delivers no new record.
async fn time_rebalances<M: Member>(job: &Job, group: &str) -> Result<Value> {
    let (sender, mut records) = unbounded_channel();
    let mut tasks = JoinSet::new();
    tasks.spawn(feed(job.clone()));
    let mut latest = [None::<Received>; PARTITIONS as usize];
    let mut pauses_ms = Vec::new();
    for index in 0..MEMBERS {
        tasks.spawn(read(M::join(&job.bootstrap, &job.topic, group)?, index, sender.clone()));
        let mut pause = Duration::ZERO;
        let mut balanced_at = None;
        // Every partition must deliver for a while after the rebalance, so that no pause is still open.
        while !balanced_at.is_some_and(|at| latest.iter().flatten().all(|it| it.at > at + HEARTBEAT_INTERVAL))
        {
            let record = tokio::select! {
                Some(record) = records.recv() => record,
                Some(ended) = tasks.join_next() => match ended.doing("a task")?? {},
            };
            pause = pause.max(advance(&mut latest[record.partition], record)?);
            let share = latest.iter().flatten().filter(|it| it.member == index).count();
            if share == latest.len() / (index + 1) {
                balanced_at.get_or_insert(record.at);
            }
        }
        if index > 0 {
            pauses_ms.push(pause.as_secs_f64() * 1e3);
        }
    }
    tasks.detach_all();
    Ok(json!({ Figure::Pause.name(): median(&mut pauses_ms) }))
}

/// Makes a record the latest of its partition, and returns the time since the one before. A repeated record does
/// not end a pause.
fn advance(latest: &mut Option<Received>, record: Received) -> Result<Duration> {
    let expected = latest.map_or(0, |before| before.offset + 1);
    if record.offset > expected {
        return Err(format!("the group skipped offset {expected} of partition {}", record.partition).into());
    }
    if record.offset < expected {
        return Ok(Duration::ZERO);
    }
    Ok(latest.replace(record).map_or(Duration::ZERO, |before| record.at - before.at))
}

async fn read(mut member: impl Member, index: usize, to: UnboundedSender<Received>) -> Result<Infallible> {
    loop {
        let (partition, offset) = member.next_position().await?;
        let _ =
            to.send(Received { member: index, partition: partition as usize, offset, at: Instant::now() });
    }
}

/// Writes to all partitions at a steady rate. The producer is ottla-client, whichever client reads.
async fn feed(job: Job) -> Result<Infallible> {
    let kafka = Kafka::builder([&job.bootstrap]).build().doing("build a client")?;
    let producer = kafka.producer().linger(Duration::ZERO).build().doing("make a producer")?;
    let value = load::value(job.value_bytes);
    let mut ticks = interval(RECORD_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        let record = |partition| Record::new(job.topic.as_str()).partition(partition).value(value.clone());
        let deliveries: Vec<_> =
            (0..PARTITIONS).map(|it| producer.try_send(record(it)).doing("send")).collect();
        for delivery in deliveries {
            delivery?.await.doing("a record failed")?;
        }
    }
}
