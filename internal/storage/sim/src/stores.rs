//! The stores of `ottla-storage-memory` behind the fence. Their changes also raise the versions, and keep the rows of
//! logs and markers. Each call takes effect when it is made, and meets no random faults.

use std::{collections::BTreeMap, future::ready, sync::Arc};

use async_trait::async_trait;
use futures_util::FutureExt;
use ottla_records::{LogId, ProducerId, TimestampMs, TopicId};
use ottla_storage::{
    AccessMark, Arrival, BoxFuture, CreateTopicError, Expirable, Expired, ExpiringGroups, Expiry,
    GroupChange, GroupListing, GroupStore, IfMarked, NewTopic, Node, OffsetCursor, OffsetKey, OffsetPage,
    OffsetRow, OffsetStore, OffsetTopic, PendingRecord, ProducerIdBlock, QueueChange, QueueStore, Route,
    RouteSummary, SchemaChange, SchemaRow, SchemaStore, SecurityChange, SecurityRows, SecurityStore,
    SettingStore, SettingsOwner, ShareKey, ShareRow, StateStoreError, StoredGroup, StoredSettings, TopicRow,
    TopicStore, TransactionChange, TransactionRow, TransactionStore,
};
use ottla_storage_cluster::{ClusterStorage, JoinError, Options};
use parking_lot::Mutex;

use crate::{
    SimCluster,
    connections::closed,
    host::{HostState, SimHost},
    tables::Tables,
};

type Stored<T> = Result<T, StateStoreError>;

/// The stores of topics, groups, settings, users and schemas of a [`SimCluster`].
#[derive(Clone, Debug)]
pub struct SimStores {
    pub(crate) tables: Arc<Mutex<Tables>>,
    /// The process whose membership the calls need.
    pub(crate) host: Option<Arc<Mutex<HostState>>>,
    /// The broker that [`SettingsOwner::ThisBroker`] stands for.
    node: Option<i32>,
}

/// The result of a store in memory, which never waits.
pub(crate) fn at_once<T>(call: impl Future<Output = T>) -> T {
    tokio::task::unconstrained(call).now_or_never().expect("a store in memory answers at once")
}

impl SimStores {
    /// Runs a call if the process is a member.
    pub(crate) fn change<T>(&self, call: impl FnOnce(&mut Tables) -> Stored<T>) -> Stored<T> {
        let joined = self.host.as_ref().map(|host| {
            let host = host.lock();
            host.joined.clone().filter(|joined| joined.is_open() && !host.lacks_database).ok_or_else(closed)
        });
        let mut tables = self.tables.lock();
        if let Some(joined) = joined {
            tables.hold(joined?.incarnation)?;
        }
        call(&mut tables)
    }

    fn read<T>(&self, call: impl AsyncFnOnce(&Tables) -> Stored<T>) -> Stored<T> {
        self.change(|tables| at_once(call(tables)))
    }

    fn change_topics<T>(&self, call: impl FnOnce(&mut Tables) -> Stored<T>) -> Stored<T> {
        self.change(|tables| {
            tables.versions.topics += 1;
            tables.hint();
            if tables.spreads_partitions {
                tables.topics.spread_over(tables.shard_nodes());
            }
            call(tables)
        })
    }
}

#[async_trait]
impl TopicStore for SimStores {
    async fn load(&self) -> Stored<Vec<TopicRow>> {
        self.read(async |tables| tables.topics.load().await)
    }

    async fn create(&self, topic: NewTopic) -> Result<TopicRow, CreateTopicError> {
        self.change_topics(|tables| {
            Ok(at_once(tables.topics.create(topic)).inspect(|row| tables.add_logs(row.id, &row.logs)))
        })?
    }

    async fn create_ordered(
        &self,
        topic: NewTopic,
        view: NewTopic,
    ) -> Result<[TopicRow; 2], CreateTopicError> {
        self.change_topics(|tables| {
            Ok(at_once(tables.topics.create_ordered(topic, view)).inspect(|[topic, view]| {
                tables.add_logs(topic.id, &topic.logs);
                tables.add_logs(view.id, &view.logs);
                tables.order_views.insert(topic.id, view.logs[0]);
            }))
        })?
    }

