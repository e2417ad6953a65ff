//! The methods that [`Broker`] had in release 0.3, and that now belong to its parts. Programs reach them through `Server::broker`.

use std::{fmt::Display, io, net::IpAddr, ops::ControlFlow, sync::Arc, time::Duration};

use ottla_coordinator::{
    assignor::TopicPartition,
    transaction::{Adding, Imported, Transaction},
};
use ottla_lean::SortedMap;
use ottla_records::{BatchHeader, LeaderEpoch, Marker, Outcome, ProducerId, ProducerInstance, TopicId};
use ottla_security::{
    Acl, AclFilter, Client, Credential, Flaw, Mechanism, Operation, QuotaChange, QuotaKind, Quotas, Reason,
    ResourceKind,
};
use ottla_storage::{AccessMark, Cluster, ClusterView, Log, Shard, StateStoreError, conditions::Named};
use tokio::sync::watch;

use crate::{
    AddPartitionsError, AlterError, Broker, CreateError, DeleteError, LogDir, MemoryFor, OwnTopicError,
    Refused, RefusedFor, SecurityError, Topic, TopicBatch, TopicRequest, Topics, UserChange,
    groups::Groups,
    settings::{
        Brokers, ClientMetricsSettings, OwnGroupSettings, QueueSettings, SettingChanges, TopicSettings,
    },
    transactions::{
        BatchesError, OpenInPartition, TransactionError, TransactionLock, TransactionMetrics,
        TransactionOverview, TransactionalOffsets,
    },
};

