//! `ottla queue work`: gives each `job` of a share group to a `program` or to an HTTP `endpoint`.
//!
//! Invariants: a job is accepted only after its attempt has succeeded. Every new job starts at once, because the consumer
//! fetches only as many jobs as may still run. A job that is running or `settled` does not start again.

mod endpoint;
mod error_output;
mod executable;
mod flags;
mod job;
mod program;
mod settled;

use std::{
    future::pending,
    mem,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use ottla_client::{Admin, Error, ErrorKind, ShareConsumer, consumer::ShareRecord};
use tokio::time::{MissedTickBehavior, interval, sleep};

pub use self::flags::Flags;
use self::{
    endpoint::Endpoint,
    job::{Job, Outcome, unstarted_note},
    program::Program,
    settled::{JobId, Settled},
};
use crate::{
    consume::{
        CHECK_INTERVAL,
        share::{FIRST_FETCH, RENEWAL_INTERVAL, check_cluster, check_group},
        unreadable::{StorageWarning, check_storage},
    },
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    lookup::{self, Partition},
    operator,
    slow_transfers::SlowTransfers,
    table::{Format, Table, row},
    terminal,
};

/// `--jobs` limits the memory in use. With the client's default budget, a few large jobs would hold the others back.
const BUDGET: (&str, &str) = ("buffer.memory", "1073741824");
/// The least time between two warnings about lost locks, or about unreadable jobs. Each renewal or fetch fails again.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

enum Handler<'a> {
    Program(Program<'a>),
    Endpoint(Endpoint),
}

struct Worker<'a> {
    consumer: ShareConsumer,
    transfers: SlowTransfers,
    /// The latest deliveries of the running jobs.
    held: Vec<(JobId, ShareRecord)>,
    recent: Settled,
    may_renew: bool,
    has_joined: bool,
    is_stopping: bool,
    /// Whether the program is missing, or the URL takes no connections or wants a pause.
    is_paused: bool,
    /// When the worker last had a job, or could not get one.
    idle_since: Instant,
    warned_at: Option<Instant>,
    storage_warning: StorageWarning,
    has_noted_backoff: bool,
    /// The accepts and rejects, whether or not the broker has confirmed them.
    settled: usize,
    failed: usize,
    handler: &'a Handler<'a>,
    flags: &'a Flags,
    context: &'a Context,
}

/// Runs jobs until a signal, `--idle` or a failure of the worker. Then it finishes the running jobs, and leaves the group.
pub async fn run(flags: Flags, context: &Context) -> Result {
    let handler = match &flags.url {
        Some(url) => Handler::Endpoint(Endpoint::new(url, &flags)?),
        None => Handler::Program(Program::find(&flags)?),
    };
    let kafka = context.connect(&[BUDGET], &[]).await?;
    let admin = kafka.admin();
    let queue = &flags.queue;
    let mut partitions = Vec::new();
    let topics = lookup::queue(&admin, queue).await?;
    for topic in lookup::topics(&admin, &topics).await? {
        partitions.extend(lookup::partitions(&topic, &[])?);
    }
    let may_renew = check_group(&admin, queue, &topics).await?;
    if !may_renew {
        terminal::note("The group forbids renewals, so a job that outlasts its lock runs again.");
    }
    if let Handler::Endpoint(endpoint) = &handler {
        endpoint.probe().await;
    }
    let interrupt = Interrupt::listen_with(Box::new(program::kill_all))?;
    let consumer = kafka.consumer().group_id(queue).max_unfinished_records(flags.jobs.into());
    terminal::take_over_progress();
    let mut worker = Worker {
        consumer: consumer.subscribe_shared(&topics)?,
        transfers: SlowTransfers::of(&kafka),
        held: Vec::new(),
        recent: Settled::new(flags.jobs.into()),
        may_renew,
        has_joined: false,
        is_stopping: false,
        is_paused: false,
        idle_since: Instant::now(),
        warned_at: None,
        storage_warning: StorageWarning::new(),
        has_noted_backoff: false,
        settled: 0,
        failed: 0,
        handler: &handler,
        flags: &flags,
        context,
    };
    tokio::select! {
        () = worker.run_jobs(&admin, &interrupt) => {}
        () = handler.watch() => {}
        () = report_outages(&admin, queue, &partitions) => {}
    }
    let Worker { mut consumer, settled, failed, .. } = worker;
    let committed = context.limit(consumer.commit()).await;
    let accepted = consumer.confirmed_accepts() as usize;
    let rejected = consumer.confirmed_rejects() as usize;
    let ended = async {
        let committed = committed?.into_iter().try_for_each(|(.., result)| result);
        committed.and(context.limit(consumer.close()).await?).map_err(Failure::from)
    };
    context.check(ended.await);
    if let unconfirmed @ 1.. = settled.saturating_sub(accepted + rejected) {
        terminal::note(&format!(
            "Outcomes that the broker has not confirmed: {unconfirmed}. These jobs may run again."
        ));
    }
    if !interrupt.has_arrived() && context.exit() == Exit::Success {
        // An outage must not look like an empty queue.
        context.check(check_cluster(&admin, queue, &partitions).await);
    }
    if context.format == Format::Table {
        terminal::note(&format!("Jobs accepted: {accepted}, failed: {failed}, rejected: {rejected}."));
        return Ok(());
    }
    context.print(&Table::of(
        &["queue", "accepted", "failed", "rejected"],
        [row![queue, accepted, failed, rejected]],
    ))
}