    async fn set_settings(&self, id: TopicId, settings: BTreeMap<String, String>, seen: u64) -> Stored<bool> {
        self.change_topics(|tables| {
            if tables.settings_changed.get(&id).is_some_and(|changed| *changed > seen) {
                return Ok(false);
            }
            tables.settings_changed.insert(id, tables.versions.topics);
            at_once(tables.topics.set_settings(id, settings, seen))
        })
    }

    async fn add_partitions(&self, id: TopicId, count: u32) -> Stored<Option<Vec<LogId>>> {
        self.change_topics(|tables| {
            Ok(at_once(tables.topics.add_partitions(id, count))?.inspect(|logs| tables.add_logs(id, logs)))
        })
    }

    async fn mark_all_deleting(&self, ids: Vec<TopicId>) -> Stored<bool> {
        self.change_topics(|tables| {
            ids.iter().for_each(|id| tables.delete_logs(*id));
            at_once(tables.topics.mark_all_deleting(ids))
        })
    }

    async fn drop_deleted(&self, id: TopicId) -> Stored<()> {
        self.change(|tables| at_once(tables.topics.drop_deleted(id)))
    }

    async fn arrivals(&self, logs: Vec<LogId>) -> Stored<Vec<Arrival>> {
        self.read(async |tables| tables.topics.arrivals(logs).await)
    }

    async fn change_arrivals(&self, removed: Vec<Arrival>, added: Vec<Arrival>) -> Stored<()> {
        self.change(|tables| at_once(tables.topics.change_arrivals(removed, added)))
    }

    async fn reserve_producer_ids(&self, count: u32, lowest: ProducerId) -> Stored<ProducerIdBlock> {
        self.change(|tables| at_once(tables.topics.reserve_producer_ids(count, lowest)))
    }

    async fn cluster_id(&self, proposed: &str) -> Stored<String> {
        self.change(|tables| at_once(tables.topics.cluster_id(proposed)))
    }
}

#[async_trait]
impl GroupStore for SimStores {
    async fn load_groups(&self, after: Option<&str>, max: usize) -> Stored<Vec<StoredGroup>> {
        self.read(async |tables| tables.groups.load_groups(after, max).await)
    }

    async fn load_group(&self, group: &str) -> Stored<Option<StoredGroup>> {
        self.read(async |tables| tables.groups.load_group(group).await)
    }

    fn change_groups(&self, changes: Vec<GroupChange>) -> BoxFuture<Stored<()>> {
        Box::pin(ready(self.change(|tables| at_once(tables.groups.change_groups(changes)))))
    }

    async fn list_groups(&self, after: Option<&str>, max: usize) -> Stored<Vec<GroupListing>> {
        self.read(async |tables| tables.groups.list_groups(after, max).await)
    }

    async fn groups_of_topic(
        &self,
        topic: TopicId,
        after: Option<&str>,
        max: usize,
    ) -> Stored<Vec<GroupListing>> {
        self.read(async |tables| tables.groups.groups_of_topic(topic, after, max).await)
    }
}

#[async_trait]
impl QueueStore for SimStores {
    fn change_queues(&self, changes: Vec<QueueChange>) -> BoxFuture<Stored<()>> {
        Box::pin(ready(self.change(|tables| at_once(tables.groups.change_queues(changes)))))
    }

    fn claim_share(
        &self,
        key: ShareKey,
        version: i64,
        new: Option<ShareRow>,
    ) -> BoxFuture<Stored<Option<ShareRow>>> {
        Box::pin(ready(self.change(|tables| at_once(tables.groups.claim_share(key, version, new)))))
    }

    async fn shares(&self, group: &str, partition: Option<OffsetKey>) -> Stored<Vec<ShareRow>> {
        self.read(async |tables| tables.groups.shares(group, partition).await)
    }

    async fn shared_topics(&self) -> Stored<Vec<TopicId>> {
        self.read(async |tables| tables.groups.shared_topics().await)
    }

    async fn routes(&self) -> Stored<Vec<RouteSummary>> {
        self.read(async |tables| tables.groups.routes().await)
    }

    async fn pending_records(
        &self,
        route: &Route,
        time: TimestampMs,
        bytes: usize,
    ) -> Stored<Vec<(i64, PendingRecord)>> {
        self.read(async |tables| tables.groups.pending_records(route, time, bytes).await)
    }

