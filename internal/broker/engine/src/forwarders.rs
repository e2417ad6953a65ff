//! The methods that [`Broker`] had in release 0.3, and that now belong to its parts. Programs reach them through `Server::broker`.

use std::{
    collections::BTreeMap, fmt::Display, io, net::IpAddr, ops::ControlFlow, sync::Arc, time::Duration,
};

use ottla_budget::{Budget, Reservation};
use ottla_coordinator::{
    assignor::TopicPartition,
    share::{Acknowledgement, Holder},
    transaction::{Adding, Imported, Refusal, Transaction},
};
use ottla_records::{
    BatchError, BatchHeader, LeaderEpoch, Marker, Offset, Outcome, ProducerId, ProducerInstance, TopicId,
};
use ottla_security::{
    Acl, AclFilter, Client, Credential, Mechanism, Operation, QuotaChange, QuotaKind, Quotas, Reason,
    ResourceKind,
};
use ottla_storage::{Cluster, ClusterView, LaneSummary, Log, RouteSummary, Shard, StateStoreError};
use serde_json::Value;
use thiserror::Error;
use tokio::sync::{Notify, mpsc, watch};

use crate::{
    AddPartitionsError, AlterError, Broker, CreateError, DeleteError, LogDir, MemoryFor, Notices,
    OwnTopicError, SecurityError, Topic, TopicBatch, TopicRequest, Topics, TrimError, UserChange, WriteError,
    delivery::Obstacle,
    groups::Groups,
    operator::{MqttCall, OperatorCall, OperatorError},
    queues::{Progress, Queue, QueueError, QueueRequest, Taken},
    schemas::Validator,
    settings::{
        Brokers, ClientMetricsSettings, OwnGroupSettings, QueueSettings, SettingChanges, TopicSettings,
    },
    transactions::{
        BatchesError, OpenInPartition, TransactionError, TransactionLock, TransactionMetrics,
        TransactionOverview, TransactionalOffsets,
    },
};

/// Defines deprecated methods. Each calls the method of the same name on the part. The first type is that of `self`.
macro_rules! forward {
    ($part:ident:) => {};
    ($part:ident: fn $($rest:tt)*) => { forward!($part: [] [] $($rest)*); };
    ($part:ident: async fn $($rest:tt)*) => { forward!($part: [async] [.await] $($rest)*); };
    ($part:ident: [$($prefix:tt)*] [$($suffix:tt)*] $name:ident($this:ty $(, $arg:ident: $type:ty)*) $(-> $result:ty)?; $($rest:tt)*) => {
        impl Broker {
            #[deprecated = concat!("call it on `", stringify!($part), "()`")]
            #[inline]
            pub $($prefix)* fn $name(self: $this, $($arg: $type),*) $(-> $result)? {
                self.$part().$name($($arg),*) $($suffix)*
            }
        }
        forward!($part: $($rest)*);
    };
}

