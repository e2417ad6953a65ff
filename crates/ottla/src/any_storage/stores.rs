//! The stores of either storage.

use std::collections::BTreeMap;

use ottla_records::{LogId, TopicId};
use ottla_storage::{
    CreateTopicError, Expirable, Expired, ExpiringGroups, Expiry, GroupChange, GroupListing, GroupStore,
    NewTopic, OffsetCursor, OffsetKey, OffsetPage, OffsetRow, OffsetStore, OffsetTopic, ProducerIdBlock,
    SecurityChange, SecurityRows, SecurityStore, SettingStore, SettingsOwner, StateStoreError, Storage,
    StoredGroup, StoredSettings, TopicRow, TopicStore, TransactionChange, TransactionRow, TransactionStore,
};

use super::AnyStorage;

impl TopicStore for AnyStorage {
    fn load(&self) -> impl Future<Output = Result<Vec<TopicRow>, StateStoreError>> + Send {
        either_future!(self, it => it.topics().load())
    }

    fn changed_since(
        &self,
        version: u64,
    ) -> impl Future<Output = Result<Vec<TopicRow>, StateStoreError>> + Send {
        either_future!(self, it => it.topics().changed_since(version))
    }

    fn create(&self, topic: NewTopic) -> impl Future<Output = Result<TopicRow, CreateTopicError>> + Send {
        either_future!(self, it => it.topics().create(topic))
    }

    fn set_settings(
        &self,
        id: TopicId,
        settings: BTreeMap<String, String>,
        seen: u64,
    ) -> impl Future<Output = Result<bool, StateStoreError>> + Send {
        either_future!(self, it => it.topics().set_settings(id, settings, seen))
    }

    fn add_partitions(
        &self,
        id: TopicId,
        count: u32,
    ) -> impl Future<Output = Result<Option<Vec<LogId>>, StateStoreError>> + Send {
        either_future!(self, it => it.topics().add_partitions(id, count))
    }

    fn mark_deleting(&self, id: TopicId) -> impl Future<Output = Result<bool, StateStoreError>> + Send {
        either_future!(self, it => it.topics().mark_deleting(id))
    }

    fn drop_deleted(&self, id: TopicId) -> impl Future<Output = Result<(), StateStoreError>> + Send {
        either_future!(self, it => it.topics().drop_deleted(id))
    }

    fn reserve_producer_ids(
        &self,
        count: u32,
    ) -> impl Future<Output = Result<ProducerIdBlock, StateStoreError>> + Send {
        either_future!(self, it => it.topics().reserve_producer_ids(count))
    }

    fn cluster_id(&self, proposed: &str) -> impl Future<Output = Result<String, StateStoreError>> + Send {
        either_future!(self, it => it.topics().cluster_id(proposed))
    }
}

impl GroupStore for AnyStorage {
    fn load_groups(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> impl Future<Output = Result<Vec<StoredGroup>, StateStoreError>> + Send {
        either_future!(self, it => it.groups().load_groups(after, max))
    }

    fn load_group(
        &self,
        group: &str,
    ) -> impl Future<Output = Result<Option<StoredGroup>, StateStoreError>> + Send {
        either_future!(self, it => it.groups().load_group(group))
    }

    fn change_groups(
        &self,
        changes: Vec<GroupChange>,
    ) -> impl Future<Output = Result<(), StateStoreError>> + Send + 'static + use<> {
        either_future!(self, it => it.groups().change_groups(changes))
    }

    fn list_groups(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> impl Future<Output = Result<Vec<GroupListing>, StateStoreError>> + Send {
        either_future!(self, it => it.groups().list_groups(after, max))
    }
}

impl OffsetStore for AnyStorage {
    fn commit_offsets(
        &self,
        group: &str,
        offsets: Vec<OffsetRow>,
    ) -> impl Future<Output = Result<(), StateStoreError>> + Send + 'static + use<> {
        either_future!(self, it => it.groups().commit_offsets(group, offsets))
    }

    fn read_offsets(
        &self,
        group: &str,
        keys: Vec<OffsetKey>,
    ) -> impl Future<Output = Result<Vec<OffsetRow>, StateStoreError>> + Send {
        either_future!(self, it => it.groups().read_offsets(group, keys))
    }

