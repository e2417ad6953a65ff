//! The background work of a member that both protocols share: owning partitions, commits, and leaving.
//!
//! Invariant: the member commits a partition only while it owns it. It hands a partition over only after the reader has
//! stopped reading it.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    future::pending,
    mem,
    sync::Arc,
    time::Duration,
};

use ottla_protocol::{ErrorCode, Request, Str};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    classic,
    commits::{Answer, Chosen, CommitCall, Commits, check_owned},
    kip848,
    mailbox::{Mailbox, Notice},
    subscription::Subscription,
    topic_ids::TopicIds,
    watchdog::Watchdog,
};
use crate::{
    config::{GroupConfig, GroupProtocol},
    consumer::{
        Consumer,
        partition::{Key, Position},
        progress::{LogVersion, Progress, Reporter},
    },
    coordinator::{ByPartition, CommitIds, Coordinator, Identity, is_temporary},
    error::{Error, ErrorKind},
    kafka::Kafka,
    logging::{FailureLog, OncePerMinute},
    net::{cluster_id::is_replaced, pool::Purpose},
};

/// How long a member tries to commit before it gives up its partitions anyway.
const LAST_COMMIT: Duration = Duration::from_secs(8);
/// How long it tries to leave. If that fails, its session expires.
const LEAVE: Duration = Duration::from_secs(2);
/// For this long, an expulsion makes the pause after the next one longer.
const RECENT_EXPULSION: Duration = Duration::from_secs(60);
/// The longest time between two searches for new topics and partitions.
const TOPIC_CHECK: Duration = Duration::from_secs(60);
/// The same while a topic is missing.
const MISSING_TOPIC_CHECK: Duration = Duration::from_secs(2);

/// The reader's handle to the background work. Dropping it closes the member.
pub(super) struct Handle {
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) identity: Arc<Mutex<Identity>>,
    pub(super) subscription: watch::Sender<Subscription>,
    pub(super) commits: Commits,
    pub(super) close: oneshot::Sender<Answer>,
}

/// A member of a group.
pub(super) struct Member {
    pub(super) kafka: Kafka,
    pub(super) config: GroupConfig,
    pub(super) coordinator: Coordinator,
    pub(super) identity: Arc<Mutex<Identity>>,
    /// The subscribed topics. `None` until they are known.
    topics: watch::Sender<Option<Vec<Arc<str>>>>,
    number: u64,
    mailbox: Arc<Mailbox>,
    owned: Mutex<BTreeMap<Key, Arc<Progress>>>,
    /// Held during a commit, so that an older one cannot overtake a newer one.
    committing: tokio::sync::Mutex<()>,
    health: Mutex<Health>,
}

#[derive(Default)]
struct Health {
    /// When the coordinator last confirmed the membership. `None` before the first time.
    confirmed_at: Option<Instant>,
    /// When the member was last expelled, and how often that has happened in quick succession.
    expelled: Option<(Instant, u32)>,
    loss_log: OncePerMinute,
    last_commit_log: OncePerMinute,
}

/// The failures in a row of one activity, such as heartbeats.
pub(super) struct Retries<'a> {
    member: &'a Member,
    doing: &'static str,
    failures: u32,
    reported: Option<ErrorKind>,
    log: FailureLog,
}

impl Member {
    /// Starts the background work for a consumer.
    pub(super) fn start(consumer: &Consumer, subscription: Subscription) -> Result<Handle, Error> {
        let kafka = consumer.kafka.clone();
        let config = consumer.config.group.clone();
        let number = consumer.number;
        // A session has time for several attempts, so the member survives a coordinator that freezes.
        let attempt_timeout = kafka.config().request_timeout.min(config.session_timeout / 3);
        let mailbox = Arc::new(Mailbox::default());
        let instance_id = config.instance_id.as_deref().map(Str::from);
        let identity = Arc::new(Mutex::new(Identity { instance_id, ..Identity::OUTSIDER }));
        let member = Self {
            coordinator: Coordinator::on(
                &kafka,
                consumer.group_id()?,
                Purpose::Member(number),
                attempt_timeout,
            ),
            identity: identity.clone(),
            topics: watch::Sender::new(None),
            mailbox: mailbox.clone(),
            owned: Mutex::default(),
            committing: tokio::sync::Mutex::default(),
            health: Mutex::default(),
            kafka,
            config,
            number,
        };
        let (subscription, subscriptions) = watch::channel(subscription);
        let (commits, commit_calls) = mpsc::channel(1);
        let (close, closed) = oneshot::channel();
        consumer.kafka.running()?.drivers.add(member.run(subscriptions, commit_calls, closed))?;
        Ok(Handle { mailbox, identity, subscription, commits: Commits(commits), close })
    }

