//! The coordinator of a group or transactional id: finding it, sending requests to it, and the offsets of a group.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use ottla_protocol::{
    ErrorCode, Request, Str,
    messages::{
        find_coordinator::FindCoordinatorRequest,
        offset_commit::{
            OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
        },
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchResponse},
    },
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    error::{Error, ErrorKind},
    jitter::Jitter,
    kafka::{Kafka, Whom},
    net::{
        cluster_id::{self, Incarnation},
        pool::Purpose,
        versions::{Wanted, api_name},
    },
};

/// The first version of OffsetFetch that can wait for transactions (KIP-447).
pub(crate) const STABLE_FROM: i16 = 7;

/// The first version of OffsetCommit that identifies topics by id (KIP-848).
const COMMIT_BY_ID_FROM: i16 = 10;

/// Values by topic and partition.
pub(crate) type ByPartition<T> = BTreeMap<(Arc<str>, i32), T>;

/// The kinds of coordinators, with their numbers in the protocol.
#[derive(Clone, Copy)]
pub(crate) enum KeyType {
    Group = 0,
    Transaction = 1,
}

impl KeyType {
    /// The name of a group or transactional id in errors.
    pub(crate) fn name(self, key: &str) -> String {
        match self {
            Self::Group => format!("group {key}"),
            Self::Transaction => format!("transactional id {key}"),
        }
    }

    /// The request that finds the coordinator.
    pub(crate) fn request(self, key: &str) -> FindCoordinatorRequest {
        FindCoordinatorRequest { key: key.into(), key_type: self as i8, ..Default::default() }
    }
}

/// The coordinator of one group or transactional id, in one cluster. Its requests reach no other.
pub(crate) struct Coordinator {
    kafka: Kafka,
    key_type: KeyType,
    key: Str,
    purpose: Purpose,
    /// The time limit for one attempt.
    attempt_timeout: Duration,
    place: Mutex<Place>,
    /// Each search asks another broker.
    searches: AtomicU32,
    /// Whether the last commit has named its topics by id.
    commits_by_id: AtomicBool,
}

/// The ids of the topics in a commit, as far as they are known.
#[derive(Default)]
pub(crate) struct CommitIds {
    pub(crate) by_name: BTreeMap<Arc<str>, [u8; 16]>,
    /// Whether the commit must not use names, because nobody has checked which topics have them now.
    pub(crate) are_required: bool,
}

/// Where a coordinator is.
#[derive(Clone, Copy)]
struct Place {
    incarnation: Incarnation,
    /// The broker, until an attempt fails.
    broker: Option<i32>,
}

/// A member, as the coordinator knows it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Identity {
    pub(crate) member_id: Str,
    pub(crate) instance_id: Option<Str>,
    /// The generation of a classic group, or the member's epoch with KIP-848.
    pub(crate) generation: i32,
}

impl Identity {
    /// A client that is no member. It can commit only while the group is empty.
    pub(crate) const OUTSIDER: Self = Self { member_id: Str::EMPTY, instance_id: None, generation: -1 };
}

/// A committed offset with its metadata.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Commit {
    /// The offset of the next record to read.
    pub offset: i64,
    /// Any text of the committer.
    pub metadata: String,
}

impl Coordinator {
    /// For calls that share the client's connections.
    pub(crate) fn new(kafka: &Kafka, group: &str) -> Self {
        Self::on(kafka, group, Purpose::Calls, kafka.config().request_timeout)
    }

    /// The coordinator of a transactional id.
    pub(crate) fn of_transactions(kafka: &Kafka, id: &str) -> Self {
        Self { key_type: KeyType::Transaction, ..Self::new(kafka, id) }
    }

    /// For calls on the connection with this purpose.
    pub(crate) fn on(kafka: &Kafka, group: &str, purpose: Purpose, attempt_timeout: Duration) -> Self {
        Self {
            kafka: kafka.clone(),
            key_type: KeyType::Group,
            key: group.into(),
            purpose,
            attempt_timeout,
            place: Mutex::new(Place { incarnation: kafka.incarnation(), broker: None }),
            searches: 0.into(),
            commits_by_id: false.into(),
        }
    }