    async fn pending_records_after(
        &self,
        route: &Route,
        after: (TimestampMs, i64),
        bytes: usize,
    ) -> Stored<Vec<(i64, PendingRecord)>> {
        self.read(async |tables| tables.groups.pending_records_after(route, after, bytes).await)
    }
}

#[async_trait]
impl OffsetStore for SimStores {
    fn commit_offsets(&self, group: &str, offsets: Vec<OffsetRow>) -> BoxFuture<Stored<()>> {
        Box::pin(ready(self.change(|tables| at_once(tables.groups.commit_offsets(group, offsets)))))
    }

    async fn read_offsets(&self, group: &str, keys: Vec<OffsetKey>) -> Stored<Vec<OffsetRow>> {
        self.read(async |tables| tables.groups.read_offsets(group, keys).await)
    }

    async fn read_offset_page(
        &self,
        group: &str,
        from: Option<OffsetCursor>,
        max: usize,
    ) -> Stored<OffsetPage> {
        self.read(async |tables| tables.groups.read_offset_page(group, from, max).await)
    }

    async fn has_offsets(&self, group: &str) -> Stored<bool> {
        self.read(async |tables| tables.groups.has_offsets(group).await)
    }

    async fn offset_topics(&self, group: Option<&str>) -> Stored<Vec<OffsetTopic>> {
        self.read(async |tables| tables.groups.offset_topics(group).await)
    }

    fn delete_offsets(&self, group: &str, keys: Vec<OffsetKey>) -> BoxFuture<Stored<()>> {
        Box::pin(ready(self.change(|tables| at_once(tables.groups.delete_offsets(group, keys)))))
    }

    fn delete_offsets_of_group(&self, group: &str) -> BoxFuture<Stored<()>> {
        Box::pin(ready(self.change(|tables| at_once(tables.groups.delete_offsets_of_group(group)))))
    }

    async fn delete_offsets_of_topic(&self, topic: TopicId) -> Stored<()> {
        self.change(|tables| at_once(tables.groups.delete_offsets_of_topic(topic)))
    }

    async fn groups_with_expired_offsets(
        &self,
        expiry: Expiry,
        after: Option<&str>,
        max: usize,
    ) -> Stored<ExpiringGroups> {
        self.read(async |tables| tables.groups.groups_with_expired_offsets(expiry, after, max).await)
    }

    fn expire_offsets(
        &self,
        group: &str,
        which: Expirable,
        expiry: Expiry,
        max: usize,
    ) -> BoxFuture<Stored<Expired>> {
        Box::pin(ready(
            self.change(|tables| at_once(tables.groups.expire_offsets(group, which, expiry, max))),
        ))
    }
}

#[async_trait]
impl TransactionStore for SimStores {
    async fn load_transactions(&self, first: &str, max: usize) -> Stored<Vec<TransactionRow>> {
        self.read(async |tables| tables.groups.load_transactions(first, max).await)
    }

    async fn transaction_partitions(&self, id: &str) -> Stored<Vec<OffsetKey>> {
        self.read(async |tables| tables.groups.transaction_partitions(id).await)
    }

    fn change_transaction(&self, change: TransactionChange) -> BoxFuture<Stored<()>> {
        Box::pin(ready(self.change(|tables| {
            tables.change_transaction(change.row.clone(), &change.partitions);
            at_once(tables.groups.change_transaction(change))
        })))
    }

    async fn delete_transaction(&self, id: &str) -> Stored<()> {
        self.change(|tables| {
            tables.transactions.remove(id);
            at_once(tables.groups.delete_transaction(id))
        })
    }

    async fn pending_offsets(&self, group: &str) -> Stored<Vec<OffsetKey>> {
        self.read(async |tables| tables.groups.pending_offsets(group).await)
    }

    async fn pending_groups(&self) -> Stored<Vec<(String, String)>> {
        self.read(async |tables| tables.groups.pending_groups().await)
    }
}

#[async_trait]
impl SettingStore for SimStores {
    async fn load_settings(&self) -> Stored<BTreeMap<SettingsOwner, StoredSettings>> {
        self.read(async |tables| {
            let mut all = tables.settings.load_settings().await?;
            all.extend(tables.own_settings.get(&self.node).map(|it| (SettingsOwner::ThisBroker, it.clone())));
            Ok(all)
        })
    }