    fn read_offset_page(
        &self,
        group: &str,
        from: Option<OffsetCursor>,
        max: usize,
    ) -> impl Future<Output = Result<OffsetPage, StateStoreError>> + Send {
        either_future!(self, it => it.groups().read_offset_page(group, from, max))
    }

    fn has_offsets(&self, group: &str) -> impl Future<Output = Result<bool, StateStoreError>> + Send {
        either_future!(self, it => it.groups().has_offsets(group))
    }

    fn offset_topics(
        &self,
        group: Option<&str>,
    ) -> impl Future<Output = Result<Vec<OffsetTopic>, StateStoreError>> + Send {
        either_future!(self, it => it.groups().offset_topics(group))
    }

    fn delete_offsets(
        &self,
        group: &str,
        keys: Vec<OffsetKey>,
    ) -> impl Future<Output = Result<(), StateStoreError>> + Send + 'static + use<> {
        either_future!(self, it => it.groups().delete_offsets(group, keys))
    }

    fn delete_offsets_of_group(
        &self,
        group: &str,
    ) -> impl Future<Output = Result<(), StateStoreError>> + Send + 'static + use<> {
        either_future!(self, it => it.groups().delete_offsets_of_group(group))
    }

    fn delete_offsets_of_topic(
        &self,
        topic: TopicId,
    ) -> impl Future<Output = Result<(), StateStoreError>> + Send {
        either_future!(self, it => it.groups().delete_offsets_of_topic(topic))
    }

    fn groups_with_expired_offsets(
        &self,
        expiry: Expiry,
        after: Option<&str>,
        max: usize,
    ) -> impl Future<Output = Result<ExpiringGroups, StateStoreError>> + Send {
        either_future!(self, it => it.groups().groups_with_expired_offsets(expiry, after, max))
    }

    fn expire_offsets(
        &self,
        group: &str,
        which: Expirable,
        expiry: Expiry,
        max: usize,
    ) -> impl Future<Output = Result<Expired, StateStoreError>> + Send + 'static + use<> {
        either_future!(self, it => it.groups().expire_offsets(group, which, expiry, max))
    }
}

impl TransactionStore for AnyStorage {
    fn load_transactions(
        &self,
        first: &str,
        max: usize,
    ) -> impl Future<Output = Result<Vec<TransactionRow>, StateStoreError>> + Send {
        either_future!(self, it => it.groups().load_transactions(first, max))
    }

    fn transaction_partitions(
        &self,
        id: &str,
    ) -> impl Future<Output = Result<Vec<OffsetKey>, StateStoreError>> + Send {
        either_future!(self, it => it.groups().transaction_partitions(id))
    }

    fn change_transaction(
        &self,
        change: TransactionChange,
    ) -> impl Future<Output = Result<(), StateStoreError>> + Send + 'static + use<> {
        either_future!(self, it => it.groups().change_transaction(change))
    }

    fn delete_transaction(&self, id: &str) -> impl Future<Output = Result<(), StateStoreError>> + Send {
        either_future!(self, it => it.groups().delete_transaction(id))
    }

    fn pending_offsets(
        &self,
        group: &str,
    ) -> impl Future<Output = Result<Vec<OffsetKey>, StateStoreError>> + Send {
        either_future!(self, it => it.groups().pending_offsets(group))
    }
}

impl SettingStore for AnyStorage {
    fn load_settings(
        &self,
    ) -> impl Future<Output = Result<BTreeMap<SettingsOwner, StoredSettings>, StateStoreError>> + Send {
        either_future!(self, it => it.settings().load_settings())
    }

    fn replace_settings(
        &self,
        owner: SettingsOwner,
        settings: StoredSettings,
        seen: u64,
    ) -> impl Future<Output = Result<bool, StateStoreError>> + Send {
        either_future!(self, it => it.settings().replace_settings(owner, settings, seen))
    }
}

impl SecurityStore for AnyStorage {
    fn load_security(&self) -> impl Future<Output = Result<SecurityRows, StateStoreError>> + Send {
        either_future!(self, it => it.security().load_security())
    }

    fn change_security(
        &self,
        changes: Vec<SecurityChange>,
    ) -> impl Future<Output = Result<(), StateStoreError>> + Send {
        either_future!(self, it => it.security().change_security(changes))
    }

    fn decoy_secret(
        &self,
        proposed: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, StateStoreError>> + Send {
        either_future!(self, it => it.security().decoy_secret(proposed))
    }
}