    /// The cluster that the requests go to.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.place.lock().incarnation
    }

    /// Sends further requests to another cluster. The caller must have dropped its state of the old one.
    pub(crate) fn move_to(&self, incarnation: Incarnation) {
        let mut place = self.place.lock();
        if place.incarnation != incarnation {
            *place = Place { incarnation, broker: None };
        }
    }

    /// Whether the coordinator has taken the last commit by topic id. It then refuses the offsets of a deleted topic itself.
    pub(crate) fn commits_by_id(&self) -> bool {
        self.commits_by_id.load(Ordering::Relaxed)
    }

    pub(crate) fn group(&self) -> Str {
        self.key.clone()
    }

    /// The error for a code in the response to `R`.
    pub(crate) fn refusal<R: Request>(&self, code: ErrorCode, reason: Option<&str>) -> Error {
        self.refusal_of(api_name::<R>(), code, reason)
    }

    fn refusal_of(&self, api: &str, code: ErrorCode, reason: Option<&str>) -> Error {
        Error::refused(code, &format!("{api} for {}", self.key_type.name(&self.key)), reason)
    }

    /// Sends a request once. `code` finds the error code in the response. The caller handles all codes but those that
    /// say that the broker is not, or not yet, the coordinator.
    ///
    /// # Errors
    /// The coordinator cannot be found, or does not respond. The next request then searches again.
    pub(crate) async fn ask<R: Request>(
        &self,
        wanted: impl Into<Wanted>,
        request: impl Fn(i16) -> R + Send + Sync,
        code: fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response, Error> {
        self.ask_on(self.purpose, wanted, request, code).await
    }

    /// Like [`ask`](Self::ask), on another connection.
    ///
    /// # Errors
    /// The same as [`ask`](Self::ask).
    pub(crate) async fn ask_on<R: Request>(
        &self,
        purpose: Purpose,
        wanted: impl Into<Wanted>,
        request: impl Fn(i16) -> R + Send + Sync,
        code: fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response, Error> {
        let kafka = self.kafka.bound_to(self.incarnation());
        let broker = self.find_in(&kafka).await?;
        let wait = if let Purpose::Rebalance(_, wait) = purpose { wait } else { Duration::ZERO };
        let deadline = Instant::now() + wait + self.attempt_timeout;
        let error = match kafka.ask_on(purpose, broker, wanted, request, deadline).await {
            Ok(answer) => match code(&answer) {
                code @ (ErrorCode::NOT_COORDINATOR
                | ErrorCode::COORDINATOR_NOT_AVAILABLE
                | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => self.refusal_of(api_name::<R>(), code, None),
                _ => return Ok(answer),
            },
            Err(error) => error,
        };
        self.place.lock().broker = None;
        if error.kind() == ErrorKind::Timeout && purpose != Purpose::Calls {
            // Otherwise the next request would wait behind this one.
            self.kafka.running()?.pool.forget(purpose);
        }
        Err(error)
    }

    /// Repeats an attempt until it ends without a temporary error.
    ///
    /// # Errors
    /// The attempt's error, or `Timeout` at the deadline.
    pub(crate) async fn retry<T, F: Future<Output = Result<T, Error>>>(
        &self,
        deadline: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<T, Error> {
        let runtime = &self.kafka.running()?.runtime;
        let incarnation = self.incarnation();
        let mut last = None;
        let attempts = async {
            let mut failures = 0;
            loop {
                match attempt().await {
                    Err(error) if is_temporary(&error) => last = Some(error),
                    done => return done,
                }
                failures += 1;
                runtime.sleep_until(Instant::now() + self.backoff(failures)).await;
                if self.incarnation() != incarnation {
                    return Err(cluster_id::replaced());
                }
            }
        };
        tokio::select! {
            done = attempts => return done,
            () = runtime.sleep_until(deadline) => {}
        }
        let what =
            format!("the coordinator of {} did not complete the call in time", self.key_type.name(&self.key));
        Err(match last {
            Some(cause) => Error::because(ErrorKind::Timeout, what, cause),
            None => Error::new(ErrorKind::Timeout, what),
        })
    }

    /// The pause after this many failures in a row.
    pub(crate) fn backoff(&self, failures: u32) -> Duration {
        let config = self.kafka.config();
        Jitter::new().backoff(failures, config.retry_backoff, config.retry_backoff_max)
    }

    /// Asks once for the commits in these partitions, or in all. With `stable`, it fails while an open transaction changes an offset.
    ///
    /// # Errors
    /// The same as [`ask`](Self::ask), and the error of the group or of any partition.
    pub(crate) async fn commits(
        &self,
        partitions: Option<&[(Arc<str>, i32)]>,
        stable: bool,
    ) -> Result<ByPartition<Commit>, Error> {
        let commits = self.commits_with_epochs(partitions, stable).await?;
        Ok(commits.into_iter().map(|(key, (commit, _))| (key, commit)).collect())
    }

    /// The same with the leader epoch of each commit that has one.
    pub(crate) async fn commits_with_epochs(
        &self,
        partitions: Option<&[(Arc<str>, i32)]>,
        stable: bool,
    ) -> Result<ByPartition<(Commit, Option<i32>)>, Error> {
        let topic = |(name, partition_indexes)| OffsetFetchRequestTopic {
            name,
            partition_indexes,
            ..Default::default()
        };
        let request = |version| OffsetFetchRequest {
            group_id: self.group(),
            topics: partitions.map(|all| by_topic(all.iter().cloned()).map(topic).collect()),
            // A consumer names its partitions, and must wait for transactions that have sent offsets for them (KIP-447).
            // A listing of all offsets must not wait.
            require_stable: stable && version >= STABLE_FROM,
            ..Default::default()
        };
        let code = |answer: &OffsetFetchResponse| {
            let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
            first_error([answer.error_code].into_iter().chain(partitions.map(|it| it.error_code)))
        };
        let answer = self.ask(2, request, code).await?;
        if !code(&answer).is_none() {
            return Err(self.refusal::<OffsetFetchRequest>(code(&answer), None));
        }
        let mut offsets = ByPartition::new();
        for topic in &answer.topics {
            let name: Arc<str> = topic.name.as_str().into();
            let committed = topic.partitions.iter().filter(|it| it.committed_offset >= 0);
            offsets.extend(committed.map(|it| {
                let metadata = it.metadata.as_deref().unwrap_or_default().to_owned();
                let epoch = Some(it.committed_leader_epoch).filter(|epoch| *epoch >= 0);
                (
                    (name.clone(), it.partition_index),
                    (Commit { offset: it.committed_offset, metadata }, epoch),
                )
            }));
        }
        Ok(offsets)
    }

    /// Commits offsets once. Returns the error code of each partition.
    ///
    /// # Errors
    /// The same as [`ask`](Self::ask).
    pub(crate) async fn commit(
        &self,
        member: &Identity,
        offsets: &ByPartition<i64>,
    ) -> Result<ByPartition<ErrorCode>, Error> {
        self.commit_with_epochs(member, offsets, &ByPartition::new(), &CommitIds::default()).await
    }

    /// The same with the leader epochs and topic ids that are known. Newer brokers refuse the offsets of a topic with another id.
    pub(crate) async fn commit_with_epochs(
        &self,
        member: &Identity,
        offsets: &ByPartition<i64>,
        epochs: &ByPartition<i32>,
        topic_ids: &CommitIds,
    ) -> Result<ByPartition<ErrorCode>, Error> {
        let commits = offsets
            .iter()
            .map(|(key, &offset)| (key.clone(), Commit { offset, metadata: String::new() }))
            .collect();
        self.send_commits(member, &commits, epochs, topic_ids).await
    }

    /// The same with metadata.
    pub(crate) async fn commit_with_metadata(
        &self,
        member: &Identity,
        offsets: &ByPartition<Commit>,
    ) -> Result<ByPartition<ErrorCode>, Error> {
        self.send_commits(member, offsets, &ByPartition::new(), &CommitIds::default()).await
    }

    async fn send_commits(
        &self,
        member: &Identity,
        offsets: &ByPartition<Commit>,
        epochs: &ByPartition<i32>,
        topic_ids: &CommitIds,
    ) -> Result<ByPartition<ErrorCode>, Error> {
        let partition = |(key, commit): (&(Arc<str>, i32), &Commit)| {
            let (topic, index) = key;
            (
                topic.clone(),
                OffsetCommitRequestPartition {
                    partition_index: *index,
                    committed_offset: commit.offset,
                    committed_leader_epoch: epochs.get(key).copied().unwrap_or(-1),
                    committed_metadata: Some(commit.metadata.as_str().into()),
                    ..Default::default()
                },
            )
        };
        let id_of = |name: &str| topic_ids.by_name.get(name).copied().filter(|id| *id != [0; 16]);
        let topic = |(name, partitions): (Str, _)| {
            let topic_id = id_of(&name).unwrap_or_default().into();
            OffsetCommitRequestTopic { name, topic_id, partitions, ..Default::default() }
        };
        let request = |_| OffsetCommitRequest {
            group_id: self.group(),
            generation_id_or_member_epoch: member.generation,
            member_id: member.member_id.clone(),
            group_instance_id: member.instance_id.clone(),
            topics: by_topic(offsets.iter().map(partition)).map(topic).collect(),
            ..Default::default()
        };
        let code = |answer: &OffsetCommitResponse| {
            first_error(answer.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code))
        };
        let has_ids = offsets.keys().all(|(topic, _)| id_of(topic).is_some());
        let most = if has_ids { COMMIT_BY_ID_FROM } else { COMMIT_BY_ID_FROM - 1 };
        let least = if topic_ids.are_required { COMMIT_BY_ID_FROM } else { 0 };
        let answer = self.ask(Wanted { least, most }, request, code).await;
        let by_id = answer.as_ref().is_ok_and(|it| it.topics.iter().any(|topic| topic.name.is_empty()));
        self.commits_by_id.store(by_id, Ordering::Relaxed);
        let answer = answer.map_err(|error| match error.kind() {
            // An older broker has become the coordinator. The next attempt checks the names.
            ErrorKind::UnsupportedVersion if topic_ids.are_required => error.with_kind(ErrorKind::Retriable),
            _ => error,
        })?;
        let names: BTreeMap<_, _> = topic_ids.by_name.iter().map(|(name, id)| (id, name)).collect();
        // A partition that the response leaves out has failed.
        let mut codes: ByPartition<_> =
            offsets.keys().map(|key| (key.clone(), ErrorCode::UNKNOWN_SERVER_ERROR)).collect();
        for topic in &answer.topics {
            let by_id = names.get(topic.topic_id.as_bytes()).filter(|_| topic.name.is_empty());
            let name: Arc<str> = by_id.map_or_else(|| topic.name.as_str().into(), |name| Arc::clone(name));
            for partition in &topic.partitions {
                codes
                    .entry((name.clone(), partition.partition_index))
                    .and_modify(|code| *code = partition.error_code);
            }
        }
        Ok(codes)
    }

    /// The error for a partition whose commit was refused.
    pub(crate) fn commit_refusal(&self, topic: &str, partition: i32, code: ErrorCode) -> Error {
        let doing = format!("committing partition {partition} of topic {topic} for group {}", self.key);
        Error::refused(code, &doing, None).about(&topic.into(), Some(partition))
    }

    pub(crate) async fn find(&self) -> Result<i32, Error> {
        self.find_in(&self.kafka.bound_to(self.incarnation())).await
    }

    /// `kafka` is bound to the cluster in which the request began.
    async fn find_in(&self, kafka: &Kafka) -> Result<i32, Error> {
        let place = *self.place.lock();
        if let Some(broker) = place.broker {
            return Ok(broker);
        }
        let deadline = || Instant::now() + self.attempt_timeout;
        let searches = self.searches.fetch_add(1, Ordering::Relaxed);
        let cluster = match searches {
            0 => self.kafka.cluster(&[], deadline()).await?,
            // The brokers or their addresses may have changed.
            _ => self.kafka.refresh(deadline()).await?,
        };
        let request = |_| self.key_type.request(&self.key);
        let answer = kafka.ask(Whom::Any.find(&cluster, searches)?, 0, request, deadline()).await?;
        if !answer.error_code.is_none() {
            return Err(
                self.refusal::<FindCoordinatorRequest>(answer.error_code, answer.error_message.as_deref())
            );
        }
        let mut now = self.place.lock();
        if now.incarnation == kafka.incarnation() {
            now.broker = Some(answer.node_id);
        }
        Ok(answer.node_id)
    }
}

/// Whether an error can pass without anybody's help.
pub(crate) fn is_temporary(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Retriable | ErrorKind::Timeout)
}

/// Groups values by topic, as requests list them.
pub(crate) fn by_topic<T>(
    values: impl IntoIterator<Item = (Arc<str>, T)>,
) -> impl Iterator<Item = (Str, Vec<T>)> {
    let mut topics = BTreeMap::<_, Vec<T>>::new();
    for (topic, value) in values {
        topics.entry(topic).or_default().push(value);
    }
    topics.into_iter().map(|(topic, values)| (Str::from(&*topic), values))
}

/// The first code that is an error, or `NONE`.
pub(crate) fn first_error(mut codes: impl Iterator<Item = ErrorCode>) -> ErrorCode {
    codes.find(|code| !code.is_none()).unwrap_or(ErrorCode::NONE)
}
