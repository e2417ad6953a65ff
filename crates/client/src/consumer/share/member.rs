//! The driver of a share consumer. Heartbeats bring the assignment, and the metadata names its leaders.
//!
//! Locks belong to sessions, and not to the membership. So a member that is expelled keeps its records, and joins again.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use futures_util::stream::{FuturesUnordered, StreamExt};
use ottla_protocol::{
    ErrorCode, Str, Uuid,
    messages::share_group_heartbeat::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse},
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::{
    ledger::{Leader, Ledger, PartitionId, SharedLedger},
    session::Session,
    slots::Slots,
};
use crate::{
    budget::Consuming,
    config::ConsumerConfig,
    consumer::{partition::Key, reader::next_number},
    coordinator::{Coordinator, is_temporary},
    error::{Error, ErrorKind},
    jitter::Jitter,
    kafka::Kafka,
    logging::FailureLog,
    metadata::cluster::Cluster,
    net::{cluster_id::is_replaced, pool::Purpose},
};

/// The first pause between heartbeats after a change. It doubles up to the coordinator's interval.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// How long a member tries to leave. If it fails, the coordinator removes it when its session expires.
const LEAVING_MAX: Duration = Duration::from_secs(3);
/// The member epochs that join and leave.
const JOINS: i32 = 0;
const LEAVES: i32 = -1;

pub(super) struct Member {
    pub(super) kafka: Kafka,
    pub(super) config: ConsumerConfig,
    pub(super) coordinator: Coordinator,
    /// The member id in the coordinator's cluster.
    pub(super) id: Mutex<Str>,
    pub(super) slots: Option<Slots>,
    pub(super) consuming: Arc<Consuming>,
    pub(super) shared: Arc<SharedLedger>,
    /// Notified when the assignment has changed, or a leader may have.
    pub(super) reroute: Notify,
    purpose: Purpose,
    topics: Vec<Arc<str>>,
    assignment: Mutex<Vec<PartitionId>>,
}

impl Member {
    pub(super) fn new(
        kafka: &Kafka,
        config: ConsumerConfig,
        topics: Vec<Arc<str>>,
        records_max: i32,
        unfinished_max: Option<usize>,
    ) -> Result<Self, Error> {
        let purpose = Purpose::Member(next_number());
        let attempt_timeout = kafka.config().request_timeout.min(config.group.session_timeout / 3);
        Ok(Self {
            kafka: kafka.clone(),
            coordinator: Coordinator::on(kafka, config.group.required_id()?, purpose, attempt_timeout),
            config,
            id: Mutex::new(new_id()),
            slots: unfinished_max.map(Slots::new),
            consuming: Arc::new(kafka.budget().consuming()),
            shared: SharedLedger::new(records_max),
            reroute: Notify::new(),
            purpose,
            topics,
            assignment: Mutex::default(),
        })
    }

    /// Runs until the consumer is closed.
    pub(super) async fn run(self) {
        let mut sessions = FuturesUnordered::new();
        let mut has_joined = false;
        let serving = async {
            let mut routing = Box::pin(self.next_routes(0));
            loop {
                tokio::select! {
                    (new_leaders, failures) = &mut routing => {
                        sessions.extend(new_leaders.into_iter().map(|it| Session::new(&self, it).run()));
                        routing.set(self.next_routes(failures));
                    }
                    Some(()) = sessions.next() => {}
                }
            }
        };
        tokio::select! {
            biased;
            () = self.shared.until(|it| it.is_closing) => {}
            () = self.send_heartbeats(&mut has_joined) => {}
            () = serving => {}
        }
        // Sessions first, because an empty group may be reset or deleted.
        let _ = timeout(self.kafka.config().call_timeout, sessions.count()).await;
        if has_joined {
            self.leave().await;
        }
    }

    /// Gives the reader an error that needs a person, and logs the others.
    pub(super) fn report(&self, error: Error, log: &mut FailureLog) {
        let group = self.coordinator.group();
        log.fails(Instant::now(), || tracing::warn!(%group, %error, "a share consumer keeps trying"));
        if !is_temporary(&error) && !error.code().is_some_and(ErrorCode::is_retriable) {
            self.shared.change(|ledger| ledger.error = Some(error));
        }
    }

