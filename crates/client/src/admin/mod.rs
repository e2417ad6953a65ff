//! [`Admin`]: reading and changing topics, groups, configurations, permissions and the cluster itself.

mod aborts;
mod acl;
mod acls;
mod all_brokers;
mod alter_configs;
mod configs;
mod copied_ids;
mod describe;
mod describe_groups;
mod elections;
mod features;
mod group_offsets;
mod groups;
mod log_dirs;
mod mirroring;
mod offset_fetch;
mod offsets;
mod operator;
mod partitions;
mod producers;
mod quorum;
mod quotas;
mod reassignments;
mod share_groups;
mod split_request;
mod topics;
mod transactions;
mod users;

pub use acl::{Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResourceType};
pub use alter_configs::ConfigChanges;
pub use configs::{ConfigDescription, ConfigEntry, ConfigResource, ConfigSource, ConfigSynonym};
pub use describe::{BrokerDescription, ClusterDescription, PartitionDescription, TopicDescription};
pub use describe_groups::{GroupDescription, MemberDescription};
pub use elections::Election;
pub use features::{ApiDescription, FeatureDescription, FeatureUpdate};
pub use group_offsets::GroupOffsets;
pub use groups::{GroupList, GroupListing, MemberToRemove};
pub use log_dirs::{LogDirDescription, Replica, ReplicaDescription};
pub use offsets::{DeletedRecords, ListedOffset, OffsetSpec, RecordsToDelete};
pub use partitions::NewPartitions;
pub use producers::ProducerDescription;
pub use quorum::{QuorumDescription, QuorumReplica};
pub use quotas::{QuotaChanges, QuotaDescription, QuotaEntity, QuotaName};
pub use reassignments::Reassignment;
pub use share_groups::{ShareGroupOffsets, ShareOffset};
pub use topics::{NewTopic, TopicListing};
pub use transactions::{TransactionDescription, TransactionList, TransactionListing};
pub use users::{ScramCredential, ScramMechanism, UserChange, UserDescription};

#[doc(hidden)]
pub use crate::coordinator::Commit;

use ottla_protocol::ErrorCode;

use crate::{
    error::{Error, ErrorKind},
    kafka::Kafka,
};

/// How long a broker may take to complete a request, in milliseconds. The call's own deadline may be earlier.
const BROKER_TIMEOUT_MS: i32 = 30_000;

/// Administers a cluster. Create it with [`Kafka::admin`].
///
/// If a call covers several objects, each has its own result, and one failure does not affect the others.
/// Temporary errors are retried until the call's deadline
/// ([`KafkaBuilder::call_timeout`](crate::KafkaBuilder::call_timeout)). A change that fails with `Timeout`
/// may still have been made.
///
/// # Topics and brokers
///
/// ```
/// use ottla_client::{Kafka, admin::{NewPartitions, NewTopic}};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = ottla_testing::Broker::start();
/// # let seeds = [broker.bootstrap_servers()];
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// let admin = Kafka::builder(seeds).build()?.admin();
/// let orders = NewTopic::new("orders").partitions(3).replication_factor(1).setting("retention.ms", "86400000");
/// for (topic, created) in admin.create_topics([orders, NewTopic::new("events")]).await? {
///     created?;
///     println!("created {topic}");
/// }
/// for (_, grown) in admin.create_partitions([NewPartitions::increase_to("orders", 6)]).await? {
///     grown?;
/// }
/// for (_, described) in admin.describe_topics(["orders"]).await? {
///     assert_eq!(described?.partitions.len(), 6);
/// }
/// admin.delete_topics(["events"]).await?;
/// assert_eq!(admin.list_topics().await?.len(), 1);
/// println!("{} brokers", admin.describe_cluster().await?.brokers.len());
/// # Ok(())
/// # })
/// # }
/// ```
///
/// # Configurations
///
/// You can read and change the settings of topics, and the dynamic settings of brokers.
///
/// ```
/// use ottla_client::{Kafka, admin::{ConfigChanges, ConfigResource}};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = ottla_testing::Broker::start();
/// # let seeds = [broker.bootstrap_servers()];
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// # broker.create_topic("orders", 3);
/// let admin = Kafka::builder(seeds).build()?.admin();
/// let orders = ConfigResource::topic("orders");
/// let changes = ConfigChanges::of(orders.clone()).set("retention.ms", "3600000").append("cleanup.policy", "compact");
/// for (_, changed) in admin.alter_configs([changes]).await? {
///     changed?;
/// }
/// for (_, described) in admin.describe_configs([orders]).await? {
///     for entry in described?.entries.iter().filter(|entry| !entry.is_default()) {
///         println!("{} = {:?}, from {:?}", entry.name, entry.value, entry.source);
///     }
/// }
/// # Ok(())
/// # })
/// # }
/// ```
///
/// # Offsets and records
///
/// ```
/// use ottla_client::{Kafka, admin::{OffsetSpec, RecordsToDelete}};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = ottla_testing::Broker::start();
/// # let seeds = [broker.bootstrap_servers()];
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// # broker.create_topic("orders", 3);
/// let admin = Kafka::builder(seeds).build()?.admin();
/// let places = (0..3).map(|partition| ("orders", partition, OffsetSpec::Latest));
/// for (topic, partition, listed) in admin.list_offsets(places).await? {
///     println!("{topic} {partition} ends at {:?}", listed?.offset);
/// }
/// for (_, _, deleted) in admin.delete_records([("orders", 0, RecordsToDelete::All)]).await? {
///     println!("it begins at {} now", deleted?.low_watermark);
/// }
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Admin {
    kafka: Kafka,
}

impl Admin {
    pub(crate) fn new(kafka: Kafka) -> Self {
        Self { kafka }
    }
}

/// Converts an error code and its message. `doing` names the operation.
fn check(code: ErrorCode, reason: Option<&str>, doing: impl FnOnce() -> String) -> Result<(), Error> {
    if code.is_none() { Ok(()) } else { Err(Error::refused(code, &doing(), reason)) }
}

/// Prevents retries of an error that the protocol calls temporary, but that lasts until an operator acts.
fn lasting(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Retriable => error.with_kind(ErrorKind::Broker),
        _ => error,
    }
}

/// The protocol uses negative numbers for missing values.
fn known<T: Default + Ord>(number: T) -> Option<T> {
    (number >= T::default()).then_some(number)
}

/// The error if a response does not contain a requested object.
fn unanswered(what: &str) -> Error {
    Error::new(ErrorKind::DataCorruption, format!("the broker's response does not mention {what}"))
}

impl Kafka {
    /// Administration: topics, groups, settings, users and permissions.
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }
}
