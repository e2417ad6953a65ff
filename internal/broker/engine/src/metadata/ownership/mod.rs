//! Tells which broker serves each log, group and transaction.
//!
//! A broker that runs alone is a cluster of one: see `alone.rs`. So the protocols use the same calls for both. The functions that
//! run for each request return early on such a broker, so they take no lock.

mod alone;

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_records::{LeaderEpoch, Offset};
use ottla_storage::{
    AppendError, BoxFuture, Cluster, ClusterView, Log, LogProducers, Node, PeerService, Shard, Storage,
    Tenure, Versions,
};
use parking_lot::Mutex;
use tokio::sync::watch;

use self::alone::Alone;
use crate::{LiveSettings, Topic, settings::BrokerSettings};

/// How long a change of a topic waits for the other brokers. One of them may be frozen.
const OTHER_BROKERS_WAIT_MAX: Duration = Duration::from_secs(2);
/// The call that asks another broker to catch up.
pub(crate) const CATCH_UP: &str = "catch up";
/// The call with which a broker of 0.6.0 asks whether this one knows `retention.wait.for.groups`. An empty answer means yes.
pub(crate) const AWAITS_GROUPS: &str = "awaits groups";
/// The call that asks whether a broker knows `errors.deadletterqueue.source.topics`, which release 0.6 lacks.
pub(crate) const PROTECTS_LETTERS: &str = "protects letters";
/// The same for the note of disconnected users, which release 0.6 ignores.
pub(crate) const ENDS_LOGINS: &str = "ends logins";

/// The data directory or the bucket.
#[derive(Debug)]
pub struct LogDir {
    pub name: String,
    /// `None` for a bucket, like `free_bytes`.
    pub total_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
}

pub struct Ownership {
    storage: Arc<dyn Storage>,
    settings: Arc<LiveSettings>,
    /// In a cluster, the versions of the stored state that the broker has adopted.
    pub(crate) followed: Mutex<Versions>,
    /// The brokers whose addresses fail during an outage of the database. `None` if they are not tested.
    vanished: watch::Sender<Option<Vec<i32>>>,
    silent_departures: AtomicU32,
    /// Stands in for the cluster if the storage has none.
    alone: Alone,
    is_alone: bool,
}

impl Ownership {
    pub(crate) fn new(storage: Arc<dyn Storage>, settings: Arc<LiveSettings>, followed: Versions) -> Self {
        let own = settings.broker();
        let alone = Alone::new(own.node_id, own.cluster.zone.clone(), storage.leader_epoch());
        Self {
            is_alone: storage.cluster().is_none(),
            alone,
            storage,
            settings,
            followed: Mutex::new(followed),
            vanished: watch::Sender::default(),
            silent_departures: AtomicU32::new(0),
        }
    }

    /// The calls to the cluster and its other brokers.
    pub fn peers(&self) -> &dyn Cluster {
        self.storage.cluster().unwrap_or(&self.alone)
    }

    /// The brokers, and the leader of each shard.
    pub fn view(&self) -> Arc<ClusterView> {
        self.peers().view()
    }

    /// The brokers that clients should avoid, although the view still has them.
    pub fn vanished_brokers(&self) -> watch::Receiver<Option<Vec<i32>>> {
        self.vanished.subscribe()
    }

    pub fn set_vanished_brokers(&self, brokers: Option<Vec<i32>>) {
        self.vanished.send_replace(brokers);
    }

    /// How often a broker has left the cluster without closing its connections.
    pub fn silent_departures(&self) -> u32 {
        self.silent_departures.load(Ordering::Relaxed)
    }

