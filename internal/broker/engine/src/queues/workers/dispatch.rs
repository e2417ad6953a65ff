//! Keeps the workers that wait for jobs, in the order of their arrival.
//!
//! For each source, one task per leader waits until that leader has jobs. Only then does it take jobs, for the first workers. So
//! a job wakes one worker, and the calls between brokers do not grow with the number of waiting workers.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    iter, mem,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use ottla_budget::{RAISE_BUDGET, Reservation};
use ottla_coordinator::share::CHOSEN_TIME_MAX;
use ottla_records::TopicId;
use ottla_storage::{BoxFuture, Shard, StateStoreError};
use tokio::{
    sync::{Notify, oneshot},
    task::spawn_local,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    calls::{AWAIT_MAX, Action, Job, LeaderAnswer, LeaderCall, Source, TAKE_BYTES, Verdict, WorkError},
    group_topics::GroupTopics,
    leader::{Leader, Render},
    receipt::Receipt,
};
use crate::{Catalog, Env, Topic, Watcher, queues::FailureNote, queues::Queues};

/// The most workers that one call takes jobs for.
const WORKERS_PER_TAKE: usize = 64;
/// How long another broker may take for a call.
const CALL_TIMEOUT: Duration = AWAIT_MAX.saturating_mul(2);
/// A shorter wait could end before the leaders have answered, so such a worker first asks each of them.
const SHORT_WAIT: Duration = Duration::from_secs(2);
/// The pause after a failure, and between two searches for new leaders.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The pause while memory is short, and after a take that has found none of the expected jobs.
const SHORT_PAUSE: Duration = Duration::from_millis(10);

/// Sends a call to [`Workers::answer_peer`] of the broker with a node id, and waits for a limited time.
pub type AskPeer = Box<dyn Fn(i32, LeaderCall, Duration) -> BoxFuture<Result<LeaderAnswer, WorkError>>>;

/// The node id of a leader. `None` stands for the partitions that have none.
type LeaderId = Option<i32>;
type Outcome = Result<Received, WorkError>;

pub struct Workers {
    leader: Leader,
    ask_peer: AskPeer,
    group_topics: GroupTopics,
    lists: RefCell<BTreeMap<Source, Rc<WaitList>>>,
    arrivals: Cell<usize>,
    has_timer: Cell<bool>,
    is_stopping: Cell<bool>,
}

/// The waiting workers of one source.
#[derive(Default)]
struct WaitList {
    /// By their arrival, each with the most jobs that it wants. A worker is absent while a take runs for it.
    workers: RefCell<BTreeMap<usize, (u16, oneshot::Sender<Outcome>)>>,
    has_grown: Notify,
    /// The leaders that have a task, each with the error of its last call.
    leaders: RefCell<BTreeMap<LeaderId, Option<WorkError>>>,
}

/// Removes a worker from its list when the worker leaves.
struct Listed(Rc<WaitList>, usize);

/// The locked jobs of one worker. Dropping them makes them available again, and does not count their delivery.
pub struct Received {
    workers: Rc<Workers>,
    source: Source,
    jobs: Vec<Job>,
    memory: Arc<Reservation>,
}

impl Workers {
    pub(crate) fn new(
        env: Arc<Env>,
        catalog: Arc<Catalog>,
        queues: Arc<Queues>,
        watcher: Watcher,
        render: Render,
        ask_peer: AskPeer,
    ) -> Self {
        let (group_topics, lists, arrivals, has_timer, is_stopping) = Default::default();
        let leader = Leader::new(env, catalog, queues, watcher, render);
        Self { leader, ask_peer, group_topics, lists, arrivals, has_timer, is_stopping }
    }