    /// Never returns.
    async fn send_heartbeats(&self, has_joined: &mut bool) {
        let mut epoch = JOINS;
        let mut pause = FIRST_PAUSE;
        let mut failures = 0_u32;
        let mut log = FailureLog::default();
        let is_receiving =
            |it: &Ledger| it.wants_records || it.asked_at.elapsed() < self.config.group.max_poll_interval;
        loop {
            let incarnation = self.kafka.incarnation();
            if incarnation != self.coordinator.incarnation() {
                self.assign(Vec::new());
                self.coordinator.move_to(incarnation);
                *self.id.lock() = new_id();
                epoch = JOINS;
            }
            // A partition may have no other member, so a program that hangs must not keep it.
            if !is_receiving(&self.shared.ledger.lock()) {
                self.assign(Vec::new());
                self.leave().await;
                epoch = JOINS;
                *has_joined = false;
                self.shared.until(is_receiving).await;
            }
            // The coordinator may admit the member even if the consumer closes before the answer.
            *has_joined = true;
            let answer = match self.heartbeat(epoch).await {
                Ok(answer) => answer,
                Err(error) => {
                    let is_expelled = error.kind() == ErrorKind::Fenced
                        || error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND);
                    if is_expelled && epoch != JOINS {
                        epoch = JOINS;
                    } else if !is_replaced(&error) {
                        self.report(error, &mut log);
                    }
                    failures = failures.saturating_add(1);
                    *has_joined = epoch != JOINS;
                    sleep(self.coordinator.backoff(failures)).await;
                    continue;
                }
            };
            failures = 0;
            log.is_over(
                || tracing::info!(group = %self.coordinator.group(), "the coordinator answers again"),
            );
            if let Some(assignment) = answer.assignment {
                let topics = assignment.topic_partitions.iter();
                let all =
                    topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id.into(), *index)));
                self.assign(all.collect());
            }
            let interval = Duration::from_millis(answer.heartbeat_interval_ms.max(0).unsigned_abs().into());
            let is_same = std::mem::replace(&mut epoch, answer.member_epoch) == answer.member_epoch;
            pause = if is_same { (pause * 2).min(interval).max(FIRST_PAUSE) } else { FIRST_PAUSE };
            let _ = timeout(pause, self.kafka.replaced(self.coordinator.incarnation())).await;
        }
    }

    /// Every heartbeat has all fields, so that the coordinator answers with the whole assignment.
    async fn heartbeat(&self, member_epoch: i32) -> Result<ShareGroupHeartbeatResponse, Error> {
        let request = |_| ShareGroupHeartbeatRequest {
            group_id: self.coordinator.group(),
            member_id: self.id.lock().clone(),
            member_epoch,
            rack_id: self.kafka.config().client_rack.as_deref().map(Str::from),
            subscribed_topic_names: Some(self.topics.iter().map(|topic| Str::from(&**topic)).collect()),
            ..Default::default()
        };
        let answer = self.coordinator.ask(0, request, |it| it.error_code).await?;
        match answer.error_code {
            ErrorCode::NONE => Ok(answer),
            code => Err(self
                .coordinator
                .refusal::<ShareGroupHeartbeatRequest>(code, answer.error_message.as_deref())),
        }
    }

    async fn leave(&self) {
        let _ = timeout(LEAVING_MAX, self.heartbeat(LEAVES)).await;
    }

    fn assign(&self, mut partitions: Vec<PartitionId>) {
        partitions.sort();
        let mut assignment = self.assignment.lock();
        if *assignment != partitions {
            *assignment = partitions;
            self.reroute.notify_one();
        }
    }

    /// Waits for a reason, and finds the leaders again. Returns the brokers that need a session, and the number of attempts
    /// in a row that have left a partition without a leader.
    async fn next_routes(&self, failures: u32) -> (Vec<i32>, u32) {
        match failures {
            // The metadata task forgets topics that nobody asks for.
            0 => drop(timeout(self.kafka.config().metadata_max_age / 2, self.reroute.notified()).await),
            _ => sleep(self.coordinator.backoff(failures)).await,
        }
        let refreshed =
            async { self.kafka.running()?.metadata.refresh(&self.topics, self.kafka.deadline(), 0).await };
        // The metadata task logs failures.
        let (new_leaders, is_complete) = refreshed.await.map(|it| self.route(&it)).unwrap_or_default();
        (new_leaders, if is_complete { 0 } else { failures.saturating_add(1) })
    }

    fn route(&self, cluster: &Cluster) -> (Vec<i32>, bool) {
        let known = self.topics.iter().filter_map(|it| Some((cluster.topics.get(it)?.as_ref().ok()?.id, it)));
        // The assignment of a replaced cluster has no leaders.
        let known = known.filter(|_| cluster.incarnation == self.coordinator.incarnation());
        let names: BTreeMap<_, _> = known.collect();
        let assignment = self.assignment.lock().clone();
        let mut new_leaders = Vec::new();
        let mut is_complete = true;
        self.shared.change(|ledger| {
            for (broker, leader) in &mut ledger.leaders {
                leader.partitions.clear();
                leader.is_gone =
                    !cluster.brokers.contains_key(broker) || leader.incarnation != cluster.incarnation;
            }
            for id @ (topic, partition) in assignment {
                let led = names.get(&topic).and_then(|&it| Some((it, cluster.leader(it, partition).ok()?)));
                let Some((topic, broker)) = led else {
                    is_complete = false;
                    continue;
                };
                let entry = ledger.leaders.entry(broker);
                new_leaders.extend(matches!(entry, Entry::Vacant(_)).then_some(broker));
                let leader = entry.or_insert_with(|| Leader::of(cluster.incarnation));
                // The session with the same broker of a replaced cluster must end first.
                is_complete &= !leader.is_gone;
                leader.partitions.insert(id, Key { topic: topic.clone(), partition });
            }
        });
        (new_leaders, is_complete)
    }
}

fn new_id() -> Str {
    let random = || u128::from(Jitter::new().next());
    Uuid::from_bytes((random() << 64 | random()).to_be_bytes()).to_string().into()
}

impl Drop for Member {
    /// This also runs if the runtime ends.
    fn drop(&mut self) {
        if let Ok(running) = self.kafka.running() {
            running.pool.forget(self.purpose);
        }
        self.shared.change(|ledger| ledger.has_ended = true);
    }
}
