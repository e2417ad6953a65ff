//! [`Run`]: handles the records of a member concurrently.
//!
//! Invariant: a record is acknowledged only when it and all earlier records of its partition are finished.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    future::{IntoFuture, pending, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, Join, Ready, join, ready},
    stream::FuturesUnordered,
};
use tokio::time::{Instant, Sleep};

use super::reader::GroupConsumer;
use crate::{
    consumer::{Event, Rebalance, Record, partition::Key, progress::Acks, reader::Responses, record::Open},
    error::{Error, ErrorKind, RunError},
};

/// After this many steps, the run lets other tasks of its executor work.
const STEPS_PER_TURN: usize = 256;
/// With the 10 s of `close`, this stays below the 30 s after which Kubernetes kills a process.
const GRACE: Duration = Duration::from_secs(15);
/// The limit for pauses and for the grace period.
const WAIT_MAX: Duration = Duration::from_secs(24 * 3600);

/// The action to take when a handler has failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum OnError {
    /// End the run with the error. The record is not acknowledged, so the group receives it again.
    Stop,
    /// Call the handler again after this time. Until then, the record counts as running.
    Retry(Duration),
    /// Acknowledge the record, and continue.
    Skip,
}

type Policy<'a, E> = Box<dyn FnMut(&Record, &E, u32) -> OnError + Send + 'a>;

/// The settings of [`GroupConsumer::run`]. Await it to start.
#[must_use = "it does nothing until it is awaited"]
pub struct Run<'a, H, E> {
    member: GroupConsumer,
    handler: H,
    concurrency: usize,
    ahead_max: usize,
    on_error: Policy<'a, E>,
    stop: BoxFuture<'a, ()>,
    grace: Duration,
}

impl GroupConsumer {
    /// Calls a handler for each record, for up to `concurrency` records at a time, and acknowledges the finished ones.
    /// Within a partition, one record is handled after the other, unless you choose [`unordered`](Run::unordered).
    ///
    /// The handlers run in the task that awaits the run. For work that needs several cores, let the handler spawn a task
    /// and await it. A rebalance waits for the running handlers of the partitions that move. At the end, the run waits for
    /// the running handlers, up to its [`grace`](Run::grace), and [closes](Self::close) the member.
    ///
    /// If a handler blocks its partition for twice `max_poll_interval`, the member leaves its group until the handler ends.
    pub fn run<'a, H, F, E>(self, concurrency: usize, handler: H) -> Run<'a, H, E>
    where
        H: FnMut(Record) -> F,
        F: Future<Output = Result<(), E>>,
    {
        let on_error = Box::new(|_: &Record, _: &E, _| OnError::Stop);
        let stop = pending().boxed();
        Run {
            member: self,
            handler,
            concurrency: concurrency.max(1),
            ahead_max: 1,
            on_error,
            stop,
            grace: GRACE,
        }
    }
}

impl<'a, H, E> Run<'a, H, E> {
    /// Handles several records of a partition at a time. A partition pauses when it is `ahead_max` records ahead of its
    /// oldest unfinished one. After a crash, the group receives all of these again.
    pub fn unordered(mut self, ahead_max: usize) -> Self {
        self.ahead_max = ahead_max.max(1);
        self
    }

    /// Decides about each failure, from the record, the error and the number of attempts so far. Default:
    /// [`OnError::Stop`].
    pub fn on_error(mut self, decide: impl FnMut(&Record, &E, u32) -> OnError + Send + 'a) -> Self {
        self.on_error = Box::new(decide);
        self
    }

    /// How long the run waits for running handlers when it ends. It then drops them, and the group receives their records
    /// again. Default: 15 s.
    pub fn grace(mut self, time: Duration) -> Self {
        self.grace = time.min(WAIT_MAX);
        self
    }

    /// Ends the run when this future completes, for example on a signal. Default: never.
    pub fn until(mut self, stop: impl Future + Send + 'a) -> Self {
        self.stop = stop.map(drop).boxed();
        self
    }
}