    async fn run(
        self,
        subscription: watch::Receiver<Subscription>,
        commit_calls: mpsc::Receiver<CommitCall>,
        closed: oneshot::Receiver<Answer>,
    ) {
        let closing = async { (closed.await.ok(), self.finish().await) };
        let closed = tokio::select! {
            closed = closing => Ok(closed),
            Err(error) = self.take_part() => Err(error),
            Err(error) = self.follow(subscription) => Err(error),
            never = self.commit_regularly() => match never {},
            never = self.answer_calls(commit_calls) => match never {},
        };
        if let Err(error) = &closed {
            self.lose(error);
            self.mailbox.send(Notice::Ended(error.clone()));
        }
        self.leave().await;
        self.disconnect(Purpose::Member(self.number));
        if let Ok((Some(answer), committed)) = closed {
            let _ = answer.send(committed);
        }
    }

    /// Stays in the group while the program receives.
    async fn take_part(&self) -> Result<Infallible, Error> {
        loop {
            let protocol = async {
                match self.config.protocol {
                    GroupProtocol::Classic => classic::run(self).await,
                    GroupProtocol::Consumer => kip848::run(self).await,
                }
            };
            let abandoned = async {
                self.until_abandoned().await;
                self.finish().await
            };
            tokio::select! {
                biased;
                new = self.kafka.replaced(self.coordinator.incarnation()) => {
                    self.lose(&"another cluster has replaced the one with the group");
                    self.set_identity(Str::EMPTY, -1);
                    self.coordinator.move_to(new);
                    continue;
                }
                failed = protocol => return failed,
                // A failed commit is logged.
                _ = abandoned => {}
            }
            tracing::warn!(
                group = %self.coordinator.group(),
                "leaving the group, because the program has not received for max_poll_interval ({:?})",
                self.config.max_poll_interval,
            );
            self.mailbox.send(Notice::Lost);
            self.leave().await;
            while !self.mailbox.has_received() {
                sleep(self.check_interval()).await;
            }
        }
    }

    fn check_interval(&self) -> Duration {
        (self.config.max_poll_interval / 10).min(Duration::from_secs(1))
    }

    /// Watches the program. Completes if the program has not received for too long.
    async fn until_abandoned(&self) {
        let mut watchdog = Watchdog::new(Instant::now());
        while watchdog.absence(self.mailbox.has_received(), Instant::now()) < self.config.max_poll_interval {
            if watchdog.misses_acks(self.owned.lock().values().filter_map(|it| it.acked()), Instant::now()) {
                tracing::warn!(
                    group = %self.coordinator.group(),
                    "the program has acknowledged no record for a minute, so nothing is committed: call ack",
                );
            }
            sleep(self.check_interval()).await;
        }
    }

    /// Ends all acknowledgements, and commits. The protocol must keep running, so that a rebalance can end.
    async fn finish(&self) -> Result<(), Error> {
        self.owned.lock().values().for_each(|progress| progress.revoke());
        self.commit_last(true).await
    }

    /// Gives up all partitions, and leaves the group.
    async fn leave(&self) {
        self.disconnect(self.rebalance_connection());
        mem::take(&mut *self.owned.lock()).values().for_each(|progress| progress.revoke());
        let identity = self.identity();
        if !identity.member_id.is_empty() {
            let attempt = || async {
                match self.config.protocol {
                    GroupProtocol::Classic => classic::leave(self, &identity).await,
                    GroupProtocol::Consumer => kip848::leave(self, &identity).await,
                }
            };
            if let Err(error) = self.coordinator.retry(Instant::now() + LEAVE, attempt).await {
                tracing::debug!(%error, "leaving the group failed");
            }
        }
        self.set_identity(Str::EMPTY, -1);
    }

