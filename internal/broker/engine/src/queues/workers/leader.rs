//! Takes and settles jobs in the partitions that this broker leads. It keeps their queues open, as a session would.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use ottla_budget::Reservation;
use ottla_coordinator::share::{Acknowledgement, Holder, Outcome};
use ottla_records::{Offset, Record};
use ottla_storage::{PEER_BYTES_MAX, ReadError};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::calls::{
    AWAIT_MAX, Action, Job, JobLock, LeaderAnswer, LeaderCall, Source, TAKE_BYTES, Verdict, WorkError,
};
use crate::{
    Catalog, Env, Topic, Watcher,
    queues::{FailureNote, Queue, QueueError, QueueRequest, Queues, explain_failure},
    services::periodic,
};

/// A take that has jobs starts no further read after this time, because their locks run.
const TAKE_TIME_MAX: Duration = Duration::from_millis(500);
/// How long workers count as present after their last call, or after the lock of an unsettled job could have ended.
const PRESENCE: Duration = Duration::from_secs(30);
/// How much longer the queues stay open for late accepts.
const LATENESS_MAX: Duration = Duration::from_secs(3600);
/// For how many lock durations jobs give way to a rival, which may extend its lock for hours.
const GIVING_WAY_LOCKS: u32 = 10;
/// About the memory of a source or of a waiting call, and what each partition adds.
const SOURCE_BYTES: usize = 2048;
const PARTITION_BYTES: usize = 64;
/// The longest job for another broker, as a JSON string. The rest of the answer is for the other jobs of its take.
const PASSED_BYTES_MAX: usize = PEER_BYTES_MAX - 8 * TAKE_BYTES;