    /// Waits for jobs, and is safe to cancel. If there are none, and a part of the topic cannot be read, it returns that error.
    pub async fn receive(
        self: &Rc<Self>,
        group: &str,
        topic: &Topic,
        jobs_max: u16,
        wait: Duration,
    ) -> Result<Option<Received>, WorkError> {
        let source = Source { group: group.into(), topic_id: u128::from_be_bytes(topic.id.0) };
        let arrival = self.arrivals.get();
        let deadline = Instant::now() + wait;
        self.arrivals.set(arrival.wrapping_add(1));
        if wait < SHORT_WAIT {
            let (sender, found) = oneshot::channel();
            let this = self.clone();
            let source = source.clone();
            // A cancelled take would leave its jobs locked.
            spawn_local(async move { drop(sender.send(this.ask_each_leader(source, jobs_max).await)) });
            let found = found.await.map_err(|_| stopping())?;
            if matches!(found, Ok(Some(_))) || Instant::now() >= deadline {
                return found;
            }
        }
        let list = self.lists.borrow_mut().entry(source.clone()).or_default().clone();
        let (sender, outcome) = oneshot::channel();
        let _listed = Listed(list.clone(), arrival);
        list.workers.borrow_mut().insert(arrival, (jobs_max, sender));
        list.has_grown.notify_waiters();
        self.start_tasks(&source, &list);
        match timeout_at(deadline, outcome).await {
            Ok(outcome) => outcome.map_err(|_| stopping())?.map(Some),
            Err(_) => list.leaders.borrow().values().find_map(Clone::clone).map_or(Ok(None), Err),
        }
    }

    /// The topics that a group has begun. The answer can be a second old.
    pub async fn topics_of_group(&self, group: &str) -> Result<Vec<TopicId>, StateStoreError> {
        self.group_topics.get(&self.leader.env, group).await
    }

    /// The topic of a receipt's job.
    pub fn topic_of(&self, receipt: &Receipt) -> Result<Arc<Topic>, WorkError> {
        receipt.source.topic(&self.leader.catalog)
    }

    /// Returns when the verdict is durable.
    pub async fn settle(
        self: &Rc<Self>,
        receipt: &Receipt,
        verdict: Verdict,
        note: Option<FailureNote>,
    ) -> Result<(), WorkError> {
        if verdict.chosen_time() > Some(CHOSEN_TIME_MAX) {
            let most = CHOSEN_TIME_MAX.as_millis();
            return Err(WorkError::Invalid(format!("a delay or a lock may last at most {most} ms")));
        }
        let log = self.topic_of(receipt)?.partition(receipt.lock.partition).ok_or(WorkError::Stale)?.id();
        let leader = self.leader.env.ownership.view().leader(Shard::of_log(log)).node;
        let action = Action::Settle(receipt.lock, verdict);
        self.call(leader, LeaderCall { note, ..receipt.source.call(action) }).await.map(drop)
    }

    /// Answers the call of another broker, which has checked the permissions.
    pub async fn answer_peer(self: &Rc<Self>, call: LeaderCall) -> Result<LeaderAnswer, WorkError> {
        self.start_timer();
        self.leader.answer(call, true).await
    }

    /// Ends all waits with an error.
    pub fn stop(&self) {
        self.is_stopping.set(true);
        self.lists.borrow().values().for_each(|list| list.fail(&stopping()));
    }

    /// The timer finds new leaders and closes unused queues. It ends when there is nothing left to close.
    fn start_timer(self: &Rc<Self>) {
        if self.has_timer.replace(true) {
            return;
        }
        let this = self.clone();
        spawn_local(async move {
            while this.has_timer.get() {
                sleep(RETRY_PAUSE).await;
                let mut lists = this.lists.borrow_mut();
                lists.retain(|_, list| Rc::strong_count(list) > 1);
                lists.iter().for_each(|(source, list)| this.start_tasks(source, list));
                this.has_timer.set(this.leader.close_unused() || !lists.is_empty());
            }
        });
    }