/// Defines methods with this receiver. Each calls the method of the same name on the part.
macro_rules! forward {
    ($receiver:ty => $part:ident: $(fn $name:ident($($arg:ident: $type:ty),*) $(-> $result:ty)?;)+) => {
        impl Broker {
            $(#[inline] pub fn $name(self: $receiver, $($arg: $type),*) $(-> $result)? { self.$part().$name($($arg),*) })+
        }
    };
    ($receiver:ty => $part:ident: $(async fn $name:ident($($arg:ident: $type:ty),*) $(-> $result:ty)?;)+) => {
        impl Broker {
            $(pub async fn $name(self: $receiver, $($arg: $type),*) $(-> $result)? { self.$part().$name($($arg),*).await })+
        }
    };
}

forward! { &Self => live_settings:
    fn settings_version() -> u64;
    fn group_settings(group: &str) -> OwnGroupSettings;
    fn queue_settings(group: &str) -> QueueSettings;
    fn groups_with_settings() -> Vec<Arc<str>>;
    fn client_metrics(name: &str) -> ClientMetricsSettings;
    fn client_metrics_names() -> Vec<Arc<str>>;
}
forward! { &Self => ownership:
    fn cluster() -> Option<&dyn Cluster>;
    fn view() -> Arc<ClusterView>;
    fn log_dir() -> io::Result<LogDir>;
    fn epoch(shard: Shard) -> Option<LeaderEpoch>;
    fn is_loading() -> bool;
    fn leader_epoch() -> LeaderEpoch;
    fn leader_epoch_of(log: &Arc<dyn Log>) -> Option<LeaderEpoch>;
    fn leads(log: &Arc<dyn Log>) -> bool;
    fn leads_all(topic: &Topic) -> bool;
    fn coordinates(name: &str) -> bool;
    fn is_in_touch() -> bool;
}
forward! { &Self => env:
    fn is_storage_memory_short() -> bool;
}
forward! { &Self => catalog:
    fn topic_changes() -> watch::Receiver<u64>;
    fn check_create(request: &TopicRequest) -> Result<(u32, TopicSettings), CreateError>;
    fn creation_checker() -> impl FnMut(&TopicRequest) -> Result<(u32, TopicSettings), CreateError>;
    fn chosen_replicas(asked: Option<i16>) -> Option<i16>;
    fn also_affected(operation: Operation, kind: ResourceKind, name: &str) -> Option<Arc<str>>;
}
forward! { &Self => security:
    fn checks_permissions() -> bool;
    fn check_permissions();
    fn allows(client: Client<'_>, operation: Operation, kind: ResourceKind, name: &str) -> bool;
    fn explain(client: Client<'_>, operation: Operation, kind: ResourceKind, name: &str) -> Option<(Reason, String)>;
    fn allows_by_any_name(client: Client<'_>, operation: Operation, kind: ResourceKind, names: &[String]) -> bool;
    fn allows_any(client: Client<'_>, operation: Operation, kind: ResourceKind) -> bool;
    fn acls(filter: &AclFilter) -> Vec<Acl>;
    fn mqtt_filter_names() -> Vec<String>;
    fn users() -> Vec<(String, Mechanism, u32)>;
    fn has_password(user: &str, mechanism: Mechanism) -> bool;
    fn credential(user: &str, mechanism: Mechanism) -> Credential;
    fn password_credential(user: &str) -> Credential;
    fn disconnect_users(users: &[String]) -> usize;
    fn quotas() -> Quotas;
    fn has_quotas() -> bool;
    fn use_quota(kind: QuotaKind, user: &str, client_id: &str, amount: f64) -> Duration;
    fn use_free_quota(kind: QuotaKind, user: &str, client_id: &str, amount: f64) -> Result<(), Duration>;
    fn quota_room(kind: QuotaKind, user: &str, client_id: &str) -> Option<f64>;
    fn use_connection_quota(ip: IpAddr) -> Result<(), Duration>;
    fn pace_connection() -> Duration;
}
forward! { &Arc<Self> => controller:
    async fn alter_topic(topic: &str, changes: SettingChanges, validate_only: bool) -> Result<(), AlterError>;
    async fn alter_broker(whose: Brokers, changes: SettingChanges, validate_only: bool) -> Result<(), AlterError>;
    async fn alter_group(group: &str, changes: SettingChanges, validate_only: bool) -> Result<(), AlterError>;
    async fn alter_client_metrics(name: &str, changes: SettingChanges, validate_only: bool) -> Result<(), AlterError>;
    async fn add_partitions(topic: &str, count: i32, validate_only: bool) -> Result<(), AddPartitionsError>;
    async fn look_for_topics(lacks: impl FnOnce(&Topics) -> bool);
    async fn catch_up() -> Result<(), StateStoreError>;
    async fn create_all(requests: Vec<TopicRequest>) -> Result<(), (usize, CreateError)>;
    async fn own_topic(name: &str, settings: &[(&str, &str)]) -> Result<Arc<Topic>, OwnTopicError>;
    async fn add_acls(new: Vec<Acl>) -> Result<(), SecurityError>;
    async fn remove_acls(filters: Vec<AclFilter>) -> Result<Vec<Vec<Acl>>, SecurityError>;
    async fn alter_users(changes: Vec<(String, UserChange)>) -> Result<(), SecurityError>;
    async fn alter_quotas(changes: Vec<QuotaChange>) -> Result<(), SecurityError>;
    async fn begin_creating(requests: Vec<TopicRequest>) -> TopicBatch<CreateError>;
    async fn begin_deleting(ids: Vec<TopicId>) -> TopicBatch<DeleteError>;
    async fn create(request: TopicRequest) -> Result<Arc<Topic>, CreateError>;
    async fn get_or_create(name: &str) -> Result<Arc<Topic>, CreateError>;
    async fn get_or_create_with(name: &str, partitions: Option<i32>) -> Result<Arc<Topic>, CreateError>;
    async fn delete(id: TopicId) -> Result<(), DeleteError>;
}
forward! { &Self => controller:
    fn may_lack_topics(lacks: impl FnOnce(&Topics) -> bool) -> bool;
}
forward! { &Self => controller:
    async fn finish_topic_changes();
}
forward! { &Self => offsets_topic:
    fn needs_refresh(log: &Arc<dyn Log>) -> bool;
}
forward! { &Arc<Self> => offsets_topic:
    async fn refresh(log: &Arc<dyn Log>);
    async fn refresh_end(log: &Arc<dyn Log>);
}
forward! { &Arc<Self> => offsets_topic:
    fn begin_refresh(log: &Arc<dyn Log>);
}
forward! { &Self => transactions:
    async fn next_producer_id() -> Result<ProducerId, StateStoreError>;
    async fn describe_transaction(id: &str) -> Result<Option<Transaction>, TransactionError>;
    async fn list_transactions(pattern: Option<String>, each: impl FnMut(TransactionOverview) -> ControlFlow<()>) -> Result<ControlFlow<()>, TransactionError>;
    async fn list_all_transactions(each: impl FnMut(TransactionOverview) -> ControlFlow<()>) -> Result<ControlFlow<()>, TransactionError>;
    async fn open_transactions(topics: &[Arc<Topic>]) -> Result<Vec<OpenInPartition>, TransactionError>;
}
forward! { &Self => transactions:
    fn transaction_metrics() -> TransactionMetrics;
}
forward! { &Arc<Self> => transactions:
    async fn force_end(topic: &Topic, log: &Arc<dyn Log>, marker: Marker) -> Result<(), TransactionError>;
    async fn import_transaction(id: &str, imported: Imported) -> Result<(), TransactionError>;
    async fn init_transactions(id: &str, sender: Option<ProducerInstance>, timeout: Duration) -> Result<ProducerInstance, TransactionError>;
    async fn add_to_transaction(id: &str, sender: ProducerInstance, partitions: Vec<TopicPartition>, adding: Adding) -> Result<TransactionLock, TransactionError>;
    async fn commit_in_transaction(groups: Groups, id: &str, sender: ProducerInstance, offsets: TransactionalOffsets) -> Result<(), TransactionError>;
    async fn end_transaction(id: &str, sender: ProducerInstance, outcome: Outcome, raises_epoch: bool) -> Result<ProducerInstance, TransactionError>;
}

impl Broker {
    pub fn reading_zones<'a>(
        &self,
        brokers: impl Iterator<Item = (i32, Option<&'a str>)>,
    ) -> Option<(SortedMap<String, Vec<i32>>, usize)> {
        self.ownership().reading_zones(brokers)
    }

    pub async fn wait_for_memory<T>(&self, share: MemoryFor, wait: impl Future<Output = T>) -> T {
        self.env().wait_for_memory(share, wait).await
    }

    pub async fn lock_for_batches<'a, I: Iterator<Item = (&'a Topic, i32, BatchHeader)>>(
        self: &Arc<Self>,
        id: &str,
        sender: ProducerInstance,
        joins: bool,
        batches: impl Fn() -> I,
    ) -> Result<Option<TransactionLock>, BatchesError> {
        self.transactions().lock_for_batches(id, sender, joins, batches).await
    }

    pub async fn keep_transactions(self: Arc<Self>) {
        self.transactions().clone().keep_transactions().await
    }
}

// Unreleased.
forward! { &Self => ownership:
    fn has_incomplete_lists() -> bool;
}
forward! { &Self => failures:
    fn failed(what: &'static str, error: &dyn Display);
    fn failed_in(log: &str, what: &'static str, error: &dyn Display);
    fn failed_for(names: Vec<Named>, what: &'static str, error: &dyn Display);
    fn spool_failed(error: &dyn Display);
    fn task_failed(what: &'static str, error: &dyn Display);
    fn refused_request(what: &'static str, why: &dyn Display);
    fn refused_request_for(names: Vec<Named>, what: &'static str, why: &dyn Display);
}
forward! { &Self => refused:
    fn report_refused(refused: Refused<'_>, why: &dyn Display);
    fn count_refused(refused: Refused<'_>);
    fn refused_records() -> Vec<(Arc<str>, RefusedFor, u64)>;
}
forward! { &Self => security:
    fn acl_flaw(acl: &Acl) -> Option<Flaw>;
    fn note_open(mark: Option<AccessMark>);
}