    /// Keeps the subscribed topics up to date, and reports those that the cluster refuses.
    async fn follow(&self, mut subscription: watch::Receiver<Subscription>) -> Result<Infallible, Error> {
        let mut retries = self.retries("finding the subscribed topics");
        loop {
            let wanted = subscription.borrow_and_update().clone();
            let found = async {
                let topics = wanted.resolve(&self.kafka).await?;
                self.topics.send_if_modified(|known| known.replace(topics.clone()).as_ref() != Some(&topics));
                let cluster =
                    self.kafka.running()?.metadata.refresh(&topics, self.kafka.deadline(), 0).await?;
                let refused = |topic: &Arc<str>| {
                    let code = cluster.topics.get(topic)?.as_ref().err()?;
                    Some(Error::refused(*code, &format!("describing topic {topic}"), None).about(topic, None))
                };
                Ok((topics.is_empty(), topics.iter().find_map(refused)))
            };
            let is_missing = match found.await {
                Ok((_, Some(refused))) => {
                    retries.report(refused);
                    true
                }
                Ok((is_empty, None)) => {
                    retries.succeeded();
                    is_empty
                }
                Err(error) => {
                    retries.back_off(error).await?;
                    continue;
                }
            };
            if let Ok(Err(_closing)) =
                timeout(self.topic_check_interval(is_missing), subscription.changed()).await
            {
                return pending().await;
            }
        }
    }

    /// The time between two searches for new topics and partitions.
    pub(super) fn topic_check_interval(&self, is_missing: bool) -> Duration {
        let config = self.kafka.config();
        config
            .metadata_max_age
            .min(if is_missing { MISSING_TOPIC_CHECK } else { TOPIC_CHECK })
            .max(config.retry_backoff)
    }

    /// The subscribed topics, as soon as they differ from `known`.
    pub(super) async fn topics(&self, known: Option<&Vec<Arc<str>>>) -> Vec<Arc<str>> {
        let mut topics = self.topics.subscribe();
        let other = topics.wait_for(|now| now.is_some() && now.as_ref() != known).await;
        other.ok().and_then(|topics| topics.clone()).unwrap_or_default()
    }

    pub(super) fn identity(&self) -> Identity {
        self.identity.lock().clone()
    }

    pub(super) fn set_identity(&self, member_id: Str, generation: i32) {
        let mut identity = self.identity.lock();
        identity.member_id = member_id.detached();
        identity.generation = generation;
    }

    pub(super) fn owned(&self) -> BTreeSet<Key> {
        self.owned.lock().keys().cloned().collect()
    }

    /// Starts reading those of these partitions that are new. If this is dropped, none of them is owned.
    pub(super) async fn acquire(&self, partitions: &BTreeSet<Key>) -> Result<(), Error> {
        let new: Vec<_> = partitions.difference(&self.owned()).map(Key::to_pair).collect();
        if new.is_empty() {
            return Ok(());
        }
        let mut retries = self.retries("fetching committed offsets");
        let topics: BTreeSet<_> = new.iter().map(|(topic, _)| topic.clone()).collect();
        let topics: Vec<_> = topics.into_iter().collect();
        let (cluster, committed) = loop {
            // The ids come first. So a commit of a deleted topic never gets the id of its successor.
            let found = async {
                let cluster =
                    self.kafka.running()?.metadata.refresh(&topics, self.kafka.deadline(), 0).await?;
                Ok((cluster, self.coordinator.commits_with_epochs(Some(&new), true).await?))
            };
            match found.await {
                Ok(found) => break found,
                Err(error) => retries.back_off(error).await?,
            }
        };
        let with_progress = |pair: (Arc<str>, i32)| {
            let start =
                committed.get(&pair).map(|(commit, epoch)| Position { offset: commit.offset, epoch: *epoch });
            let progress = Arc::new(Progress::new(start));
            if let Some(Ok(topic)) = cluster.topics.get(&pair.0) {
                progress.name_topic(topic.id);
            }
            (Key { topic: pair.0, partition: pair.1 }, progress)
        };
        let new: Vec<_> = new.into_iter().map(with_progress).collect();
        self.owned.lock().extend(new.iter().cloned());
        self.mailbox.send(Notice::Assign(new));
        Ok(())
    }