    fn leaders(&self, source: &Source) -> Result<BTreeSet<LeaderId>, WorkError> {
        if self.is_stopping.get() {
            return Err(stopping());
        }
        let topic = source.topic(&self.leader.catalog)?;
        let view = self.leader.env.ownership.view();
        Ok(topic.partitions.iter().map(|log| view.leader(Shard::of_log(log.id())).node).collect())
    }

    fn start_tasks(self: &Rc<Self>, source: &Source, list: &Rc<WaitList>) {
        if list.workers.borrow().is_empty() {
            return;
        }
        for leader in self.leaders(source).inspect_err(|error| list.fail(error)).unwrap_or_default() {
            list.leaders.borrow_mut().entry(leader).or_insert_with(|| {
                spawn_local(self.clone().dispatch(leader, source.clone(), list.clone()));
                None
            });
        }
    }

    /// Passes the jobs of one leader to the workers, as long as workers wait.
    async fn dispatch(self: Rc<Self>, leader: LeaderId, source: Source, list: Rc<WaitList>) {
        // A take keeps its workers from the other leaders, so it must follow a recent answer of this one.
        let mut may_have_jobs = false;
        while self.leaders(&source).is_ok_and(|all| all.contains(&leader)) {
            if list.workers.borrow().is_empty() {
                if timeout(RETRY_PAUSE, list.has_grown.notified()).await.is_err() {
                    break;
                }
                continue;
            }
            let result = match may_have_jobs {
                true => self.serve_first(leader, &source, &list).await,
                false => self.await_jobs(leader, &source, &list).await,
            };
            may_have_jobs = result == Ok(true);
            list.leaders.borrow_mut().insert(leader, result.clone().err());
            match result {
                Ok(_) => {}
                Err(error @ WorkError::NotFound(_)) => list.fail(&error),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
        list.leaders.borrow_mut().remove(&leader);
    }

    /// Returns whether the leader may have jobs.
    async fn await_jobs(
        self: &Rc<Self>,
        leader: LeaderId,
        source: &Source,
        list: &WaitList,
    ) -> Result<bool, WorkError> {
        // A take for nobody shows at once that a failure has ended.
        let has_failed = matches!(list.leaders.borrow().get(&leader), Some(Some(_)));
        let action = if has_failed { Action::Take(Vec::new()) } else { Action::Await };
        Ok(self.call(leader, source.call(action)).await?.may_have_jobs)
    }

    /// Takes jobs for the first workers. Returns whether the leader may have more.
    async fn serve_first(
        self: &Rc<Self>,
        leader: LeaderId,
        source: &Source,
        list: &WaitList,
    ) -> Result<bool, WorkError> {
        let first =
            Vec::from_iter(iter::from_fn(|| list.workers.borrow_mut().pop_first()).take(WORKERS_PER_TAKE));
        let taken =
            self.take(leader, source, first.iter().map(|(_, (jobs_max, _))| *jobs_max).collect()).await;
        let mut first = first.into_iter();
        let result = taken.map(|(all, may_have_jobs)| {
            let is_in_vain = all.is_empty();
            all.into_iter().zip(&mut first).for_each(|(jobs, (_, (_, worker)))| drop(worker.send(Ok(jobs))));
            (may_have_jobs, is_in_vain)
        });
        list.workers.borrow_mut().extend(first.filter(|(_, (_, worker))| !worker.is_closed()));
        list.has_grown.notify_waiters();
        let (may_have_jobs, is_in_vain) = result?;
        if may_have_jobs && is_in_vain {
            sleep(SHORT_PAUSE).await;
        }
        Ok(may_have_jobs)
    }

    async fn ask_each_leader(
        self: Rc<Self>,
        source: Source,
        jobs_max: u16,
    ) -> Result<Option<Received>, WorkError> {
        let leaders = Vec::from_iter(self.leaders(&source)?);
        let mut result = Ok(None);
        let (earlier, later) =
            leaders.split_at(self.leader.env.random.next_u64() as usize % leaders.len().max(1));
        for leader in later.iter().chain(earlier) {
            match self.take(*leader, &source, vec![jobs_max]).await {
                Ok((all, _)) if all.is_empty() => {}
                Ok((mut all, _)) => return Ok(all.pop()),
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Also returns whether the leader may have more jobs.
    async fn take(
        self: &Rc<Self>,
        leader: LeaderId,
        source: &Source,
        wanted: Vec<u16>,
    ) -> Result<(Vec<Received>, bool), WorkError> {
        let budget = &self.leader.env.memory;
        let mut memory = self.reserve().await?;
        if leader != Some(self.leader.env.settings().node_id) {
            // Calls have their own memory, and a silent broker must not block that of responses.
            memory.shrink(0);
        }
        let LeaderAnswer { jobs, may_have_jobs } =
            self.call(leader, source.call(Action::Take(wanted))).await?;
        let bytes: usize = jobs.iter().flatten().map(|it| it.text.len()).sum();
        memory.shrink(bytes);
        // A job may be larger than the spare memory. It then takes all of that, so no take begins until the job is sent.
        if let Some(more) = budget.try_reserve(bytes.saturating_sub(memory.bytes()).min(budget.spare())) {
            memory.merge(more);
        }
        let memory = Arc::new(memory);
        let received =
            |jobs| Received { workers: self.clone(), source: source.clone(), jobs, memory: memory.clone() };
        Ok((jobs.into_iter().map(received).collect(), may_have_jobs))
    }

    /// Polls for the memory of a take. In the budget's own queue, it would delay Kafka's clients.
    async fn reserve(&self) -> Result<Reservation, WorkError> {
        let budget = &self.leader.env.memory;
        let deadline = Instant::now() + SHORT_WAIT;
        while Instant::now() < deadline {
            if budget.spare() >= TAKE_BYTES
                && let Some(mut memory) = budget.try_reserve(TAKE_BYTES)
            {
                memory.hand_over();
                return Ok(memory);
            }
            sleep(SHORT_PAUSE).await;
        }
        Err(WorkError::Unavailable(format!("the broker is short of memory; try again, or {RAISE_BUDGET}")))
    }

    async fn call(self: &Rc<Self>, leader: LeaderId, call: LeaderCall) -> Result<LeaderAnswer, WorkError> {
        self.start_timer();
        match leader {
            Some(node) if node == self.leader.env.settings().node_id => self.leader.answer(call, false).await,
            Some(node) => (self.ask_peer)(node, call, CALL_TIMEOUT).await,
            None => Err(WorkError::Unavailable("a partition is moving to another broker; try again".into())),
        }
    }
}

impl WaitList {
    fn fail(&self, error: &WorkError) {
        self.workers.take().into_values().for_each(|(_, worker)| drop(worker.send(Err(error.clone()))));
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.0.workers.borrow_mut().remove(&self.1);
    }
}

impl Received {
    /// Hands the jobs over to their worker. The caller must keep the memory until it has sent them.
    pub fn deliver(mut self) -> (Vec<(Receipt, Job)>, Arc<Reservation>) {
        (self.take_jobs(), self.memory.clone())
    }

    fn take_jobs(&mut self) -> Vec<(Receipt, Job)> {
        let jobs = mem::take(&mut self.jobs).into_iter();
        jobs.map(|job| (Receipt { source: self.source.clone(), lock: job.lock }, job)).collect()
    }
}

impl Drop for Received {
    fn drop(&mut self) {
        // A thread that ends can start no task.
        if self.jobs.is_empty() || self.workers.is_stopping.get() {
            return;
        }
        let workers = self.workers.clone();
        let receipts = Vec::from_iter(self.take_jobs().into_iter().map(|(receipt, _)| receipt));
        spawn_local(async move {
            for receipt in receipts {
                // After a failure, the lock ends by itself.
                let _ = workers.settle(&receipt, Verdict::Undelivered, None).await;
            }
        });
    }
}

fn stopping() -> WorkError {
    WorkError::Unavailable("the broker is stopping".into())
}