impl<'a, H, F, E> IntoFuture for Run<'a, H, E>
where
    H: FnMut(Record) -> F + Send + 'a,
    F: Future<Output = Result<(), E>> + Send + 'a,
    E: Send + 'a,
{
    type Output = Result<(), RunError<E>>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            if !self.member.consumer.config.group.auto_commit {
                let what = "run needs auto_commit (enable.auto.commit), which commits only finished records";
                return Err(Error::new(ErrorKind::Config, what).into());
            }
            self.member.finish_revoking();
            let mut scheduler = Scheduler {
                run: self,
                work_by_partition: BTreeMap::new(),
                running: FuturesUnordered::new(),
                retries: Vec::new(),
            };
            let outcome = poll_fn(|context| scheduler.poll(context)).await;
            let drained = scheduler.drain().await;
            let closed = scheduler.run.member.close().await;
            outcome.and(drained).and(closed.map_err(RunError::Consumer))
        })
    }
}

impl<H, E> fmt::Debug for Run<'_, H, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run")
            .field("member", &self.member)
            .field("concurrency", &self.concurrency)
            .finish_non_exhaustive()
    }
}

/// A run in progress.
struct Scheduler<'a, H, F: Future, E> {
    run: Run<'a, H, E>,
    /// The partitions with work. There are at most `concurrency`, because each new one needs a free handler.
    work_by_partition: BTreeMap<Key, PartitionWork>,
    running: FuturesUnordered<Join<F, Ready<Job>>>,
    retries: Vec<(Pin<Box<Sleep>>, Job)>,
}

/// The work of one partition. The consumer holds the partition back while it has waiting records or is draining.
#[derive(Default)]
struct PartitionWork {
    waiting: VecDeque<Open>,
    /// The started records, from the oldest unfinished one on. A finished one has its acknowledgement here.
    started: VecDeque<Option<(Option<Arc<Acks>>, i64)>>,
    /// The number of records before `started`.
    acked: usize,
    /// The number of handlers that are running.
    running: usize,
    /// When the last of them started.
    last_start: Option<Instant>,
    /// Whether the partition only waits for those handlers.
    is_draining: bool,
}

/// A started record.
struct Job {
    key: Key,
    /// Its number in its partition.
    number: usize,
    record: Record,
    attempts: u32,
}

