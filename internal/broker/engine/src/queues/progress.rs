//! How far a share group has come. Any broker can tell, because the leaders note the ends of their logs in the rows. But only a
//! leader knows the locks, and the offsets that have no job.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_coordinator::share::Counts;
use ottla_health::lag::records_behind;
use ottla_operator::LastError;
use ottla_records::{LogId, Offset, TimestampMs, TopicId};
use ottla_storage::{
    OffsetKey, PeerService, QueueChange, Shard, ShareKey, ShareRow, StateStoreError,
    gaps::{Gaps, gaps_of},
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;

use super::table::Queues;
use crate::{Controller, Topic, groups::share_rows, services::periodic, topics::read::Isolation};

/// How often the logs are noted between two searches for topics.
const ROUNDS: u128 = periodic::QUEUE_TOPICS.as_millis() / periodic::QUEUE_LOG_ENDS.as_millis();
/// The start of a call between brokers for [`LeaderProgress`]. The group's id follows.
pub(crate) const PROGRESS_CALL: &[u8] = b"queue progress ";
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// A share group in one partition.
#[derive(Clone, Debug)]
pub struct Progress {
    pub topic: Arc<Topic>,
    pub partition: i32,
    /// All records before this offset are finished.
    pub start: Offset,
    /// How many later records are finished too.
    pub finished_ahead: i64,
    /// The number of unfinished jobs, or an upper bound. `None` until the leader has noted its log.
    pub lag: Option<i64>,
    /// How many of them members hold. `None` if another broker leads the partition.
    pub in_flight: Option<i64>,
    /// Since when the group has read the partition without a reset, by the clock of a broker.
    pub since: Option<TimestampMs>,
    /// The outcomes since the last reset. `None` if the row does not have them.
    pub outcomes: Option<Counts>,
    /// How many jobs wait for their next attempt. `None` if the row cannot be read.
    pub in_backoff: Option<i64>,
    /// Whether the leader is known to serve HTTP workers of the group. They are no members.
    pub has_http_workers: bool,
    /// Whether the leader is known to pause the retries of the group.
    pub is_paused: bool,
    /// While a leader pauses the retries, its first partition of each topic has the last error there.
    last_error: Option<LastError>,
    /// The partition's part of the failures that suggest an outage.
    failures: i64,
}

/// The part of [`Progress`] that the leader knows best.
#[derive(Deserialize, Serialize)]
struct LeaderProgress {
    log: u64,
    lag: Option<i64>,
    in_flight: i64,
    has_http_workers: bool,
    is_paused: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_error: Option<LastError>,
}

/// The last error of a queue that fails. An error may quote its job, so only the topics that the user `may_read` count.
pub fn last_error(progress: &[Progress], may_read: &dyn Fn(&str) -> bool) -> Option<LastError> {
    let is_failing = progress.iter().any(Progress::is_failing);
    let errors = progress.iter().filter_map(|it| it.last_error.as_ref().filter(|_| may_read(&it.topic.name)));
    errors.max_by_key(|it| it.time).filter(|_| is_failing).cloned()
}

impl Progress {
    /// Whether jobs wait because the leader pauses the retries.
    pub fn is_failing(&self) -> bool {
        self.is_paused && self.lag != Some(0)
    }

    fn log(&self) -> LogId {
        self.topic.partitions[self.partition as usize].id()
    }
}

impl Queues {
    /// The partitions that a share group has begun, sorted by the ids of their topics.
    pub async fn progress(&self, group: &str) -> Result<Vec<Progress>, StateStoreError> {
        // The empty name belongs to schedules.
        let rows = if group.is_empty() {
            Vec::new()
        } else {
            self.context.env.storage.groups().shares(group, None).await?
        };
        let settings = self.context.env.live_settings.queue_settings(group);
        let mut all = Vec::new();
        for row in &rows {
            all.extend(self.progress_of(row, settings.isolation).await);
        }
        let led = all.iter().filter(|it| it.in_flight.is_some());
        let is_paused = settings.rules.pauses_at(led.map(|it| it.failures).fold(0, i64::saturating_add));
        all.iter_mut().for_each(|it| it.is_paused = is_paused && it.in_flight.is_some());
        for of_topic in all.chunk_by_mut(|one, other| one.topic.id == other.topic.id) {
            if let Some(it) = of_topic.iter_mut().find(|it| it.is_paused) {
                let key = ShareKey { group: group.into(), partition: it.topic.offset_key(it.partition) };
                it.last_error = self.context.last_errors.get(&key);
            }
        }
        Ok(all)
    }

    /// Like [`progress`](Self::progress), with the figures of the other leaders that answer in time.
    pub async fn progress_from_leaders(&self, group: &str) -> Result<Vec<Progress>, StateStoreError> {
        let mut all = self.progress(group).await?;
        let ownership = &self.context.env.ownership;
        let view = ownership.view();
        let body = Bytes::from([PROGRESS_CALL, group.as_bytes()].concat());
        let foreign = all.iter().filter(|it| it.in_flight.is_none());
        let leaders = BTreeSet::from_iter(foreign.filter_map(|it| view.leader(Shard::of_log(it.log())).node));
        let ask = |node| ownership.peers().ask(node, PeerService::Engine, body.clone(), CALL_TIMEOUT);
        let answers = join_all(Vec::from_iter(leaders.into_iter().map(ask))).await;
        let mut told = BTreeMap::new();
        for answer in answers.into_iter().flatten() {
            let partitions: Vec<LeaderProgress> = serde_json::from_slice(&answer).unwrap_or_default();
            told.extend(partitions.into_iter().map(|it| (it.log, it)));
        }
        for it in &mut all {
            if let Some(leader) = told.get(&it.log().0) {
                it.lag = leader.lag;
                it.in_flight = Some(leader.in_flight);
                it.has_http_workers = leader.has_http_workers;
                it.is_paused = leader.is_paused;
                it.last_error.clone_from(&leader.last_error);
            }
        }
        Ok(all)
    }

    /// Answers a [`PROGRESS_CALL`].
    pub(crate) async fn answer_progress(&self, group: &[u8]) -> Bytes {
        let all = self.progress(&String::from_utf8_lossy(group)).await.unwrap_or_default();
        let led = |it: &Progress| {
            let Progress { lag, in_flight, has_http_workers, is_paused, .. } = *it;
            let last_error = it.last_error.clone();
            Some(LeaderProgress {
                log: it.log().0,
                lag,
                in_flight: in_flight?,
                has_http_workers,
                is_paused,
                last_error,
            })
        };
        json!(Vec::from_iter(all.iter().filter_map(led))).to_string().into()
    }

    async fn progress_of(&self, row: &ShareRow, isolation: Isolation) -> Option<Progress> {
        let (topic, partition) = (
            self.context.catalog.topics().with_id(row.key.partition.topic)?.clone(),
            row.key.partition.partition.0,
        );
        let log = topic.partition(partition)?;
        let bounds = log.bounds();
        let is_led = bounds.high_watermark.0 >= 0 && self.context.env.ownership.leads(log);
        let (first, end) = if is_led { (bounds.log_start, bounds.high_watermark) } else { row.log };
        let queue = self.table.lock().get(&row.key).cloned();
        let held = queue.and_then(|queue| queue.with(|it| it.window.held()).ok());
        let mut finished = row.start.0.saturating_add(row.finished);
        let mut in_backoff = None;
        let mut failures = 0;
        let gaps = gaps_of(&**log);
        let mut finished_ahead = row.finished;
        if let Some(mut window) = share_rows::decode(row, &*self.context.env.clock) {
            failures = window.history().failures;
            share_rows::delete_before(&mut window, first, &gaps);
            finished_ahead = (window.finished() - gaps.skipped(window.start()..window.end())).max(0);
            finished = window.start() + window.finished();
            in_backoff = Some(window.waiting());
            let unfetched = window.end().max(first.0)..end.0;
            let mut empty = gaps.skipped(unfetched.clone());
            if is_led {
                // That count includes the gaps that it has reached.
                empty = empty.max(self.empty_offsets.count(&row.key.group, log, unfetched, isolation).await);
            }
            finished += empty;
        }
        let lag = (end.0 >= 0).then(|| records_behind(finished, first.0..end.0, &Gaps::NONE));
        Some(Progress {
            topic,
            partition,
            start: row.start.max(first),
            finished_ahead,
            lag,
            since: share_rows::origin_of(row).map(|it| it.time).filter(|it| *it != TimestampMs::NONE),
            in_flight: is_led.then(|| held.unwrap_or(0)),
            outcomes: share_rows::counts_of(row, first, &gaps),
            in_backoff,
            has_http_workers: self.has_http_workers(&row.key.group),
            is_paused: false,
            last_error: None,
            failures,
        })
    }

    /// Deletes the rows of deleted topics. In a cluster, it also notes how the logs grow. Never returns.
    pub(crate) async fn follow_shared_topics(&self, controller: &Arc<Controller>) {
        let mut changes = self.context.catalog.topic_changes();
        let mut noted = BTreeMap::new();
        let is_alone = self.context.env.ownership.owns_all_shards();
        loop {
            let topics = self.shared_topics(controller).await.unwrap_or_default();
            for _ in 0..ROUNDS {
                sleep(periodic::QUEUE_LOG_ENDS).await;
                if !is_alone {
                    self.note_logs(&topics, &mut noted).await;
                }
            }
            noted.clear();
            if is_alone {
                let _ = changes.changed().await;
            }
        }
    }

    async fn shared_topics(&self, controller: &Arc<Controller>) -> Result<Vec<TopicId>, StateStoreError> {
        let store = self.context.env.storage.groups();
        let found = store.shared_topics().await?;
        let gone = || {
            Vec::from_iter(found.iter().filter(|id| self.context.catalog.topics().with_id(**id).is_none()))
        };
        if !gone().is_empty() {
            // A topic exists before it has rows. So if it is still missing after this, it has been deleted.
            controller.catch_up().await?;
            let forget = |id: &TopicId| QueueChange::Forget { group: None, topic: Some(*id) };
            store.change_queues(gone().into_iter().map(forget).collect()).await?;
        }
        Ok(found)
    }

    async fn note_logs(&self, ids: &[TopicId], noted: &mut BTreeMap<OffsetKey, (Offset, Offset)>) {
        let topics = self.context.catalog.topics();
        let mut changes = Vec::new();
        for topic in ids.iter().filter_map(|id| topics.with_id(*id)) {
            for (index, log) in
                (0..).zip(&topic.partitions).filter(|(_, log)| self.context.env.ownership.leads(log))
            {
                let bounds = log.bounds();
                let at = topic.offset_key(index);
                let log = (bounds.log_start, bounds.high_watermark);
                if log.1.0 >= 0 && noted.insert(at, log) != Some(log) {
                    changes.push(QueueChange::NoteLog(at, log));
                }
            }
        }
        if !changes.is_empty() && self.context.env.storage.groups().change_queues(changes).await.is_err() {
            noted.clear();
        }
    }
}
