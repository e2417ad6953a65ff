//! The readers of a share group, of its dead letters, and of scheduled records. Records reach them in any order.

use std::{cell::RefCell, collections::BTreeSet};

use anyhow::{Context, Result, ensure};
use ottla_client::{
    ShareConsumer,
    admin::{ConfigChanges, ConfigResource},
};
use tokio::{
    select,
    time::{Instant, timeout_at},
};

use crate::{
    load::Load,
    readers::{MEMBER_LIFE, from_start},
    sequence::{Arrivals, number},
    workload::Workload,
};

/// The topic for dead letters.
pub const LETTERS: &str = "dlq.jobs";
/// The target of the schedule.
pub const TARGET: &str = "due";
/// The number of confirmed accepts that the check remembers.
const CONFIRMED_MAX: usize = 10_000;

/// The settings of the share group, which has the name of its topic.
pub fn group_settings(workload: &Workload) -> ConfigChanges {
    ConfigChanges::of(ConfigResource::group(workload.topic))
        .set("share.auto.offset.reset", "earliest")
        .set("share.record.lock.duration.ms", "15000")
        .set("share.retry.backoff.ms", "20")
        .set("errors.deadletterqueue.topic.name", LETTERS)
        .set("errors.deadletterqueue.copy.record.enable", "true")
}

/// A record counts as read when a member has accepted it, or when its dead letter has arrived.
pub async fn follow_queue(load: &Load, workload: &Workload) -> Result<()> {
    let queue = Queue { load, workload, finished: RefCell::default(), confirmed: RefCell::default() };
    select! {
        result = queue.work() => result,
        result = queue.follow_letters() => result.context("dead letters"),
    }
}

/// A record counts as read when it has arrived in the target. It must not be early, and must come once.
pub async fn follow_schedule(load: &Load, workload: &Workload) -> Result<()> {
    let mut consumer = from_start(load, TARGET)?;
    let mut arrivals = Arrivals::default();
    loop {
        let record = consumer.recv().await?;
        let number = number(record.value(), workload.size)?;
        let due = record.headers().next().and_then(|it| it.value).context("a record has lost its header")?;
        let early = i64::from_be_bytes(due.try_into()?) - record.timestamp();
        // A fault can set the clock back between the broker's decision and its timestamp.
        let is_healthy = load.healthy_since.get().is_some();
        ensure!(early <= 0 || !is_healthy, "record {number} came {early} ms early");
        ensure!(arrivals.add(number), "record {number} came again");
        workload.read.set(arrivals.first_missing);
    }
}

struct Queue<'a> {
    load: &'a Load,
    workload: &'a Workload,
    finished: RefCell<Arrivals>,
    /// The newest records whose accepts the broker has confirmed.
    confirmed: RefCell<BTreeSet<u64>>,
}

impl Queue<'_> {
    async fn work(&self) -> Result<()> {
        let Self { load, workload, .. } = self;
        loop {
            let mut member =
                load.client()?.consumer().group_id(workload.topic).subscribe_shared([workload.topic])?;
            let end = Instant::now() + MEMBER_LIFE;
            while let Ok(first) = timeout_at(end, member.recv()).await {
                let mut next = Some(first?);
                let mut accepted = Vec::new();
                while let Some(record) = next {
                    let number = self.check(record.value())?;
                    match number % 100 {
                        // It reaches the limit of deliveries.
                        0 => record.release(),
                        1..10 if record.delivery_count() == 1 => record.release(),
                        10..20 => record.reject(),
                        _ => {
                            record.accept();
                            accepted.push(number);
                        }
                    }
                    next = member.try_recv()?;
                }
                self.commit(&mut member, accepted).await;
            }
            load.attempt("share members replaced", async { Ok(member.close().await?) }).await;
        }
    }

    async fn commit(&self, member: &mut ShareConsumer, accepted: Vec<u64>) {
        let commit = async { Ok(member.commit().await.into_iter().try_for_each(|(_, _, result)| result)?) };
        if self.load.attempt("commits of the share group", commit).await.is_some() {
            let mut confirmed = self.confirmed.borrow_mut();
            confirmed.extend(&accepted);
            while confirmed.len() > CONFIRMED_MAX {
                confirmed.pop_first();
            }
        }
        // The broker may have stored the accepts despite an error.
        accepted.into_iter().for_each(|number| self.finish(number));
    }

    async fn follow_letters(&self) -> Result<()> {
        let mut consumer = from_start(self.load, LETTERS)?;
        loop {
            self.finish(self.check(consumer.recv().await?.value())?);
            self.load.report.count("dead letters", 1);
        }
    }

    /// The number of a delivered record or a dead letter.
    fn check(&self, value: Option<&[u8]>) -> Result<u64> {
        let number = number(value, self.workload.size)?;
        ensure!(
            !self.confirmed.borrow().contains(&number),
            "record {number} came after its confirmed accept"
        );
        Ok(number)
    }

    fn finish(&self, number: u64) {
        let mut finished = self.finished.borrow_mut();
        finished.add(number);
        self.workload.read.set(finished.first_missing);
    }
}