    async fn replace_settings(
        &self,
        owner: SettingsOwner,
        settings: StoredSettings,
        seen: u64,
    ) -> Stored<bool> {
        self.change(|tables| {
            if tables.versions.settings > seen {
                return Ok(false);
            }
            tables.versions.settings += 1;
            tables.hint();
            if owner != SettingsOwner::ThisBroker {
                return at_once(tables.settings.replace_settings(owner, settings, seen));
            }
            tables.own_settings.insert(self.node, settings);
            tables.own_settings.retain(|_, it| !it.is_empty());
            Ok(true)
        })
    }

    async fn load_configured(&self) -> Stored<Option<StoredSettings>> {
        self.read(async |tables| tables.settings.load_configured().await)
    }

    async fn store_configured(&self, settings: StoredSettings) -> Stored<()> {
        self.change(|tables| at_once(tables.settings.store_configured(settings)))
    }
}

#[async_trait]
impl SecurityStore for SimStores {
    async fn load_security(&self) -> Stored<SecurityRows> {
        self.read(async |tables| tables.security.load_security().await)
    }

    async fn security_changes(&self, seen: u64) -> Stored<Option<Vec<SecurityChange>>> {
        self.read(async |tables| {
            let later = || tables.security_changes.iter().filter(|(version, _)| *version > seen);
            let is_complete = seen + later().count() as u64 == tables.versions.security;
            Ok(is_complete.then(|| later().flat_map(|(_, changes)| changes.clone()).collect()))
        })
    }

    async fn change_security(&self, changes: Vec<SecurityChange>) -> Stored<()> {
        self.change(|tables| {
            tables.versions.security += 1;
            tables.security_changes.push((tables.versions.security, changes.clone()));
            tables.hint();
            at_once(tables.security.change_security(changes))
        })
    }

    async fn decoy_secret(&self, proposed: Vec<u8>) -> Stored<Vec<u8>> {
        self.change(|tables| at_once(tables.security.decoy_secret(proposed)))
    }

    async fn access_mark(&self) -> Result<Option<AccessMark>, StateStoreError> {
        self.read(async |tables| tables.security.access_mark().await)
    }

    async fn mark_access(&self, mark: AccessMark, if_marked: IfMarked) -> Result<(), StateStoreError> {
        self.change(|tables| {
            tables.versions.security += 1;
            tables.hint();
            at_once(tables.security.mark_access(mark, if_marked))
        })
    }
}

#[async_trait]
impl SchemaStore for SimStores {
    async fn schema_rows(&self, after: u64, max: usize) -> Stored<Vec<SchemaRow>> {
        self.read(async |tables| tables.schemas.schema_rows(after, max).await)
    }

    async fn schema_body(&self, id: i32) -> Stored<Option<String>> {
        self.read(async |tables| tables.schemas.schema_body(id).await)
    }

    async fn change_schemas(&self, seen: u64, changes: Vec<SchemaChange>) -> Stored<bool> {
        self.change(|tables| {
            let count = changes.len() as u64;
            let is_changed = at_once(tables.schemas.change_schemas(seen, changes))?;
            if is_changed {
                tables.versions.schemas += count;
                tables.hint();
            }
            Ok(is_changed)
        })
    }
}

impl SimCluster {
    /// Starts a broker's storage with the default options.
    pub async fn open(&self, node: Node) -> Result<ClusterStorage, JoinError> {
        self.host().open(Options::new(node)).await
    }

    /// The stores, for a test that is no broker. No fence applies to them.
    pub fn stores(&self) -> SimStores {
        SimStores { tables: self.tables.clone(), host: None, node: None }
    }
}

impl SimHost {
    /// Starts the broker's storage.
    pub async fn open(&self, options: Options) -> Result<ClusterStorage, JoinError> {
        let stores = SimStores { node: Some(options.node.id), ..self.stores() };
        ClusterStorage::open(self.environment(), Box::new(stores), options).await
    }

    /// The stores of this process. They work only while it is a member of the cluster.
    pub fn stores(&self) -> SimStores {
        SimStores { host: Some(self.state.clone()), ..self.cluster.stores() }
    }
}