    /// Hands over all other partitions: waits for the reader, and commits.
    pub(super) async fn keep_only(&self, kept: &BTreeSet<Key>) {
        let others: Vec<Key> = self.owned().difference(kept).cloned().collect();
        if others.is_empty() {
            return;
        }
        let (stop, stopped) = oneshot::channel();
        self.mailbox.send(Notice::Revoke(others, stop));
        let _ = stopped.await;
        // With KIP-848, a heartbeat can raise the epoch while the commit is under way. A failure is logged.
        let _ = self.commit_last(self.config.protocol == GroupProtocol::Consumer).await;
        self.owned.lock().retain(|key, _| kept.contains(key));
    }

    /// Drops all partitions without a commit, because they may belong to others by now.
    pub(super) fn lose(&self, why: &dyn std::fmt::Display) {
        let lost = mem::take(&mut *self.owned.lock());
        if !lost.is_empty() {
            lost.values().for_each(|progress| progress.revoke());
            self.mailbox.send(Notice::Lost);
            let warn = || tracing::warn!(group = %self.coordinator.group(), "the member has lost its partitions: {why}");
            self.health.lock().loss_log.say(Instant::now(), warn);
        }
    }

    /// Waits before an expelled member joins again. The pause grows if this keeps happening, because each join
    /// disturbs the whole group.
    pub(super) async fn pause_after_expulsion(&self) {
        let recent = self.health.lock().expelled.filter(|(at, _)| at.elapsed() < RECENT_EXPULSION);
        let times = recent.map_or(1, |(_, times)| times.saturating_add(1));
        self.health.lock().expelled = Some((Instant::now(), times));
        sleep(self.coordinator.backoff(times)).await;
    }

    /// Notes that the coordinator knew the member at this time.
    pub(super) fn confirm(&self, at: Instant) {
        self.health.lock().confirmed_at = Some(at);
    }

    /// Completes when the session has expired. The member has then lost its partitions.
    pub(super) async fn until_expired(&self) {
        let ends_at =
            || self.health.lock().confirmed_at.unwrap_or_else(Instant::now) + self.config.session_timeout;
        while Instant::now() < ends_at() {
            sleep_until(ends_at()).await;
        }
        self.lose(&"the coordinator did not respond within session_timeout");
    }

    /// Commits at the interval.
    async fn commit_regularly(&self) -> Infallible {
        if !self.config.auto_commit {
            pending::<()>().await;
        }
        let mut retries = self.retries("committing");
        loop {
            sleep(self.config.commit_interval).await;
            match self.commit(false, None).await {
                Ok(()) => retries.succeeded(),
                // A rebalance is under way, or the next heartbeat finds out more.
                Err(error) if error.kind() == ErrorKind::Fenced => {}
                Err(error) => retries.report(error),
            }
        }
    }

    /// Commits when the program asks for it. The deadline of a call also covers its wait for an automatic commit.
    async fn answer_calls(&self, mut calls: mpsc::Receiver<CommitCall>) -> Infallible {
        while let Some(CommitCall { chosen, deadline, answer }) = calls.recv().await {
            let _ = answer.send(self.commit_on_call(chosen.as_ref(), deadline).await);
        }
        pending().await
    }

    async fn commit_on_call(&self, chosen: Option<&Chosen>, deadline: Instant) -> Result<(), Error> {
        if let Some(chosen) = chosen {
            check_owned(chosen)?;
            chosen.values().for_each(|(offset, reporter)| reporter.choose(*offset));
        }
        self.coordinator.retry(deadline, || self.commit(true, chosen)).await
    }