    pub fn note_silent_departure(&self) {
        self.silent_departures.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether another broker may have just created a topic or a schema that this one does not know yet.
    pub fn may_lag(&self) -> bool {
        !self.is_alone
    }

    /// Whether brokers may serve the readers of logs that they do not lead.
    pub fn has_followers(&self) -> bool {
        !self.is_alone && self.settings.broker().cluster.reads_in_zone
    }

    /// The settings, if brokers stand in for the leaders in other zones. Without a bucket, all records cross zones on their way
    /// to the database anyway.
    pub fn zone_settings(&self) -> Option<Arc<BrokerSettings>> {
        (!self.is_alone).then(|| self.settings.broker()).filter(|it| it.cluster.bucket.is_some())
    }

    /// Groups the brokers that may serve readers by zone, from their ids and zones. Also returns how many replicas each partition
    /// must show at least. Only leaders serve readers while this broker is not a member.
    pub fn reading_zones<'a>(
        &self,
        brokers: impl Iterator<Item = (i32, Option<&'a str>)>,
    ) -> Option<(BTreeMap<String, Vec<i32>>, usize)> {
        let mut by_zone = BTreeMap::<String, Vec<i32>>::new();
        let settings = self.settings.broker();
        let cluster = self.has_followers().then(|| self.peers())?;
        for (node, zone) in brokers {
            if node != settings.node_id && !cluster.is_member(node) {
                return None;
            }
            if let Some(zone) = zone {
                by_zone.entry(zone.into()).or_default().push(node);
            }
        }
        let least_replicas = if settings.cluster.has_replica_in_each_zone { by_zone.len() } else { 0 };
        (by_zone.len() > 1).then_some((by_zone, least_replicas))
    }

    /// The directory or the bucket that holds the records.
    ///
    /// # Errors
    /// If the file system does not tell its size.
    pub fn log_dir(&self) -> io::Result<LogDir> {
        if !self.is_alone {
            let name = self.settings.broker().cluster.bucket.as_deref().unwrap_or("database").into();
            return Ok(LogDir { name, total_bytes: None, free_bytes: None });
        }
        let dir = self.storage.data_dir()?;
        let name = dir.path.to_string_lossy().into();
        // A quota or the storage's reserve can refuse records although the file system reports free space.
        let free_bytes = if self.storage.metrics().is_disk_full { 0 } else { dir.free_bytes };
        Ok(LogDir { name, total_bytes: Some(dir.total_bytes), free_bytes: Some(free_bytes) })
    }

    /// The leader epoch of a shard, if this broker serves it.
    pub fn epoch(&self, shard: Shard) -> Option<LeaderEpoch> {
        self.peers().epoch(shard)
    }

    /// Whether clients take this broker for the leader of shards that it does not serve yet.
    pub fn is_loading(&self) -> bool {
        let view = self.view();
        let me = Some(self.settings.broker().node_id);
        Shard::all().any(|shard| view.leader(shard).node == me && self.epoch(shard).is_none())
    }

    /// Whether a client that asks each broker for its groups or transactions could miss some. No broker lists those of a
    /// shard that is loading or has no owner.
    pub fn has_incomplete_lists(&self) -> bool {
        self.view().leaders.iter().any(|leader| leader.node.is_none()) || self.is_loading()
    }

    /// The leader epoch. It rises with each start. In a cluster, only [`leader_epoch_of`](Self::leader_epoch_of) has a meaning.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.alone.epoch
    }

    /// The leader epoch of a log, if this broker leads it.
    pub fn leader_epoch_of(&self, log: &Arc<dyn Log>) -> Option<LeaderEpoch> {
        if self.is_alone { Some(self.alone.epoch) } else { self.peers().epoch_of_log(log.id()) }
    }

    /// Whether this broker leads a log. It knows the offsets and the size of no other.
    pub fn leads(&self, log: &Arc<dyn Log>) -> bool {
        self.leader_epoch_of(log).is_some()
    }

    /// Whether this broker leads all partitions of a topic.
    pub fn leads_all(&self, topic: &Topic) -> bool {
        self.is_alone || topic.partitions.iter().all(|log| self.leads(log))
    }

    /// Has the leader of a log delete its records before an offset. Returns the new log start.
    pub fn delete_records(
        &self,
        log: &Arc<dyn Log>,
        before: Offset,
    ) -> BoxFuture<Result<Offset, AppendError>> {
        if self.leads(log) {
            self.storage.delete_records(log, before)
        } else {
            self.peers().delete_records_at_leader(log.id(), Some(before))
        }
    }

    /// The idempotent producers and the open transactions of a log, as its leader knows them.
    pub async fn producers(&self, log: &Arc<dyn Log>) -> Result<LogProducers, AppendError> {
        if self.leads(log) {
            Ok((self.storage.producers(log).await, log.open_transactions()))
        } else {
            self.peers().producers_at_leader(log.id()).await
        }
    }