impl Worker<'_> {
    async fn run_jobs(&mut self, admin: &Admin, interrupt: &Interrupt) {
        let mut running = FuturesUnordered::new();
        let handler = self.handler;
        // Whether a fetch can still bring a job.
        let mut expects_jobs = true;
        let mut ticks = interval(RENEWAL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // At most one check runs, and only while the worker is idle.
        let mut idle_checks = FuturesUnordered::new();
        let flags = self.flags;
        self.tick();
        while !self.is_stopping || expects_jobs || !running.is_empty() {
            if self.is_stopping || !self.is_idle() {
                idle_checks.clear();
            } else if idle_checks.is_empty() {
                idle_checks.push(has_jobs_in_backoff(admin, &flags.queue));
            }
            let fetches = !self.is_stopping && !self.is_paused;
            expects_jobs |= fetches;
            tokio::select! {
                biased;
                () = interrupt.arrived(), if !self.is_stopping => {
                    self.stop();
                    if !running.is_empty() {
                        terminal::note("Finishing the running jobs. A second signal kills them.");
                    }
                }
                _ = ticks.tick() => self.tick(),
                Some((id, outcome)) = running.next() => self.finish(id, outcome),
                received = receive(&mut self.consumer, fetches), if expects_jobs => match received {
                    Ok(Some(record)) => {
                        if let Some((id, job)) = self.take(record) {
                            running.push(async move { (id, handler.run(&job).await) });
                        }
                    }
                    Ok(None) => expects_jobs = false,
                    Err(error) if error.kind() == ErrorKind::DataCorruption => terminal::note(&error.to_string()),
                    Err(error) => {
                        expects_jobs = false;
                        self.give_up(error.into());
                    }
                },
                Some(has_jobs) = idle_checks.next() => self.end_idle_check(has_jobs),
            }
        }
    }

    /// Returns the job of a delivery, unless that must not start.
    fn take(&mut self, record: ShareRecord) -> Option<(JobId, Job)> {
        let id = JobId::of(record.as_record());
        if let Some((_, earlier)) = self.held.iter_mut().find(|it| it.0 == id) {
            mem::replace(earlier, record).abandon();
            return None;
        }
        let record = self.recent.repeat(id, record)?;
        let job = Job { record: record.as_record().clone(), delivery: record.delivery_count() };
        self.held.push((id, record));
        Some((id, job))
    }

    fn finish(&mut self, id: JobId, outcome: Outcome) {
        let Some(at) = self.held.iter().position(|it| it.0 == id) else { return };
        let (_, mut record) = self.held.swap_remove(at);
        self.idle_since = Instant::now();
        let fault = match outcome {
            Outcome::Done => {
                self.settled += 1;
                return self.recent.settle(id, record, None);
            }
            Outcome::Failed(fault) if fault.code.is_some_and(|it| self.flags.reject_on.contains(&it)) => {
                self.settled += 1;
                note_job(&record, "was rejected", &fault.reason);
                return self.recent.settle(id, record, Some(fault));
            }
            Outcome::Failed(fault) => {
                note_job(&record, "failed", &fault.reason);
                fault
            }
            Outcome::NotStarted(reason) => {
                self.give_up(Failure::other(&reason));
                return give_back(record, &reason);
            }
            Outcome::NotSent(reason) => {
                // The worker must pause first, or it would get the job again at once.
                self.tick();
                return give_back(record, &reason);
            }
        };
        self.failed += 1;
        // The release makes room for another job, so a pause must begin first.
        if self.handler.rests() {
            self.tick();
        }
        record.explain(fault.note(record.offset()));
        record.release();
    }

    /// Renews the locks, and checks whether the worker should pause or stop.
    fn tick(&mut self) {
        if self.may_renew {
            self.held.iter_mut().for_each(|(_, record)| record.renew());
        }
        if let Some(error) = self.consumer.take_acknowledgement_errors().first()
            && self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            self.warned_at = Some(Instant::now());
            terminal::note(&format!("Some jobs may run again: {error}"));
        }
        self.storage_warning.check(|| self.consumer.storage_error());
        let obstacle = self.handler.obstacle();
        let pause = obstacle.as_deref().or(self.handler.rests().then_some("the URL has asked for a pause"));
        if self.is_paused != pause.is_some() {
            self.is_paused = pause.is_some();
            self.idle_since = Instant::now();
            self.consumer.stop_fetching();
            terminal::note(&pause.map_or("Taking jobs again.".into(), |it| format!("Taking no jobs: {it}")));
        }
        if let Some(reason) = obstacle
            && self.is_idle()
        {
            self.give_up(Failure::other(reason));
        }
    }

    fn end_idle_check(&mut self, has_jobs_in_backoff: Result<bool>) {
        match check_storage(self.consumer.storage_error()).and(has_jobs_in_backoff) {
            Ok(true) if mem::replace(&mut self.has_noted_backoff, true) => {}
            Ok(true) => terminal::note("Waiting for the next attempts of failed jobs."),
            Ok(false) => self.stop(),
            Err(failure) => self.give_up(failure),
        }
    }

    /// Whether `--idle` has passed. The time to join the group does not count.
    fn is_idle(&mut self) -> bool {
        let Some(limit) = self.flags.idle else { return false };
        let has_partitions = !self.consumer.assignment().is_empty();
        if has_partitions && !self.has_joined {
            self.has_joined = true;
            self.idle_since = Instant::now();
        }
        if self.transfers.have_moved() || self.handler.rests() {
            self.idle_since = Instant::now();
        }
        let least = if has_partitions { FIRST_FETCH } else { self.context.timeout() };
        self.held.is_empty() && self.idle_since.elapsed() >= limit.max(least)
    }

    /// Stops the worker, and reports only the first failure.
    fn give_up(&mut self, failure: Failure) {
        self.stop();
        if self.context.exit() == Exit::Success {
            self.context.fail(failure);
        }
    }

    fn stop(&mut self) {
        self.is_stopping = true;
        self.consumer.stop_fetching();
        if let Handler::Endpoint(endpoint) = self.handler {
            endpoint.stop_waiting();
        }
    }
}

