//! The producers of the workloads.

use std::{ops::Range, rc::Rc};

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use ottla_client::{ErrorKind, TransactionalProducer, producer::CommitError};
use ottla_testing_internal::PATIENCE;
use tokio::time::sleep;

use crate::{
    load::Load,
    workload::{Kind, Workload},
};

/// Writes to a workload with an idempotent producer. It retries for longer than any fault, so no record may fail.
pub async fn write(load: Rc<Load>, workload: Rc<Workload>, mut random: Rng) -> Result<()> {
    let producer =
        load.client()?.producer().compression(workload.compression).delivery_timeout(5 * PATIENCE).build()?;
    loop {
        let numbers = Vec::from_iter(next_burst(&load, &[&workload], &mut random).await);
        // Records for different partitions keep their order only if each waits for the one before it.
        for together in numbers.chunks(if workload.kind == Kind::Ordered { 1 } else { numbers.len() }) {
            let mut deliveries = Vec::new();
            for &number in together {
                deliveries.push((number, producer.enqueue(workload.record(number)).await?));
            }
            for (number, delivery) in deliveries {
                let record = || format!("record {number} of topic {}", workload.topic);
                let offset = delivery.await.with_context(record)?.offset;
                let expected = (number / workload.partitions()) as i64;
                ensure!(offset.is_none_or(|it| it == expected), "{} got offset {offset:?}", record());
                workload.acknowledged.set(number + 1);
            }
        }
    }
}

/// Writes the same numbers to all transactional workloads, and aborts one transaction in five.
pub async fn write_transactions(load: Rc<Load>, mut random: Rng) -> Result<()> {
    let workloads: Vec<&Workload> =
        load.workloads.iter().map(Rc::as_ref).filter(|it| it.kind == Kind::Transactional).collect();
    let client = load.client()?;
    loop {
        let build = async { Ok(client.producer().transactional_id("soak").build_transactional().await?) };
        let Some(mut producer) = load.attempt("transactional producers", build).await else { continue };
        loop {
            let numbers = next_burst(&load, &workloads, &mut random).await;
            let commits = random.u8(..5) > 0;
            let name = if commits { "transactions committed" } else { "transactions aborted" };
            let outcome =
                load.attempt(name, transact(&mut producer, &workloads, numbers.clone(), commits)).await;
            let end = if commits && outcome.is_some() { numbers.end } else { numbers.start };
            for workload in &workloads {
                workload.sent.set(end);
                workload.acknowledged.set(end);
            }
            if outcome.is_none() {
                break;
            }
        }
    }
}

/// Runs one transaction. After an error, its records must never become visible.
async fn transact(
    producer: &mut TransactionalProducer,
    workloads: &[&Workload],
    numbers: Range<u64>,
    commits: bool,
) -> Result<()> {
    let transaction = producer.begin().await?;
    for number in numbers {
        for workload in workloads {
            drop(transaction.enqueue(workload.record(number)).await?);
        }
    }
    if !commits {
        transaction.flush(PATIENCE).await?;
        return Ok(transaction.abort().await?);
    }
    let mut outcome = transaction.commit().await;
    loop {
        match outcome {
            Err(CommitError::Unknown(it)) if it.error().kind() == ErrorKind::Timeout => {
                outcome = it.commit().await
            }
            other => return Ok(other?),
        }
    }
}

/// Waits until the writer of these workloads may send. Returns the numbers, and marks them as sent.
pub async fn next_burst(load: &Load, workloads: &[&Workload], random: &mut Rng) -> Range<u64> {
    sleep(load.interval.get().mul_f64(2.0 * random.f64())).await;
    while load.is_paused.get() || workloads.iter().any(|workload| workload.is_reader_behind()) {
        sleep(load.interval.get()).await;
    }
    let start = workloads[0].acknowledged.get();
    let end = start + random.u64(1..=workloads[0].burst_max());
    for workload in workloads {
        workload.sent.set(end);
    }
    start..end
}
