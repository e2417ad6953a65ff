//! Tells which broker serves each log, group and transaction, and follows the changes that other brokers make.
//!
//! A broker that runs alone is a cluster of one, and owns all shards. So protocol adapters use these functions for both.
//!
//! Every broker has all topics, settings, users and permissions in memory. Any broker may change them in the store. The
//! others notice a new version, and read what has changed.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_lean::{SortedMap, boxed, task::spawn};
use ottla_records::LeaderEpoch;
use ottla_storage::{
    Cluster, ClusterView, Leader, Log, Node, PeerCall, PeerService, SHARDS, Shard, StateStoreError, Tenure,
    TopicRow, TopicState,
};
use tokio::{sync::watch, time::timeout};

use crate::{
    broker::Broker,
    configurations::{CHECK_INTERVAL, ConfigurationWatch},
    settings::{BrokerSettings, TopicSettings},
    topics::{Topic, Topics},
};

/// How long a request waits for the topics that other brokers have just created.
const NEW_TOPICS_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long the deletion of a topic waits for the other brokers. One of them may be frozen.
const OTHER_BROKERS_WAIT_MAX: Duration = Duration::from_secs(2);
/// The call that asks another broker to catch up. All other calls of the engine are an operator's.
const CATCH_UP: &str = "catch up";

/// The data directory or the bucket.
#[derive(Debug)]
pub struct LogDir {
    pub name: String,
    /// `None` for a bucket, like `free_bytes`.
    pub total_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
}

/// The view of a broker that runs alone.
pub(crate) fn view_of_one(settings: &BrokerSettings, epoch: LeaderEpoch) -> ClusterView {
    let node = Node { id: settings.node_id, zone: settings.cluster.zone.clone(), endpoints: Vec::new() };
    let leaders = vec![Leader { node: Some(node.id), epoch }; SHARDS];
    ClusterView { nodes: vec![node], leaders, ..ClusterView::default() }
}

/// Notices which shards a broker has gained.
pub(crate) struct ShardWatch {
    changes: Option<watch::Receiver<Arc<ClusterView>>>,
    /// The epoch in which the broker was last seen to serve each shard.
    epochs: Vec<Option<LeaderEpoch>>,
}

impl ShardWatch {
    pub(crate) fn new(broker: &Broker) -> Self {
        let mut changes = broker.cluster().map(Cluster::changes);
        changes.iter_mut().for_each(watch::Receiver::mark_changed);
        Self { changes, epochs: Vec::new() }
    }

    /// Waits until a tenure may have begun or ended. Outside a cluster, that is never.
    pub(crate) async fn changed(&mut self) {
        if let Some(changes) = &mut self.changes
            && changes.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    /// If the broker has gained shards since the last call, returns a test for the names in them.
    pub(crate) fn gained(&mut self, broker: &Broker) -> Option<impl Fn(&str) -> bool + use<>> {
        let cluster = broker.cluster().filter(|cluster| broker.is_in_step(*cluster))?;
        let before =
            std::mem::replace(&mut self.epochs, Shard::all().map(|shard| cluster.epoch(shard)).collect());
        let is_new =
            |(index, epoch): (usize, &Option<_>)| epoch.is_some() && before.get(index) != Some(epoch);
        let gained = Vec::from_iter(self.epochs.iter().enumerate().map(is_new));
        gained.contains(&true).then_some(move |name: &str| gained[Shard::of_name(name).index()])
    }
}

impl Broker {
    /// The cluster, unless this broker runs alone.
    pub fn cluster(&self) -> Option<&dyn Cluster> {
        self.storage().cluster()
    }

    /// The brokers, and the leader of each shard.
    pub fn view(&self) -> Arc<ClusterView> {
        self.cluster().map_or_else(|| self.view_of_one.clone(), Cluster::view)
    }

    /// Groups the brokers that may serve readers by zone, from their ids and zones. Also returns how many replicas each partition
    /// must show at least. A broker of version 0.2.0 would show other replicas, so only leaders serve readers while one runs.
    pub fn reading_zones<'a>(
        &self,
        brokers: impl Iterator<Item = (i32, Option<&'a str>)>,
    ) -> Option<(SortedMap<String, Vec<i32>>, usize)> {
        let (mut by_zone, settings) = (SortedMap::<String, Vec<i32>>::new(), self.settings());
        let cluster = self.cluster().filter(|_| settings.cluster.reads_in_zone)?;
        for (node, zone) in brokers {
            if node != settings.node_id && !cluster.answers_calls(node) {
                return None;
            }
            if let Some(zone) = zone {
                by_zone.entry(zone.into()).or_default().push(node);
            }
        }
        let least_replicas = if settings.cluster.has_replica_in_each_zone { by_zone.len() } else { 0 };
        (by_zone.len() > 1).then_some((by_zone, least_replicas))
    }

