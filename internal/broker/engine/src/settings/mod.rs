//! The settings: which ones exist, their valid values, and their effective values.
//!
//! The static tables [`TOPIC`], [`BROKER`], [`GROUP`] and [`CLIENT_METRICS`] define each setting once: its name,
//! type, default, valid values, synonyms and documentation. The configuration file, the flags, CreateTopics, DescribeConfigs and
//! the page `docs/reference/settings.md` all use these tables. [`TopicSettings`] and [`BrokerSettings`] hold the given
//! values after they have been checked. Together they determine the [`EffectiveTopicSettings`] of a topic,
//! which the rest of the broker uses.
//!
//! Invariants: each stored value has the type and range of its row in the table. Resolving settings never
//! fails. Reading files and flags is the job of the binary, which also knows where each value was given.

mod agreed;
mod broker;
mod change;
mod client_metrics;
mod cluster;
mod describe;
mod disk_threads;
mod error;
mod group;
mod http;
mod memory_shares;
mod mqtt;
#[cfg(test)]
mod page;
mod queues;
mod remembered;
mod table;
mod topic;
mod validation;
mod value;
mod zone_networks;

pub(crate) use agreed::unknown_configuration;
pub use agreed::{Configurations, configurations};
pub use broker::{BrokerSettings, Brokers, Durability, QuotaWindows, Reduced};
pub use change::{SettingChange, SettingChanges, schedule_target};
pub use client_metrics::ClientMetricsSettings;
pub use cluster::ClusterSettings;
pub use describe::{
    Described, Source, Synonym, describe_all_brokers, describe_broker, describe_client_metrics,
    describe_group, describe_topic, describe_topic_with,
};
pub use disk_threads::DiskThreads;
pub use error::{Scope, SettingError, nearest};
pub use group::OwnGroupSettings;
pub use http::HttpSettings;
pub use memory_shares::{BUDGET_BYTES_MIN, CONVERSION_BYTES_MIN, MemoryShares};
pub use mqtt::MqttSettings;
pub use queues::{
    DEAD_LETTERS_ENABLE, DEAD_LETTERS_TOPIC, QueueLimits, QueueSettings, SCHEDULE_TARGET, StartRule,
};
pub use table::{BROKER, CLIENT_METRICS, GROUP, Setting, TOPIC, foreign::KAFKA_NAMES};
pub use topic::{EffectiveTopicSettings, TopicSettings, topic_default};
pub use validation::{SubjectStrategy, VALIDATION_SETTINGS, Validation};
pub use value::{Kind, Secret, Valid, Value};
