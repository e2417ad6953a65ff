//! Implements the stores of topics, groups, committed offsets, transactions, queues, settings, security and schemas for the state database.
//!
//! Each change is sent to the writer when the method is called, so changes take effect in the order of the
//! calls.

use std::collections::BTreeMap;

use async_trait::async_trait;
use ottla_records::{LogId, ProducerId, TimestampMs, TopicId};
use ottla_storage::{
    Arrival, BoxFuture, CreateTopicError, Expirable, Expired, ExpiringGroups, Expiry, GroupChange,
    GroupListing, GroupStore, NewTopic, OffsetCursor, OffsetKey, OffsetPage, OffsetRow, OffsetStore,
    OffsetTopic, PendingRecord, ProducerIdBlock, QueueChange, QueueStore, Route, RouteSummary, SchemaChange,
    SchemaRow, SchemaStore, SecurityChange, SecurityRows, SecurityStore, SettingStore, SettingsOwner,
    ShareKey, ShareRow, StateStoreError, StoredGroup, StoredSettings, TopicRow, TopicStore,
    TransactionChange, TransactionRow, TransactionStore,
};
use rusqlite::Connection;

use super::{
    StateDb, arrivals, expiry, groups, offsets, queues, registry, security, settings, topics, transactions,
};

#[async_trait]
impl TopicStore for StateDb {
    async fn load(&self) -> Result<Vec<TopicRow>, StateStoreError> {
        self.request(topics::load).await
    }

    async fn create(&self, topic: NewTopic) -> Result<TopicRow, CreateTopicError> {
        let name = topic.name.clone();
        let created = self.add(move |db| topics::create(db, &topic)).await?;
        created.ok_or(CreateTopicError::Exists(name))
    }

    async fn create_ordered(
        &self,
        topic: NewTopic,
        view: NewTopic,
    ) -> Result<[TopicRow; 2], CreateTopicError> {
        let pair = [topic, view];
        self.add(move |db| topics::create_ordered(db, &pair)).await?.map_err(CreateTopicError::Exists)
    }

    async fn set_settings(
        &self,
        id: TopicId,
        settings: BTreeMap<String, String>,
        _seen: u64,
    ) -> Result<bool, StateStoreError> {
        self.request(move |db| topics::set_settings(db, id, &settings)).await
    }

    async fn add_partitions(&self, id: TopicId, count: u32) -> Result<Option<Vec<LogId>>, StateStoreError> {
        self.add(move |db| topics::add_partitions(db, id, count)).await
    }

    async fn mark_all_deleting(&self, ids: Vec<TopicId>) -> Result<bool, StateStoreError> {
        self.delete(move |db| {
            ids.iter().try_fold(false, |any, id| Ok(topics::mark_deleting(db, *id)? || any))
        })
        .await
    }

    async fn drop_deleted(&self, id: TopicId) -> Result<(), StateStoreError> {
        self.delete(move |db| topics::drop_deleted(db, id)).await
    }

    async fn arrivals(&self, logs: Vec<LogId>) -> Result<Vec<Arrival>, StateStoreError> {
        self.read(move |db| arrivals::of_logs(db, &logs)).await
    }

    async fn change_arrivals(
        &self,
        removed: Vec<Arrival>,
        added: Vec<Arrival>,
    ) -> Result<(), StateStoreError> {
        self.request(move |db| arrivals::change(db, &removed, &added)).await
    }

    async fn reserve_producer_ids(
        &self,
        count: u32,
        lowest: ProducerId,
    ) -> Result<ProducerIdBlock, StateStoreError> {
        self.request(move |db| {
            topics::skip_producer_ids(db, lowest.0)?;
            topics::reserve_producer_ids(db, count)
        })
        .await
    }

    async fn cluster_id(&self, proposed: &str) -> Result<String, StateStoreError> {
        let proposed = proposed.to_owned();
        self.request(move |db| topics::cluster_id(db, &proposed)).await
    }
}