    /// Whether this broker coordinates the group or the transactional id with this name.
    pub fn coordinates(&self, name: &str) -> bool {
        self.tenure(name).is_some()
    }

    /// Whether the broker owns all shards from its start to its end.
    pub(crate) fn owns_all_shards(&self) -> bool {
        self.is_alone
    }

    /// The right to coordinate a group or a transactional id, if this broker has it.
    pub(crate) fn tenure(&self, name: &str) -> Option<Tenure> {
        if self.is_alone {
            return Some(Tenure::default());
        }
        self.peers().tenure(Shard::of_name(name)).filter(|_| self.is_in_step())
    }

    /// Whether the broker knows the current leaders, topics and permissions. Otherwise it must not answer clients.
    pub fn is_in_touch(&self) -> bool {
        self.is_alone || (!self.view().is_outdated && self.is_in_step())
    }

    /// Whether the cluster may have dropped this broker, which has not noticed that yet, for example because it was frozen. The others
    /// no longer wait for such a broker when they revoke a user's access.
    pub fn may_be_dropped(&self) -> bool {
        !self.is_alone && !self.peers().has_lease() && self.is_in_touch()
    }

    /// Whether the broker has read all topics since it last joined. Until then, it could deny offsets that a group has.
    fn is_in_step(&self) -> bool {
        self.followed.lock().incarnation == self.view().versions.incarnation
    }

    /// Waits until the other brokers have caught up, but does not wait long.
    pub(crate) async fn let_others_catch_up(&self) {
        let cluster = self.peers();
        let view = self.view();
        let own = self.settings.broker().node_id;
        let ask =
            |node: &Node| cluster.ask(node.id, PeerService::Engine, CATCH_UP.into(), OTHER_BROKERS_WAIT_MAX);
        let calls = Vec::from_iter(view.nodes.iter().filter(|node| node.id != own).map(ask));
        join_all(calls).await;
    }

    /// Another broker that does not confirm in time that it knows this call.
    pub(crate) async fn broker_that_lacks(&self, call: &'static str) -> Option<i32> {
        let cluster = self.peers();
        let view = self.view();
        let own = self.settings.broker().node_id;
        let others = Vec::from_iter(view.nodes.iter().map(|node| node.id).filter(|id| *id != own));
        let ask = |node: &i32| cluster.ask(*node, PeerService::Engine, call.into(), OTHER_BROKERS_WAIT_MAX);
        let answers = join_all(Vec::from_iter(others.iter().map(ask))).await;
        let confirms = |answer: &Result<Bytes, _>| answer.as_ref().is_ok_and(Bytes::is_empty);
        answers.iter().position(|it| !confirms(it)).map(|at| others[at])
    }

    /// The broker that the cluster has chosen for MQTT.
    pub(crate) fn mqtt_node(&self) -> Option<i32> {
        self.peers().owner_of_together()
    }
}

/// Notices which shards a broker has gained.
pub(crate) struct ShardWatch {
    changes: Option<watch::Receiver<Arc<ClusterView>>>,
    /// The epoch in which the broker was last seen to serve each shard.
    epochs: Vec<Option<LeaderEpoch>>,
}

impl ShardWatch {
    pub(crate) fn new(ownership: &Ownership) -> Self {
        let mut changes = (!ownership.is_alone).then(|| ownership.peers().changes());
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
    pub(crate) fn gained(&mut self, ownership: &Ownership) -> Option<impl Fn(&str) -> bool + use<>> {
        let cluster = (!ownership.is_alone && ownership.is_in_step()).then(|| ownership.peers())?;
        let before =
            std::mem::replace(&mut self.epochs, Shard::all().map(|shard| cluster.epoch(shard)).collect());
        let is_new =
            |(index, epoch): (usize, &Option<_>)| epoch.is_some() && before.get(index) != Some(epoch);
        let gained = Vec::from_iter(self.epochs.iter().enumerate().map(is_new));
        gained.contains(&true).then_some(move |name: &str| gained[Shard::of_name(name).index()])
    }
}