    /// Commits before partitions go to another member.
    async fn commit_last(&self, awaits_rebalance: bool) -> Result<(), Error> {
        if !self.config.auto_commit {
            return Ok(());
        }
        let committed = self
            .coordinator
            .retry(Instant::now() + LAST_COMMIT, || self.commit(awaits_rebalance, None))
            .await;
        committed.inspect_err(|error| {
            let warn =
                || tracing::warn!(%error, "the last commit failed, so the next owner reads records again");
            self.health.lock().last_commit_log.say(Instant::now(), warn);
        })
    }

    /// Tries once to commit the chosen offsets, or all acknowledged records. An outdated generation is `Fenced`, or with `awaits_rebalance` a
    /// temporary error.
    async fn commit(&self, awaits_rebalance: bool, chosen: Option<&Chosen>) -> Result<(), Error> {
        let _turn = self.committing.lock().await;
        let topics: Vec<_> = match chosen {
            None => (self.owned.lock().iter())
                .filter(|(_, progress)| progress.to_commit().is_some())
                .map(|(key, progress)| (key.topic.clone(), progress.log().topic_id))
                .collect(),
            Some(chosen) => chosen.iter().map(|(key, (_, it))| (key.0.clone(), it.log().topic_id)).collect(),
        };
        let ids = TopicIds::for_commit(&self.coordinator, &topics).await?;
        // The member may have lost partitions meanwhile, so it takes the offsets only now. Each log comes before its offset.
        let mut all: Vec<_> = match chosen {
            None => (self.owned.lock().iter())
                .filter_map(|(key, it)| Some((key.to_pair(), it.log(), it.begin_commit()?, it.clone())))
                .collect(),
            Some(chosen) => {
                let due = |(key, (offset, it)): (&(Arc<str>, i32), &(i64, Reporter))| {
                    (key.clone(), it.log(), *offset, it.begin_commit())
                };
                let all = chosen.iter().map(due).collect();
                check_owned(chosen)?;
                all
            }
        };
        let mut topic_result = Ok(());
        all.retain(|((topic, _), log, ..)| match ids.check(topic, log.topic_id) {
            Some(Err(error)) => {
                topic_result = Err(error);
                false
            }
            checked => checked.is_some(),
        });
        let all = all.into_iter().map(|(key, log, offset, progress)| ((key, offset), (progress, log)));
        let (offsets, progresses): (ByPartition<i64>, Vec<_>) = all.unzip();
        let result = self.send_commit(&offsets, progresses, &ids, awaits_rebalance).await;
        let is_gone =
            |it: &Result<(), Error>| it.as_ref().is_err_and(|it| it.kind() == ErrorKind::UnknownTopic);
        if is_gone(&result) || is_gone(&topic_result) {
            // A reader with a backlog does not fetch, so this is how it finds the new topic. The metadata task logs failures.
            let deadline = Instant::now() + MISSING_TOPIC_CHECK;
            let names: Vec<_> = topics.into_iter().map(|(name, _)| name).collect();
            let _ = self.kafka.running()?.metadata.refresh(&names, deadline, 0).await;
        }
        result.and(topic_result)
    }

    /// `progresses` has an entry for each offset, with the log that the offset belongs to.
    async fn send_commit(
        &self,
        offsets: &ByPartition<i64>,
        progresses: Vec<(Arc<Progress>, LogVersion)>,
        ids: &TopicIds,
        awaits_rebalance: bool,
    ) -> Result<(), Error> {
        if offsets.is_empty() {
            return Ok(());
        }
        let epochs: ByPartition<i32> = offsets
            .iter()
            .zip(&progresses)
            .filter_map(|((key, offset), (progress, _))| Some((key.clone(), progress.epoch_at(*offset)?)))
            .collect();
        let by_name =
            offsets.keys().zip(&progresses).map(|(key, (_, log))| (key.0.clone(), log.topic_id)).collect();
        let ids = CommitIds { by_name, are_required: ids.are_unchecked };
        let codes = self.coordinator.commit_with_epochs(&self.identity(), offsets, &epochs, &ids).await?;
        let mut result = Ok(());
        for (((key, offset), (progress, log)), code) in
            offsets.iter().zip(progresses).zip(codes.into_values())
        {
            match code {
                ErrorCode::NONE if progress.log().changes == log.changes => progress.set_committed(*offset),
                ErrorCode::NONE => {}
                _ if result.is_err() => {}
                ErrorCode::REBALANCE_IN_PROGRESS
                | ErrorCode::ILLEGAL_GENERATION
                | ErrorCode::STALE_MEMBER_EPOCH => {
                    let kind = if awaits_rebalance { ErrorKind::Retriable } else { ErrorKind::Fenced };
                    result = Err(Error::because(
                        kind,
                        "the group is rebalancing",
                        self.coordinator.commit_refusal(&key.0, key.1, code),
                    ));
                }
                _ => result = Err(self.coordinator.commit_refusal(&key.0, key.1, code)),
            }
        }
        result
    }