forward! { live_settings:
    fn settings_version(&Self) -> u64;
    fn group_settings(&Self, group: &str) -> OwnGroupSettings;
    fn queue_settings(&Self, group: &str) -> QueueSettings;
    fn groups_with_settings(&Self) -> Vec<Arc<str>>;
    fn client_metrics(&Self, name: &str) -> ClientMetricsSettings;
    fn client_metrics_names(&Self) -> Vec<Arc<str>>;
}
forward! { storage:
    fn cluster(&Self) -> Option<&dyn Cluster>;
}
forward! { ownership:
    fn view(&Self) -> Arc<ClusterView>;
    fn log_dir(&Self) -> io::Result<LogDir>;
    fn epoch(&Self, shard: Shard) -> Option<LeaderEpoch>;
    fn is_loading(&Self) -> bool;
    fn leader_epoch(&Self) -> LeaderEpoch;
    fn leader_epoch_of(&Self, log: &Arc<dyn Log>) -> Option<LeaderEpoch>;
    fn leads(&Self, log: &Arc<dyn Log>) -> bool;
    fn leads_all(&Self, topic: &Topic) -> bool;
    fn coordinates(&Self, name: &str) -> bool;
    fn is_in_touch(&Self) -> bool;
}
forward! { env:
    fn is_storage_memory_short(&Self) -> bool;
}
forward! { catalog:
    fn topic_changes(&Self) -> watch::Receiver<u64>;
    fn check_create(&Self, request: &TopicRequest) -> Result<(u32, TopicSettings), CreateError>;
    fn creation_checker(&Self) -> impl FnMut(&TopicRequest) -> Result<(u32, TopicSettings), CreateError>;
    fn chosen_replicas(&Self, asked: Option<i16>) -> Option<i16>;
    fn also_affected(&Self, operation: Operation, kind: ResourceKind, name: &str) -> Option<Arc<str>>;
}
forward! { security:
    fn checks_permissions(&Self) -> bool;
    fn check_permissions(&Self);
    fn allows(&Self, client: Client<'_>, operation: Operation, kind: ResourceKind, name: &str) -> bool;
    fn explain(&Self, client: Client<'_>, operation: Operation, kind: ResourceKind, name: &str)
        -> Option<(Reason, String)>;
    fn allows_by_any_name(&Self, client: Client<'_>, operation: Operation, kind: ResourceKind, names: &[String])
        -> bool;
    fn allows_any(&Self, client: Client<'_>, operation: Operation, kind: ResourceKind) -> bool;
    fn acls(&Self, filter: &AclFilter) -> Vec<Acl>;
    fn mqtt_filter_names(&Self) -> Vec<String>;
    fn users(&Self) -> Vec<(String, Mechanism, u32)>;
    fn has_password(&Self, user: &str, mechanism: Mechanism) -> bool;
    fn credential(&Self, user: &str, mechanism: Mechanism) -> Credential;
    fn password_credential(&Self, user: &str) -> Credential;
    fn disconnect_users(&Self, users: &[String]) -> usize;
    fn quotas(&Self) -> Quotas;
    fn has_quotas(&Self) -> bool;
    fn use_quota(&Self, kind: QuotaKind, user: &str, client_id: &str, amount: f64) -> Duration;
    fn use_free_quota(&Self, kind: QuotaKind, user: &str, client_id: &str, amount: f64) -> Result<(), Duration>;
    fn use_connection_quota(&Self, ip: IpAddr) -> Result<(), Duration>;
    fn pace_connection(&Self) -> Duration;
}
forward! { controller:
    async fn alter_topic(&Arc<Self>, topic: &str, changes: SettingChanges, validate_only: bool)
        -> Result<(), AlterError>;
    async fn alter_broker(&Arc<Self>, whose: Brokers, changes: SettingChanges, validate_only: bool)
        -> Result<(), AlterError>;
    async fn alter_group(&Arc<Self>, group: &str, changes: SettingChanges, validate_only: bool)
        -> Result<(), AlterError>;
    async fn alter_client_metrics(&Arc<Self>, name: &str, changes: SettingChanges, validate_only: bool)
        -> Result<(), AlterError>;
    async fn add_partitions(&Arc<Self>, topic: &str, count: i32, validate_only: bool)
        -> Result<(), AddPartitionsError>;
    async fn look_for_topics(&Arc<Self>, lacks: impl FnOnce(&Topics) -> bool);
    async fn catch_up(&Arc<Self>) -> Result<(), StateStoreError>;
    async fn create_all(&Arc<Self>, requests: Vec<TopicRequest>) -> Result<(), (usize, CreateError)>;
    async fn own_topic(&Arc<Self>, name: &str, settings: &[(&str, &str)]) -> Result<Arc<Topic>, OwnTopicError>;
    async fn add_acls(&Arc<Self>, new: Vec<Acl>) -> Result<(), SecurityError>;
    async fn remove_acls(&Arc<Self>, filters: Vec<AclFilter>) -> Result<Vec<Vec<Acl>>, SecurityError>;
    async fn alter_users(&Arc<Self>, changes: Vec<(String, UserChange)>) -> Result<(), SecurityError>;
    async fn alter_quotas(&Arc<Self>, changes: Vec<QuotaChange>) -> Result<(), SecurityError>;
    async fn begin_creating(&Arc<Self>, requests: Vec<TopicRequest>) -> TopicBatch<CreateError>;
    async fn begin_deleting(&Arc<Self>, ids: Vec<TopicId>) -> TopicBatch<DeleteError>;
    async fn create(&Arc<Self>, request: TopicRequest) -> Result<Arc<Topic>, CreateError>;
    async fn get_or_create(&Arc<Self>, name: &str) -> Result<Arc<Topic>, CreateError>;
    async fn get_or_create_with(&Arc<Self>, name: &str, partitions: Option<i32>) -> Result<Arc<Topic>, CreateError>;
    async fn delete(&Arc<Self>, id: TopicId) -> Result<(), DeleteError>;
    fn may_lack_topics(&Self, lacks: impl FnOnce(&Topics) -> bool) -> bool;
    async fn finish_topic_changes(&Self);
}
forward! { offsets_topic:
    fn needs_refresh(&Self, log: &Arc<dyn Log>) -> bool;
    async fn refresh(&Arc<Self>, log: &Arc<dyn Log>);
    async fn refresh_end(&Arc<Self>, log: &Arc<dyn Log>);
    fn begin_refresh(&Arc<Self>, log: &Arc<dyn Log>);
}
forward! { transactions:
    async fn next_producer_id(&Self) -> Result<ProducerId, StateStoreError>;
    async fn describe_transaction(&Self, id: &str) -> Result<Option<Transaction>, TransactionError>;
    async fn list_transactions(&Self, pattern: Option<String>, each: impl FnMut(TransactionOverview) -> ControlFlow<()>)
        -> Result<ControlFlow<()>, TransactionError>;
    async fn list_all_transactions(&Self, each: impl FnMut(TransactionOverview) -> ControlFlow<()>)
        -> Result<ControlFlow<()>, TransactionError>;
    async fn open_transactions(&Self, topics: &[Arc<Topic>]) -> Result<Vec<OpenInPartition>, TransactionError>;
    fn transaction_metrics(&Self) -> TransactionMetrics;
    async fn force_end(&Arc<Self>, topic: &Topic, log: &Arc<dyn Log>, marker: Marker) -> Result<(), TransactionError>;
    async fn import_transaction(&Arc<Self>, id: &str, imported: Imported) -> Result<(), TransactionError>;
    async fn init_transactions(&Arc<Self>, id: &str, sender: Option<ProducerInstance>, timeout: Duration)
        -> Result<ProducerInstance, TransactionError>;
    async fn add_to_transaction(&Arc<Self>, id: &str, sender: ProducerInstance, partitions: Vec<TopicPartition>, adding: Adding)
        -> Result<TransactionLock, TransactionError>;
    async fn commit_in_transaction(&Arc<Self>, groups: Groups, id: &str, sender: ProducerInstance, offsets: TransactionalOffsets)
        -> Result<(), TransactionError>;
    async fn end_transaction(&Arc<Self>, id: &str, sender: ProducerInstance, outcome: Outcome, raises_epoch: bool)
        -> Result<ProducerInstance, TransactionError>;
}
forward! { writer:
    fn batch_bytes_max(&Self, topic: &Topic) -> usize;
    fn validator(&Arc<Self>, topic: &Topic) -> Option<Validator>;
}
forward! { operator:
    fn receive_mqtt_calls(&Self, routes: String) -> mpsc::Receiver<MqttCall>;
    fn serves_mqtt(&Self) -> bool;
    fn check_mqtt(&Self) -> Result<(), OperatorError>;
    async fn operate(&Self, call: OperatorCall) -> Result<Value, OperatorError>;
}
forward! { queues:
    fn new_holder(&Self) -> Holder;
    async fn keep_start(&Self, group: &Arc<str>, topic: &Topic, partition: i32);
}
forward! { delivery:
    fn oversized_records(&Self) -> Vec<(Arc<str>, String)>;
}

impl Broker {
    #[deprecated = "call it on `ownership()`"]
    pub fn reading_zones<'a>(
        &self,
        brokers: impl Iterator<Item = (i32, Option<&'a str>)>,
    ) -> Option<(BTreeMap<String, Vec<i32>>, usize)> {
        self.ownership().reading_zones(brokers).map(|(zones, least)| (zones.into_iter().collect(), least))
    }

    #[deprecated = "call it on `env()`"]
    pub async fn wait_for_memory<T>(&self, share: MemoryFor, wait: impl Future<Output = T>) -> T {
        self.env().wait_for_memory(share, wait).await
    }

    #[deprecated = "call it on `transactions()`"]
    pub async fn lock_for_batches<'a, I: Iterator<Item = (&'a Topic, i32, BatchHeader)>>(
        self: &Arc<Self>,
        id: &str,
        sender: ProducerInstance,
        joins: bool,
        batches: impl Fn() -> I,
    ) -> Result<Option<TransactionLock>, BatchesError> {
        self.transactions().lock_for_batches(id, sender, joins, batches).await
    }

    #[deprecated = "call it on `transactions()`"]
    pub async fn keep_transactions(self: Arc<Self>) {
        self.transactions().clone().keep_transactions().await
    }

    #[deprecated = "use security().quota_burst"]
    pub fn quota_room(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<f64> {
        self.security().quota_burst(kind, user, client_id)
    }

    #[deprecated = "use queues().memory"]
    pub fn queue_memory(&self) -> &Budget {
        self.queues().memory()
    }

    #[deprecated = "use queues().reserve"]
    pub fn reserve_for_queues(&self, bytes: usize) -> Result<Reservation, QueueError> {
        self.queues().reserve(bytes)
    }

    #[deprecated = "use queues().open"]
    pub fn open_queue(
        &self,
        group: &Arc<str>,
        topic: &Topic,
        partition: i32,
        waiter: &Arc<Notify>,
    ) -> Result<Arc<ReleasedQueue>, QueueError> {
        Ok(Arc::new(ReleasedQueue(self.queues().open(group, topic, partition, waiter)?)))
    }

    #[deprecated = "use queues().progress"]
    pub async fn queue_progress(&self, group: &str) -> Result<Vec<Progress>, StateStoreError> {
        self.queues().progress(group).await
    }

    #[deprecated = "use the condition queue-memory"]
    pub fn is_queue_memory_almost_full(&self) -> bool {
        self.queues().is_memory_almost_full()
    }

    #[deprecated = "use the condition queue-stalled"]
    pub fn stalled_groups(&self) -> BTreeMap<Arc<str>, usize> {
        self.queues().stalled_groups().into_iter().collect()
    }

    #[deprecated = "use workers().record_bytes_max"]
    pub fn schedule_decoding_bytes(&self) -> usize {
        self.workers().record_bytes_max()
    }

    #[deprecated = "use delivery().stop"]
    pub async fn stop_forwarding(&self) {
        self.delivery().stop().await;
    }

    #[deprecated = "use delivery().waiting"]
    pub async fn lanes(&self) -> Result<Vec<LaneStatus>, StateStoreError> {
        let status = |it: RouteSummary| LaneStatus {
            obstacle: self.delivery().target_of(&it.route).err(),
            summary: it.into(),
        };
        let routes = self.storage().groups().routes().await?;
        Ok(routes.into_iter().filter(|it| it.route.topic().is_some()).map(status).collect())
    }
}

#[derive(Clone, Debug)]
pub struct LaneStatus {
    pub summary: LaneSummary,
    pub obstacle: Option<Obstacle>,
}

/// A [`Queue`] with the signatures of release 0.3.
#[derive(Debug)]
pub struct ReleasedQueue(Arc<Queue>);

impl ReleasedQueue {
    pub fn log(&self) -> &Arc<dyn Log> {
        self.0.log()
    }

    pub async fn refresh(&self, _: &Broker) -> Result<(), QueueError> {
        self.0.refresh().await
    }

    pub async fn fetch(&self, _: &Broker, asked: &mut QueueRequest) -> Result<Option<Taken>, QueueError> {
        self.0.fetch(asked).await
    }

    pub async fn acknowledge(
        &self,
        _: &Broker,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
    ) -> Result<impl Future<Output = Result<(), StateStoreError>> + use<>, QueueError> {
        self.0.acknowledge(holder, acknowledgements).await
    }

    pub fn give_back(&self, _: &Broker, holder: Holder) {
        self.0.give_back(holder);
    }

    pub fn is_held_by(&self, holder: Holder) -> bool {
        self.0.is_held_by(holder)
    }

    pub fn may_rest(&self, _: &Broker) -> Option<Offset> {
        self.0.may_rest()
    }
}

/// A [`WriteError`] with the variants of release 0.3, which programs may match without a wildcard.
#[derive(Debug, Error)]
pub enum ProduceError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("{}", WriteError::Internal)]
    Internal,
    #[error("{}", WriteError::View(.0.clone()))]
    View(String),
    #[error("{}", WriteError::ViewMissing)]
    ViewMissing,
    #[error("{}", WriteError::CopyToOrdered)]
    CopyToOrdered,
    #[error("{}", WriteError::TooLargeForBudget { bytes: *bytes, limit: *limit })]
    TooLargeForTwin { bytes: usize, limit: usize },
    #[error("{}", WriteError::UnknownPartition(*.0))]
    UnknownPartition(i32),
    #[error("{}", WriteError::SchedulesFull)]
    SchedulesFull,
    #[error("{}", WriteError::NeedsWorker)]
    Unvalidated,
    #[error(transparent)]
    Transaction(#[from] Refusal),
}

impl Topic {
    /// It sees only the topic's own protection against deletion, and not that of its view.
    #[deprecated = "use topics().check_trimmable"]
    pub fn check_trimmable(&self) -> Result<(), TrimError> {
        Topics::new([], Vec::new()).check_trimmable(self)
    }

    #[deprecated = "use check_takes_records"]
    #[inline]
    pub fn check_writable(&self) -> Result<(), ProduceError> {
        self.check_takes_records().map_err(|error| match error {
            WriteError::View(topic) => ProduceError::View(topic),
            WriteError::ViewMissing => ProduceError::ViewMissing,
            _ => ProduceError::Internal,
        })
    }
}

impl Notices {
    #[deprecated = "use failures().spool_failed"]
    pub fn unspooled(&self, error: &dyn Display) {
        self.failed("moving an upload to a temporary file", error);
    }
}