    /// The place of the records.
    ///
    /// # Errors
    /// If the file system does not tell its size.
    pub fn log_dir(&self) -> io::Result<LogDir> {
        if self.cluster().is_some() {
            let name = self.settings().cluster.bucket.as_deref().unwrap_or("database").into();
            return Ok(LogDir { name, total_bytes: None, free_bytes: None });
        }
        let dir = self.storage().data_dir()?;
        let name = dir.path.to_string_lossy().into();
        // A quota or the storage's reserve can refuse records although the file system reports room.
        let free_bytes = if self.storage().metrics().is_disk_full { 0 } else { dir.free_bytes };
        Ok(LogDir { name, total_bytes: Some(dir.total_bytes), free_bytes: Some(free_bytes) })
    }

    /// The leader epoch of a shard, if this broker serves it.
    pub fn epoch(&self, shard: Shard) -> Option<LeaderEpoch> {
        self.cluster().map_or_else(|| Some(self.leader_epoch()), |cluster| cluster.epoch(shard))
    }

    /// Whether clients take this broker for the leader of shards that it does not serve yet.
    pub fn is_loading(&self) -> bool {
        let (view, me) = (self.view(), Some(self.settings().node_id));
        Shard::all().any(|shard| view.leader(shard).node == me && self.epoch(shard).is_none())
    }

    /// Whether a client that asks each broker for its groups or transactions could miss some. No broker lists those of a
    /// shard that is loading or has no owner.
    pub fn has_incomplete_lists(&self) -> bool {
        self.view().leaders.iter().any(|leader| leader.node.is_none()) || self.is_loading()
    }

    /// The leader epoch of a log, if this broker leads it.
    pub fn leader_epoch_of(&self, log: &Arc<dyn Log>) -> Option<LeaderEpoch> {
        match self.cluster() {
            Some(cluster) => cluster.epoch(Shard::of_log(log.id())),
            None => Some(self.leader_epoch()),
        }
    }

    /// Whether this broker leads a log. It knows the offsets and the size of no other.
    pub fn leads(&self, log: &Arc<dyn Log>) -> bool {
        self.leader_epoch_of(log).is_some()
    }

    /// Whether this broker leads all partitions of a topic.
    pub fn leads_all(&self, topic: &Topic) -> bool {
        self.cluster().is_none() || topic.partitions.iter().all(|log| self.leads(log))
    }

    /// Whether this broker coordinates the group or the transactional id with this name.
    pub fn coordinates(&self, name: &str) -> bool {
        self.tenure(name).is_some()
    }

    /// Whether the broker owns all shards from its start to its end.
    pub(crate) fn owns_all_shards(&self) -> bool {
        self.cluster().is_none()
    }

    /// The right to coordinate a group or a transactional id, if this broker has it.
    pub(crate) fn tenure(&self, name: &str) -> Option<Tenure> {
        match self.cluster() {
            Some(cluster) => cluster.tenure(Shard::of_name(name)).filter(|_| self.is_in_step(cluster)),
            None => Some(Tenure::default()),
        }
    }

    /// Whether the broker knows the current leaders, topics and permissions. Otherwise it must not answer clients.
    pub fn is_in_touch(&self) -> bool {
        self.cluster().is_none_or(|cluster| !cluster.view().is_outdated && self.is_in_step(cluster))
    }

    /// Whether the broker has read all topics since it last joined. Until then, it could deny offsets that a group has.
    fn is_in_step(&self, cluster: &dyn Cluster) -> bool {
        self.followed.lock().incarnation == cluster.view().versions.incarnation
    }

    /// Whether `lacks` misses a topic or a partition that another broker may have just created.
    pub fn may_lack_topics(&self, lacks: impl FnOnce(&Topics) -> bool) -> bool {
        self.cluster().is_some() && lacks(&self.topics())
    }

    /// Catches up if the broker [may lack topics](Self::may_lack_topics), but does not wait long. A producer's batches must wait
    /// for this: if only the first were refused, the next could overtake it.
    pub async fn look_for_topics(self: &Arc<Self>, lacks: impl FnOnce(&Topics) -> bool) {
        if self.may_lack_topics(lacks) {
            self.catch_up_briefly().await;
        }
    }

    #[boxed]
    async fn catch_up_briefly(self: &Arc<Self>) {
        let _ = timeout(NEW_TOPICS_WAIT_MAX, self.catch_up()).await;
    }

    /// Adopts all changes that other brokers have completed before this call.
    #[boxed]
    pub async fn catch_up(self: &Arc<Self>) -> Result<(), StateStoreError> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        let current = cluster.versions().await?;
        if current == *self.followed.lock() {
            return Ok(());
        }
        self.change_topics(async |broker| broker.follow().await).await?
    }

    /// Waits until the other brokers have caught up, but does not wait long.
    pub(crate) async fn let_others_catch_up(&self) {
        let Some(cluster) = self.cluster() else { return };
        let (view, own) = (cluster.view(), self.settings().node_id);
        let ask =
            |node: &Node| cluster.ask(node.id, PeerService::Engine, CATCH_UP.into(), OTHER_BROKERS_WAIT_MAX);
        let calls = Vec::from_iter(view.nodes.iter().filter(|node| node.id != own).map(ask));
        join_all(calls).await;
    }