    /// The error for a code in the response to `R`. It is of kind `Config` if only other settings can help.
    pub(super) fn refusal<R: Request>(&self, code: ErrorCode, reason: Option<&str>) -> Error {
        let refusal = self.coordinator.refusal::<R>(code, reason);
        let (kind, advice) = match code {
            ErrorCode::FENCED_INSTANCE_ID => {
                (ErrorKind::Fenced, "another member has the same group_instance_id")
            }
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL => {
                (ErrorKind::Config, "the other members have none of these assignors")
            }
            ErrorCode::INVALID_SESSION_TIMEOUT => {
                (ErrorKind::Config, "the broker does not allow this session_timeout")
            }
            ErrorCode::UNSUPPORTED_ASSIGNOR => {
                (ErrorKind::Config, "the broker does not have this remote_assignor")
            }
            ErrorCode::INVALID_GROUP_ID | ErrorCode::INVALID_REQUEST => {
                (ErrorKind::Config, "a setting of the member is invalid")
            }
            _ => return refusal,
        };
        Error::because(kind, advice, refusal)
    }

    pub(super) fn retries(&self, doing: &'static str) -> Retries<'_> {
        Retries { member: self, doing, failures: 0, reported: None, log: FailureLog::default() }
    }

    /// The connection for requests that wait for the other members.
    pub(super) fn rebalance_connection(&self) -> Purpose {
        Purpose::Rebalance(self.number, self.config.max_poll_interval)
    }

    pub(super) fn disconnect(&self, purpose: Purpose) {
        if let Ok(running) = self.kafka.running() {
            running.pool.forget(purpose);
        }
    }
}

impl Retries<'_> {
    /// Waits before the next attempt.
    ///
    /// # Errors
    /// The same error, if it ends the member. Wrong credentials do that only before the first join, where they are most
    /// likely a mistake in the settings.
    pub(super) async fn back_off(&mut self, error: Error) -> Result<(), Error> {
        match error.kind() {
            ErrorKind::Config | ErrorKind::Fenced | ErrorKind::UnsupportedVersion | ErrorKind::Closed => {
                return Err(error);
            }
            ErrorKind::Auth if self.member.health.lock().confirmed_at.is_none() => return Err(error),
            _ => self.report(error),
        }
        sleep(self.member.coordinator.backoff(self.failures)).await;
        Ok(())
    }

    /// Logs a failure, and tells the reader if a person must probably act. Both happen once until the next success.
    pub(super) fn report(&mut self, error: Error) {
        /// Coordinators move and load without anything being wrong.
        const QUIET_FAILURES: u32 = 3;
        self.failures = self.failures.saturating_add(1);
        if self.failures > QUIET_FAILURES || !is_temporary(&error) {
            let group = self.member.coordinator.group();
            self.log
                .fails(Instant::now(), || tracing::warn!(%group, %error, "{} failed; retrying", self.doing));
        }
        // The member joins a new cluster by itself.
        if !is_temporary(&error)
            && !is_replaced(&error)
            && self.reported.replace(error.kind()) != Some(error.kind())
        {
            self.member.mailbox.send(Notice::Retrying(error));
        }
    }

    pub(super) fn succeeded(&mut self) {
        self.failures = 0;
        self.reported = None;
        self.log.is_over(
            || tracing::info!(group = %self.member.coordinator.group(), "{} works again", self.doing),
        );
    }
}

/// A setting's time in the protocol.
pub(super) fn millis(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}