impl Handler<'_> {
    async fn run(&self, job: &Job) -> Outcome {
        match self {
            Self::Program(program) => program.run(job).await,
            Self::Endpoint(endpoint) => endpoint.run(job).await,
        }
    }

    fn obstacle(&self) -> Option<String> {
        match self {
            Self::Program(program) => program.obstacle(),
            Self::Endpoint(endpoint) => endpoint.obstacle(),
        }
    }

    fn rests(&self) -> bool {
        matches!(self, Self::Endpoint(endpoint) if endpoint.rests())
    }

    /// Never returns.
    async fn watch(&self) {
        match self {
            Self::Program(_) => pending().await,
            Self::Endpoint(endpoint) => endpoint.watch().await,
        }
    }
}

/// Fails for a paused queue, because its jobs can wait for ever.
async fn has_jobs_in_backoff(admin: &Admin, queue: &str) -> Result<bool> {
    let mut brokers = operator::brokers(admin).await?;
    let description = operator::describe_queue(admin, &mut brokers, queue).await?.unwrap_or_default();
    // A job whose back-off has just ended needs time to arrive.
    sleep(FIRST_FETCH).await;
    if description.is_paused_by_operator {
        return Err(
            Failure::other(format!("queue {queue} is paused")).hint("`ottla queue resume` ends that.")
        );
    } else if description.is_paused {
        return Err(Failure::other(format!(
            "queue {queue} has paused its retries, because all recent jobs have failed"
        )));
    }
    Ok(description.partitions.iter().any(|it| it.in_backoff > Some(0)))
}

async fn receive(consumer: &mut ShareConsumer, fetches: bool) -> Result<Option<ShareRecord>, Error> {
    if fetches { consumer.recv().await.map(Some) } else { consumer.recv_remaining().await }
}

/// Releases a job that has not started.
fn give_back(mut record: ShareRecord, reason: &str) {
    note_job(&record, "has not started", reason);
    record.explain(unstarted_note(record.offset(), reason));
    record.release();
}

fn note_job(record: &ShareRecord, verb: &str, reason: &str) {
    let topic = record.topic();
    let partition = record.partition();
    let offset = record.offset();
    let delivery = record.delivery_count();
    terminal::note(&format!("Job {offset} of {topic}:{partition} {verb} in delivery {delivery}: {reason}"));
}

/// Says when the queue stops answering, and when it answers again. Never returns.
async fn report_outages(admin: &Admin, queue: &str, partitions: &[Partition]) {
    let mut is_down = false;
    loop {
        sleep(CHECK_INTERVAL).await;
        let checked = check_cluster(admin, queue, partitions).await;
        if is_down != checked.is_err() {
            is_down = !is_down;
            terminal::note(&match checked {
                Ok(()) => "The queue answers again.".into(),
                Err(failure) => format!("Still trying: {}", failure.message),
            });
        }
    }
}