/// Turns the record of a topic and a partition into the text for a worker.
pub type Render = fn(&str, i32, &Record<'_>) -> String;

pub(super) struct Leader {
    pub(super) env: Arc<Env>,
    pub(super) catalog: Arc<Catalog>,
    queues: Arc<Queues>,
    watcher: Watcher,
    render: Render,
    sources: RefCell<BTreeMap<Source, Rc<OpenSource>>>,
}

struct OpenSource {
    group: Arc<str>,
    /// Signs the locks. It is never stored, so no receipt outlives its leader.
    secret: [u8; 16],
    partitions: RefCell<BTreeMap<i32, Partition>>,
    /// The next take begins here, so that no partition starves.
    next_partition: Cell<i32>,
    /// How many deliveries no worker has settled.
    unsettled: Cell<usize>,
    next_check: Cell<Instant>,
    present_until: Cell<Instant>,
    /// The first and the latest time at which a job had a rival, since a last delivery went out without one.
    rivalry: Cell<Option<(Instant, Instant)>>,
    _memory: Reservation,
}

#[derive(Clone)]
enum Partition {
    Open(Arc<Queue>),
    /// The queue is closed to save memory, until the log grows beyond this end.
    Resting(Offset),
}

/// The queues that work, each with its partition, and the error of one that does not.
type Opened = (Vec<(i32, Arc<Queue>)>, Option<WorkError>);

impl Leader {
    pub(super) fn new(
        env: Arc<Env>,
        catalog: Arc<Catalog>,
        queues: Arc<Queues>,
        watcher: Watcher,
        render: Render,
    ) -> Self {
        Self { env, catalog, queues, watcher, render, sources: RefCell::default() }
    }

    pub(super) async fn answer(
        &self,
        call: LeaderCall,
        is_for_peer: bool,
    ) -> Result<LeaderAnswer, WorkError> {
        let LeaderCall { source, action, note } = call;
        let topic = source.topic(&self.catalog)?;
        let open = self.open_source(&source, &topic)?;
        match action {
            Action::Await => self.await_jobs(&source, &open).await,
            Action::Take(wanted) => self.take(&open, &topic, wanted, is_for_peer).await,
            Action::Settle(lock, verdict) => {
                self.settle(&open, &topic, lock, verdict, note).await.map(|()| LeaderAnswer::default())
            }
        }
    }

    /// Closes the queues that workers have left, and notes the workers that hold jobs. Returns whether any stay open.
    pub(super) fn close_unused(&self) -> bool {
        let mut sources = self.sources.borrow_mut();
        let now = Instant::now();
        sources.retain(|_, it| {
            if it.unsettled.get() > 0 && now < it.present_until.get() {
                self.queues.note_http_workers(&it.group, periodic::WORKER_QUEUE_CHECKS);
            }
            let lateness = if it.unsettled.get() > 0 { LATENESS_MAX } else { Duration::ZERO };
            Rc::strong_count(it) > 1 || now < it.present_until.get() + lateness
        });
        !sources.is_empty()
    }

    fn open_source(&self, source: &Source, topic: &Topic) -> Result<Rc<OpenSource>, QueueError> {
        let mut sources = self.sources.borrow_mut();
        if let Some(open) = sources.get(source) {
            return Ok(open.clone());
        } else if source.group.is_empty() {
            // The empty name belongs to schedules.
            return Err(QueueError::NoGroup);
        }
        let open = Rc::new(OpenSource {
            group: source.group.clone(),
            secret: self.env.random.next_16(),
            partitions: RefCell::default(),
            next_partition: Cell::new(0),
            unsettled: Cell::new(0),
            next_check: Cell::new(Instant::now()),
            present_until: Cell::new(Instant::now()),
            rivalry: Cell::new(None),
            _memory: self.reserve(source, topic)?,
        });
        sources.insert(source.clone(), open.clone());
        Ok(open)
    }

    fn reserve(&self, source: &Source, topic: &Topic) -> Result<Reservation, QueueError> {
        self.queues.reserve(SOURCE_BYTES + source.group.len() + PARTITION_BYTES * topic.partitions.len())
    }

    /// `lock` is the duration of a new lock, unless that is the group's.
    fn note_workers(&self, open: &OpenSource, lock: Option<Duration>) {
        let lock = lock.unwrap_or_else(|| self.env.live_settings.queue_settings(&open.group).rules.lock);
        open.present_until.update(|it| it.max(Instant::now() + lock + PRESENCE));
        self.queues.note_http_workers(&open.group, PRESENCE);
    }

    async fn open_queues(&self, open: &OpenSource, topic: &Topic, waiter: &Arc<Notify>) -> Opened {
        let versions = self.stored_versions(open, topic).await;
        let mut queues = Vec::new();
        let mut unread = Vec::new();
        let mut failure = None;
        for (index, log) in (0..).zip(&topic.partitions) {
            let known = open.partitions.borrow().get(&index).cloned();
            if !self.env.ownership.leads(log) {
                open.partitions.borrow_mut().remove(&index);
                continue;
            }
            let stored = versions.as_ref().map(|all| all.get(&index));
            let is_current = match known {
                Some(Partition::Open(queue)) => match stored.and_then(|_| queue.may_rest()) {
                    Some(end) => {
                        open.partitions.borrow_mut().insert(index, Partition::Resting(end));
                        continue;
                    }
                    None => stored
                        .is_none_or(|row| row.is_some_and(|(version, _)| queue.has_row_version(*version))),
                },
                Some(Partition::Resting(end))
                    if end == log.bounds().high_watermark
                        && stored.is_none_or(|row| row.is_some_and(|(_, start)| *start == end)) =>
                {
                    continue;
                }
                _ => false,
            };
            match self.queues.open(&open.group, topic, index, waiter) {
                Ok(queue) if is_current => queues.push((index, queue)),
                Ok(queue) => unread.push((index, queue)),
                Err(error) => {
                    if stored == Some(None) {
                        self.queues.keep_start(&open.group, topic, index).await;
                    }
                    failure = Some(error.into());
                }
            }
        }
        // The queues share the sync of their claims.
        let results = join_all(unread.iter().map(|(_, queue)| queue.refresh())).await;
        for ((index, queue), result) in unread.into_iter().zip(results) {
            match result {
                Ok(()) => {
                    open.partitions.borrow_mut().insert(index, Partition::Open(queue.clone()));
                    queues.insert(queues.partition_point(|(other, _)| *other < index), (index, queue));
                }
                Err(error) => failure = Some(self.reported(error)),
            }
        }
        if !open.partitions.borrow().is_empty() {
            self.note_workers(open, None);
        }
        (queues, failure)
    }

    /// The version and the start of each partition's row, if a check is due and the store answers.
    async fn stored_versions(
        &self,
        open: &OpenSource,
        topic: &Topic,
    ) -> Option<BTreeMap<i32, (i64, Offset)>> {
        (Instant::now() >= open.next_check.get()).then_some(())?;
        open.next_check.set(Instant::now() + periodic::WORKER_QUEUE_CHECKS);
        let rows = self.env.storage.groups().shares(&open.group, None).await.ok()?;
        let own = rows.iter().filter(|row| row.key.partition.topic == topic.id);
        Some(own.map(|row| (row.key.partition.partition.0, (row.version, row.start))).collect())
    }

    async fn await_jobs(&self, source: &Source, open: &OpenSource) -> Result<LeaderAnswer, WorkError> {
        let waiter = Arc::new(Notify::new());
        let deadline = Instant::now() + AWAIT_MAX;
        while Instant::now() < deadline {
            let topic = source.topic(&self.catalog)?;
            let _memory = self.reserve(source, &topic)?;
            let watch =
                self.watcher.watch(topic.partitions.iter().filter(|log| self.env.ownership.leads(log)));
            let (queues, failure) = self.open_queues(open, &topic, &waiter).await;
            if queues.into_iter().any(|(_, queue)| queue.may_have_jobs()) {
                return Ok(LeaderAnswer { jobs: Vec::new(), may_have_jobs: true });
            }
            failure.map_or(Ok(()), Err)?;
            tokio::select! {
                biased;
                _ = watch.advanced() => {}
                () = waiter.notified() => {}
                () = sleep(periodic::WORKER_QUEUE_CHECKS) => {}
            }
        }
        Ok(LeaderAnswer::default())
    }

    /// A partition that fails causes an error only if no other has jobs.
    async fn take(
        &self,
        open: &OpenSource,
        topic: &Topic,
        wanted: Vec<u16>,
        is_for_peer: bool,
    ) -> Result<LeaderAnswer, WorkError> {
        let (queues, mut failure) = self.open_queues(open, topic, &Arc::default()).await;
        let mut all = Vec::new();
        let mut bytes = 0;
        let start = Instant::now();
        // One read serves many workers, unless a job must be delivered alone.
        while let unserved @ [_, ..] = &wanted[all.len()..] {
            let holder = self.queues.new_holder();
            let mut jobs = Vec::new();
            let mut has_given_way = false;
            let mut asked = QueueRequest {
                holder,
                records: unserved.iter().copied().map(i64::from).sum(),
                is_exact: true,
                has_records: false,
                bytes: TAKE_BYTES.saturating_sub(bytes),
                at_least_one: true,
            };
            let (earlier, later) =
                queues.split_at(queues.partition_point(|it| it.0 < open.next_partition.get()));
            for (partition, queue) in later.iter().chain(earlier) {
                if asked.records <= 0 || bytes >= TAKE_BYTES || bytes > 0 && start.elapsed() > TAKE_TIME_MAX {
                    break;
                }
                let render = self.render;
                let name = topic.name.clone();
                let partition = *partition;
                let taken =
                    match queue.take_jobs(&mut asked, move |record| render(&name, partition, record)).await {
                        Ok(taken) => taken,
                        Err(error) => {
                            failure = Some(self.reported(error));
                            continue;
                        }
                    };
                for job in taken {
                    if let Some(is_last) = queue.is_last_after_crash(job.offset)
                        && self.must_give_way(open, holder, is_last).await
                    {
                        queue.give_way(holder, job.offset);
                        has_given_way = true;
                        continue;
                    }
                    let lock = open.signed(partition, job.offset, holder.0);
                    open.next_partition.set(partition + 1);
                    open.unsettled.update(|it| it + 1);
                    bytes += job.record.len();
                    queue.log().traffic().bytes_out.add(job.record.len() as u64);
                    if is_for_peer && let Err(error) = self.check_passable(queue, job.offset, &job.record) {
                        // The delivery counts, or the job would block all later ones.
                        let note = FailureNote { error: Some(error.to_string()), ..FailureNote::default() };
                        let _ = self.settle(open, topic, lock, Verdict::Release(None), Some(note)).await;
                        failure = Some(error);
                    } else {
                        jobs.push(Job { lock, deliveries: job.deliveries, text: job.record });
                    }
                }
            }
            if jobs.is_empty() && (!has_given_way || start.elapsed() > TAKE_TIME_MAX) {
                break;
            }
            let mut jobs = jobs.into_iter();
            let shares = unserved.iter().map(|count| Vec::from_iter(jobs.by_ref().take((*count).into())));
            all.extend(shares.take_while(|it| !it.is_empty()));
        }
        let may_have_jobs = queues.iter().any(|(_, queue)| queue.may_have_jobs());
        let has_success = if wanted.is_empty() { may_have_jobs } else { !all.is_empty() };
        failure.filter(|_| !has_success).map_or(Ok(LeaderAnswer { jobs: all, may_have_jobs }), Err)
    }

    /// Whether a job that may have crashed a worker must wait, because one worker could run it beside another such job.
    async fn must_give_way(&self, open: &OpenSource, holder: Holder, is_last: bool) -> bool {
        if !self.queues.has_rival(&open.group, holder, is_last).await {
            open.rivalry.update(|it| it.filter(|_| !is_last));
            return false;
        }
        let lock = self.env.live_settings.queue_settings(&open.group).rules.lock;
        let now = Instant::now();
        let lasting = open.rivalry.get().filter(|(_, latest)| now < *latest + lock * GIVING_WAY_LOCKS);
        let since = lasting.map_or(now, |(since, _)| since);
        open.rivalry.set(Some((since, now)));
        now < since + lock * GIVING_WAY_LOCKS
    }

    fn check_passable(&self, queue: &Queue, offset: i64, text: &str) -> Result<(), WorkError> {
        if text.len() + text.bytes().filter(|it| matches!(it, b'"' | b'\\')).count() <= PASSED_BYTES_MAX {
            return Ok(());
        }
        let log = queue.log().name();
        let me = self.env.settings().node_id;
        let why = format!(
            "the job at offset {offset} is too large to pass on; only the workers of broker {me} can get it"
        );
        self.env.failures.failed_in(&log, "serving an HTTP worker", &why);
        Err(WorkError::Unavailable(format!("{log}: {why}")))
    }

    /// Returns when the verdict is durable.
    async fn settle(
        &self,
        open: &OpenSource,
        topic: &Topic,
        lock: JobLock,
        verdict: Verdict,
        note: Option<FailureNote>,
    ) -> Result<(), WorkError> {
        if !self.env.ownership.leads(topic.partition(lock.partition).ok_or(WorkError::Stale)?) {
            return Err(QueueError::Read(ReadError::Moved).into());
        } else if lock != open.signed(lock.partition, lock.offset, lock.holder) {
            return Err(WorkError::Stale);
        }
        let partition = open.partitions.borrow().get(&lock.partition).cloned();
        let Some(Partition::Open(queue)) = partition else { return Err(WorkError::Stale) };
        let holder = Holder(lock.holder);
        let offsets = lock.offset..lock.offset + 1;
        let time = verdict.chosen_time();
        let outcome = match verdict {
            Verdict::Accept => Some(Outcome::Accept),
            Verdict::Release(_) => Some(Outcome::Release),
            Verdict::Reject => Some(Outcome::Reject),
            Verdict::Extend(_) if self.env.live_settings.queue_settings(&open.group).may_renew => {
                Some(Outcome::Renew)
            }
            Verdict::Extend(_) => {
                return Err(WorkError::Invalid("the group has share.renew.acknowledge.enable=false".into()));
            }
            Verdict::Undelivered => None,
        };
        if let Some(note) = note {
            explain_failure(&queue, holder, lock.offset, note);
        }
        if let Some(outcome) = outcome {
            let durable = queue.answer(holder, &[Acknowledgement { offsets, outcome }], time).await?;
            durable.await.map_err(|error| self.reported(error.into()))?;
        } else {
            queue.put_back(holder, offsets);
        }
        if outcome == Some(Outcome::Renew) {
            self.note_workers(open, time);
        } else {
            open.unsettled.update(|it| it.saturating_sub(1));
        }
        Ok(())
    }

    /// Reports the errors that no worker has caused, and that have no condition of their own.
    fn reported(&self, error: QueueError) -> WorkError {
        match error {
            QueueError::Read(ReadError::Moved | ReadError::Deleted | ReadError::OutOfRange { .. }) => {}
            QueueError::Read(_) | QueueError::Store(_) | QueueError::Unreadable => {
                self.env.failures.failed("serving a share group", &error);
            }
            _ => {}
        }
        error.into()
    }
}

impl OpenSource {
    fn signed(&self, partition: i32, offset: i64, holder: u64) -> JobLock {
        let mut hasher = DefaultHasher::new();
        (self.secret, partition, offset, holder).hash(&mut hasher);
        JobLock { partition, offset, holder, signature: hasher.finish() }
    }
}