    /// Answers the calls of other brokers, until the storage closes.
    async fn answer_peers(self: &Arc<Self>) {
        let Some(mut calls) = self.cluster().map(|it| it.serve(PeerService::Engine)) else { return };
        while let Some(PeerCall { body, answer, .. }) = calls.recv().await {
            let broker = self.clone();
            spawn(async move {
                if body != CATCH_UP {
                    let _ = answer.send(broker.answer_passed_call(&body).await);
                } else if broker.catch_up().await.is_ok() {
                    let _ = answer.send(Bytes::new());
                }
            });
        }
    }

    /// Keeps the broker in step with its cluster. It must run as long as the broker serves clients, and never returns.
    #[boxed]
    pub async fn follow_cluster(self: Arc<Self>) {
        let following = async {
            let (mut watch, mut configurations) = (ShardWatch::new(&self), ConfigurationWatch::default());
            // This never ends outside a cluster.
            watch.changed().await;
            loop {
                let is_behind = |cluster: &dyn Cluster| cluster.view().versions != *self.followed.lock();
                if self.cluster().is_some_and(is_behind)
                    && let Err(error) = self.catch_up().await
                {
                    self.failed("reading the changes of other brokers", &error);
                }
                configurations.check(&self).await;
                let _ = timeout(CHECK_INTERVAL, watch.changed()).await;
            }
        };
        tokio::join!(following, self.follow_transactions(), self.answer_peers());
    }

    /// Reads the changes of other brokers. The caller must hold [`changing`](Self::changing).
    pub(crate) async fn follow(&self) -> Result<(), StateStoreError> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        let (current, seen) = (cluster.versions().await?, *self.followed.lock());
        let is_new_incarnation = current.incarnation != seen.incarnation;
        if is_new_incarnation || current.settings != seen.settings {
            self.reload_settings().await?;
        }
        if is_new_incarnation || current.security != seen.security {
            // A broker that cannot read the rows would go on with permissions that were taken away.
            let rows = self.storage().security().load_security().await?;
            let removed =
                self.security.replace(rows).inspect_err(|error| cluster.fail(&error.to_string()))?;
            self.disconnect_users(&removed);
            self.announce_topic_change();
            self.report_followed_security().await?;
        }
        if is_new_incarnation {
            self.adopt_topics(self.storage().topics().load().await?, true);
        } else if current.topics != seen.topics {
            self.adopt_topics(self.storage().topics().changed_since(seen.topics).await?, false);
        }
        if is_new_incarnation || current.schemas != seen.schemas {
            self.registry().follow().await?;
        }
        *self.followed.lock() = current;
        if is_new_incarnation {
            // Groups and transactions have waited for this.
            self.announce_topic_change();
        }
        Ok(())
    }

    /// Makes the topics in memory match these rows. If they are `complete`, all other topics are deleted.
    fn adopt_topics(&self, rows: Vec<TopicRow>, complete: bool) {
        let known = self.topics();
        let (live, deleted): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row.state == TopicState::Live);
        let mut gone = Vec::from_iter(deleted.iter().filter_map(|row| known.with_id(row.id).cloned()));
        if complete {
            let ids: std::collections::HashSet<_> = live.iter().map(|row| row.id).collect();
            gone = known.all().filter(|topic| !ids.contains(&topic.id)).cloned().collect();
        }
        let changed = Vec::from_iter(live.into_iter().filter_map(|row| self.adopt_topic(&known, row)));
        drop(known);
        if gone.is_empty() && changed.is_empty() {
            return;
        }
        self.publish(|topics| {
            // A new topic may have the name of a deleted one.
            gone.iter().for_each(|topic| topics.remove(topic.id));
            topics.insert(changed);
        });
        gone.iter().for_each(|topic| self.forget_topic(&topic.name));
        // In a cluster, this only drops the logs from memory.
        gone.iter().flat_map(|topic| &topic.partitions).for_each(|log| drop(self.storage().delete_log(log)));
    }

    /// The topic of a row, unless the known one is the same.
    fn adopt_topic(&self, known: &Topics, row: TopicRow) -> Option<Arc<Topic>> {
        // A newer broker may have stored a setting that this one does not know. The others must still count.
        let stored = row.settings.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
        let valid = stored.filter(|setting| TopicSettings::validate([*setting]).is_ok());
        let given = TopicSettings::validate(valid)
            .inspect_err(|error| self.task_failed("reading the settings of a topic", error))
            .ok()?;
        let Some(topic) = known.with_id(row.id) else {
            return Some(Arc::new(Topic::open(self.storage(), &self.settings(), row, given)));
        };
        if given == topic.given && row.logs.iter().copied().eq(topic.partitions.iter().map(|log| log.id())) {
            return None;
        }
        let settings = given.resolve(&self.settings());
        let partition = |(index, id)| {
            let own = settings.log_settings(&topic.name, index, id);
            match topic.partitions.get(index).filter(|log| log.id() == id) {
                Some(log) => {
                    log.set_settings(own);
                    log.clone()
                }
                None => self.storage().open_log(id, own),
            }
        };
        let partitions = row.logs.into_iter().enumerate().map(partition).collect();
        Some(Arc::new(Topic { given, settings, partitions, ..topic.clone_parts() }))
    }
}