#[async_trait]
impl GroupStore for StateDb {
    async fn load_groups(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<StoredGroup>, StateStoreError> {
        let after = after.map(str::to_owned);
        self.read(move |db| groups::load_page(db, after.as_deref(), max)).await
    }

    async fn load_group(&self, group: &str) -> Result<Option<StoredGroup>, StateStoreError> {
        let group = group.to_owned();
        self.read(move |db| groups::load_one(db, &group)).await
    }

    fn change_groups(&self, changes: Vec<GroupChange>) -> BoxFuture<Result<(), StateStoreError>> {
        Box::pin(self.request(move |db| groups::change(db, &changes)))
    }

    async fn list_groups(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<GroupListing>, StateStoreError> {
        let after = after.map(str::to_owned);
        self.read(move |db| groups::list(db, after.as_deref(), max)).await
    }

    async fn groups_of_topic(
        &self,
        topic: TopicId,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<GroupListing>, StateStoreError> {
        let after = after.map(str::to_owned);
        self.read(move |db| groups::list_of_topic(db, topic, after.as_deref(), max)).await
    }
}

#[async_trait]
impl OffsetStore for StateDb {
    fn commit_offsets(&self, group: &str, offsets: Vec<OffsetRow>) -> BoxFuture<Result<(), StateStoreError>> {
        let group = group.to_owned();
        let repeats = self.repeats.clone();
        let uncopied = self.uncopied_commits.get().cloned();
        // A repeat also goes through the writer, because the commit that it repeats may not be durable yet.
        Box::pin(self.request(move |db| {
            uncopied.iter().try_for_each(|it| it.note_offsets(db, &repeats, &group, &offsets))?;
            offsets::commit(db, &repeats, &group, &offsets)
        }))
    }

    async fn read_offsets(
        &self,
        group: &str,
        keys: Vec<OffsetKey>,
    ) -> Result<Vec<OffsetRow>, StateStoreError> {
        let group = group.to_owned();
        let repeats = self.repeats.clone();
        self.read(move |db| offsets::read(db, &repeats, &group, &keys)).await
    }

    async fn read_offset_page(
        &self,
        group: &str,
        from: Option<OffsetCursor>,
        max: usize,
    ) -> Result<OffsetPage, StateStoreError> {
        let group = group.to_owned();
        let repeats = self.repeats.clone();
        self.read(move |db| offsets::page(db, &repeats, &group, from, max)).await
    }

    async fn has_offsets(&self, group: &str) -> Result<bool, StateStoreError> {
        let group = group.to_owned();
        self.read(move |db| offsets::has_any(db, &group)).await
    }

    async fn offset_topics(&self, group: Option<&str>) -> Result<Vec<OffsetTopic>, StateStoreError> {
        let group = group.map(str::to_owned);
        self.read(move |db| offsets::topics(db, group.as_deref())).await
    }

    fn delete_offsets(&self, group: &str, keys: Vec<OffsetKey>) -> BoxFuture<Result<(), StateStoreError>> {
        let group = group.to_owned();
        Box::pin(self.delete(move |db| offsets::delete(db, &group, &keys)))
    }

    fn delete_offsets_of_group(&self, group: &str) -> BoxFuture<Result<(), StateStoreError>> {
        let group = group.to_owned();
        Box::pin(self.delete(move |db| offsets::delete_of_group(db, &group)))
    }

    async fn delete_offsets_of_topic(&self, topic: TopicId) -> Result<(), StateStoreError> {
        // Other requests run between the steps.
        let mut after = Some(0);
        while let Some(number) = after {
            after = self.delete(move |db| offsets::delete_of_topic(db, topic, number)).await?;
        }
        Ok(())
    }

    async fn groups_with_expired_offsets(
        &self,
        expiry: Expiry,
        after: Option<&str>,
        max: usize,
    ) -> Result<ExpiringGroups, StateStoreError> {
        let after = after.map(str::to_owned);
        self.read(move |db| expiry::find(db, expiry, after.as_deref(), max)).await
    }

    fn expire_offsets(
        &self,
        group: &str,
        which: Expirable,
        expiry: Expiry,
        max: usize,
    ) -> BoxFuture<Result<Expired, StateStoreError>> {
        let group = group.to_owned();
        let repeats = self.repeats.clone();
        Box::pin(self.delete(move |db| expiry::expire(db, &repeats, &group, &which, expiry, max)))
    }
}

#[async_trait]
impl TransactionStore for StateDb {
    async fn load_transactions(
        &self,
        first: &str,
        max: usize,
    ) -> Result<Vec<TransactionRow>, StateStoreError> {
        let first = first.to_owned();
        self.read(move |db| transactions::load(db, &first, max)).await
    }

    async fn transaction_partitions(&self, id: &str) -> Result<Vec<OffsetKey>, StateStoreError> {
        let id = id.to_owned();
        self.read(move |db| transactions::partitions(db, &id)).await
    }

    fn change_transaction(&self, change: TransactionChange) -> BoxFuture<Result<(), StateStoreError>> {
        let uncopied = self.uncopied_commits.get().cloned();
        Box::pin(self.request(move |db| {
            uncopied.iter().try_for_each(|it| it.note_transaction(db, &change))?;
            transactions::change(db, &change)
        }))
    }

    async fn delete_transaction(&self, id: &str) -> Result<(), StateStoreError> {
        let id = id.to_owned();
        self.delete(move |db| transactions::delete(db, &id)).await
    }

    async fn pending_offsets(&self, group: &str) -> Result<Vec<OffsetKey>, StateStoreError> {
        let group = group.to_owned();
        self.read(move |db| transactions::pending(db, &group)).await
    }

    async fn pending_groups(&self) -> Result<Vec<(String, String)>, StateStoreError> {
        self.read(transactions::pending_groups).await
    }
}

#[async_trait]
impl QueueStore for StateDb {
    fn change_queues(&self, changes: Vec<QueueChange>) -> BoxFuture<Result<(), StateStoreError>> {
        // A refusal of letters or pages would end all locks of their window. So their callers ask for space first.
        let is_of_window =
            matches!(changes.first(), Some(QueueChange::Advance(row)) if !row.key.group.is_empty());
        let adds = !is_of_window && changes.iter().any(|it| matches!(it, QueueChange::Add(..)));
        let frees = changes.iter().all(|it| {
            matches!(it, QueueChange::Remove(..) | QueueChange::Take(..) | QueueChange::Rename(..))
        });
        let repeats = self.repeats.clone();
        let change = move |db: &Connection| queues::change(db, &repeats, &changes);
        if adds {
            Box::pin(self.add(change))
        } else if frees {
            Box::pin(self.delete(change))
        } else {
            Box::pin(self.request(change))
        }
    }

    fn claim_share(
        &self,
        key: ShareKey,
        version: i64,
        new: Option<ShareRow>,
    ) -> BoxFuture<Result<Option<ShareRow>, StateStoreError>> {
        Box::pin(self.request(move |db| queues::claim(db, &key, version, new.as_ref())))
    }

    async fn shares(
        &self,
        group: &str,
        partition: Option<OffsetKey>,
    ) -> Result<Vec<ShareRow>, StateStoreError> {
        let group = group.to_owned();
        self.read(move |db| queues::shares(db, &group, partition)).await
    }

    async fn shared_topics(&self) -> Result<Vec<TopicId>, StateStoreError> {
        self.read(queues::topics).await
    }

    async fn routes(&self) -> Result<Vec<RouteSummary>, StateStoreError> {
        self.read(queues::routes).await
    }

    async fn pending_records(
        &self,
        route: &Route,
        time: TimestampMs,
        bytes: usize,
    ) -> Result<Vec<(i64, PendingRecord)>, StateStoreError> {
        let route = route.clone();
        self.read(move |db| queues::pending_records(db, &route, time, bytes)).await
    }

    async fn pending_records_after(
        &self,
        route: &Route,
        after: (TimestampMs, i64),
        bytes: usize,
    ) -> Result<Vec<(i64, PendingRecord)>, StateStoreError> {
        let route = route.clone();
        self.read(move |db| queues::pending_records_after(db, &route, after, bytes)).await
    }
}

#[async_trait]
impl SettingStore for StateDb {
    async fn load_settings(&self) -> Result<BTreeMap<SettingsOwner, StoredSettings>, StateStoreError> {
        self.request(settings::load).await
    }

    async fn replace_settings(
        &self,
        owner: SettingsOwner,
        settings: StoredSettings,
        _seen: u64,
    ) -> Result<bool, StateStoreError> {
        // Settings of brokers may free space on a full disk.
        let frees_space =
            settings.is_empty() || matches!(owner, SettingsOwner::AllBrokers | SettingsOwner::ThisBroker);
        let replace = move |db: &Connection| settings::replace(db, &owner, &settings).map(|()| true);
        if frees_space { self.request(replace).await } else { self.add(replace).await }
    }

    async fn load_configured(&self) -> Result<Option<StoredSettings>, StateStoreError> {
        self.read(settings::load_configured).await
    }

    async fn store_configured(&self, settings: StoredSettings) -> Result<(), StateStoreError> {
        self.request(move |db| settings::store_configured(db, &settings)).await
    }
}

#[async_trait]
impl SecurityStore for StateDb {
    async fn load_security(&self) -> Result<SecurityRows, StateStoreError> {
        self.request(security::load).await
    }

    async fn change_security(&self, changes: Vec<SecurityChange>) -> Result<(), StateStoreError> {
        use SecurityChange::{AddAcl, SetQuota, SetUser};
        let adds = changes.iter().any(|change| matches!(change, AddAcl(_) | SetQuota(_) | SetUser(_)));
        let change = move |db: &Connection| security::change(db, &changes);
        // Access can still be withdrawn on a full disk.
        if adds { self.add(change).await } else { self.request(change).await }
    }

    async fn decoy_secret(&self, proposed: Vec<u8>) -> Result<Vec<u8>, StateStoreError> {
        self.add(move |db| security::decoy_secret(db, &proposed)).await
    }
}

#[async_trait]
impl SchemaStore for StateDb {
    async fn schema_rows(&self, after: u64, max: usize) -> Result<Vec<SchemaRow>, StateStoreError> {
        self.read(move |db| registry::rows(db, after, max)).await
    }

    async fn schema_body(&self, id: i32) -> Result<Option<String>, StateStoreError> {
        self.read(move |db| registry::body(db, id)).await
    }

    async fn change_schemas(&self, seen: u64, changes: Vec<SchemaChange>) -> Result<bool, StateStoreError> {
        self.add(move |db| registry::change(db, seen, &changes)).await
    }
}