impl<H, F, E> Scheduler<'_, H, F, E>
where
    H: FnMut(Record) -> F,
    F: Future<Output = Result<(), E>>,
{
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), RunError<E>>> {
        if self.run.stop.as_mut().poll(context).is_ready() {
            return Poll::Ready(Ok(()));
        }
        self.show_life();
        for _ in 0..STEPS_PER_TURN {
            if let Poll::Ready(Some((result, job))) = self.running.poll_next_unpin(context) {
                self.finish(job, result)?;
            } else if !self.step(context)? {
                return Poll::Pending;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Follows the group, or starts a handler, or receives records. Returns `false` if there is nothing to do.
    fn step(&mut self, context: &mut Context<'_>) -> Result<bool, RunError<E>> {
        if let Some(event) = self.run.member.take_notice(context)? {
            if let Event::Rebalance(rebalance) = event {
                self.follow(rebalance);
            }
            return Ok(true);
        }
        if let Some(due) =
            self.retries.iter_mut().position(|(timer, _)| timer.as_mut().poll(context).is_ready())
        {
            let (_, job) = self.retries.swap_remove(due);
            self.start(job);
            return Ok(true);
        }
        if self.running.len() + self.retries.len() >= self.run.concurrency {
            return Ok(false);
        }
        let consumer = &mut self.run.member.consumer;
        if let Some(job) = self
            .work_by_partition
            .iter_mut()
            .find_map(|(key, partition_work)| partition_work.next(key, self.run.ahead_max))
        {
            if self.work_by_partition[&job.key].waiting.is_empty() {
                consumer.hold(&job.key, false);
            }
            self.start(job);
            return Ok(true);
        }
        // Records that wait here keep their memory, unlike those that wait in the consumer.
        let Poll::Ready(records) = consumer.poll_recv_batch(context, Responses::One)? else {
            return Ok(false);
        };
        let key = Key { topic: records.topic().clone(), partition: records.partition() };
        consumer.hold(&key, true);
        self.work_by_partition.entry(key).or_default().waiting.extend(records.into_batches());
        Ok(true)
    }

    fn follow(&mut self, rebalance: Rebalance) {
        let is_new = matches!(rebalance, Rebalance::Assigned(_));
        let (Rebalance::Assigned(partitions) | Rebalance::Revoking(partitions) | Rebalance::Lost(partitions)) =
            rebalance;
        for (topic, partition) in partitions {
            let key = Key { topic, partition };
            // A partition that was lost and comes back waits for its old handlers.
            let has_partition_work = self.work_by_partition.get_mut(&key).map(PartitionWork::drain).is_some();
            self.run.member.consumer.hold(&key, has_partition_work || !is_new);
        }
        self.tidy();
    }

    /// Removes drained partitions. The member hands partitions over when none of them has a running handler.
    fn tidy(&mut self) {
        let member = &mut self.run.member;
        self.retries.retain(|(_, job)| !self.work_by_partition[&job.key].is_draining);
        self.work_by_partition.retain(|key, partition_work| {
            let is_drained = partition_work.is_draining && partition_work.running == 0;
            if is_drained && member.revoking().binary_search(key).is_err() {
                member.consumer.hold(key, false);
            }
            !is_drained
        });
        if !member.revoking().iter().any(|key| self.work_by_partition.contains_key(key)) {
            member.finish_revoking();
        }
    }

    /// Keeps the member in its group, unless a handler hangs. Then the member leaves, and others get its partitions.
    fn show_life(&self) {
        let member = &self.run.member;
        let now = Instant::now();
        let limit = member.consumer.config.group.max_poll_interval;
        let hangs = |partition_work: &PartitionWork| {
            partition_work.running > 0 && partition_work.last_start.is_some_and(|start| now - start > limit)
        };
        if !self.work_by_partition.values().any(hangs) {
            member.member.mailbox.note_receiving();
        }
    }

    fn start(&mut self, mut job: Job) {
        job.attempts = job.attempts.saturating_add(1);
        if let Some(partition_work) = self.work_by_partition.get_mut(&job.key) {
            partition_work.running += 1;
            partition_work.last_start = Some(Instant::now());
        }
        self.running.push(join((self.run.handler)(job.record.clone()), ready(job)));
    }

    fn finish(&mut self, job: Job, result: Result<(), E>) -> Result<(), RunError<E>> {
        let Some(partition_work) = self.work_by_partition.get_mut(&job.key) else { return Ok(()) };
        partition_work.running -= 1;
        let is_draining = partition_work.is_draining;
        match result.map_err(|error| ((self.run.on_error)(&job.record, &error, job.attempts), error)) {
            Ok(()) | Err((OnError::Skip, _)) => {
                partition_work.finish(&job);
                if partition_work.started.is_empty() && partition_work.waiting.is_empty() && !is_draining {
                    self.work_by_partition.remove(&job.key);
                }
            }
            Err((OnError::Retry(pause), _)) => {
                let runtime = &self.run.member.consumer.kafka.running()?.runtime;
                self.retries.push((Box::pin(runtime.sleep_until(Instant::now() + pause.min(WAIT_MAX))), job));
            }
            Err((OnError::Stop, error)) => {
                let Key { topic, partition } = job.key;
                return Err(RunError::Handler { topic, partition, offset: job.record.offset(), error });
            }
        }
        if is_draining {
            self.tidy();
        }
        Ok(())
    }

    /// Waits for the running handlers, and starts no others. Returns the first error.
    async fn drain(&mut self) -> Result<(), RunError<E>> {
        let runtime = &self.run.member.consumer.kafka.running()?.runtime;
        let mut grace = pin!(runtime.sleep_until(Instant::now() + self.run.grace));
        let mut outcome = Ok(());
        while !self.running.is_empty() {
            tokio::select! {
                biased;
                Some((result, job)) = self.running.next() => outcome = outcome.and(self.finish(job, result)),
                () = &mut grace => {
                    tracing::warn!(handlers = self.running.len(), "dropping the handlers that did not end in time");
                    self.running.clear();
                }
            }
        }
        outcome
    }
}

impl PartitionWork {
    /// The next record, unless the partition is too far ahead.
    fn next(&mut self, key: &Key, ahead_max: usize) -> Option<Job> {
        if self.started.len() >= ahead_max {
            return None;
        }
        let batch = self.waiting.front_mut()?;
        let record = batch.next()?;
        if batch.left == 0 {
            self.waiting.pop_front();
        }
        self.started.push_back(None);
        Some(Job { key: key.clone(), number: self.acked + self.started.len() - 1, record, attempts: 0 })
    }

    fn finish(&mut self, job: &Job) {
        self.started[job.number - self.acked] = Some((job.record.acks(), job.record.offset()));
        while let Some(Some((acks, offset))) = self.started.front() {
            if let Some(acks) = acks {
                acks.ack(*offset);
            }
            self.started.pop_front();
            self.acked += 1;
        }
    }

    fn drain(&mut self) {
        self.waiting.clear();
        self.is_draining = true;
    }
}
