//! The settings: which ones exist, their valid values, and their effective values.
//!
//! The static tables [`TOPIC`], [`BROKER`], [`GROUP`] and [`CLIENT_METRICS`] define each setting once: its name,
//! type, default, valid values, synonyms and documentation. The configuration file, the flags, CreateTopics, DescribeConfigs and
//! the page `docs/reference/settings.md` all use these tables. [`TopicSettings`] and [`BrokerSettings`] hold the given
//! values after they have been checked. Together they determine the [`EffectiveTopicSettings`] of a topic,
//! which the rest of the broker uses.
//!
//! | files | job |
//! |---|---|
//! | `table/`, `value.rs`, `error.rs` | define the settings, and parse their values |
//! | `broker.rs` | a broker's effective settings. `bucket.rs`, `cluster.rs`, `disk_threads.rs`, `http.rs`, `mqtt.rs` and `zone_networks.rs` have parts of them |
//! | `topic.rs`, `tiering.rs`, `validation.rs`, `names.rs` | a topic's settings, and the valid topic names |
//! | `group.rs`, `queues.rs`, `start_rule.rs`, `isolation.rs`, `client_metrics.rs` | the settings of groups, and of client metrics |
//! | `change.rs`, `describe.rs` | apply a client's changes, and describe each value with its source |
//! | `agreed.rs`, `remembered.rs` | the settings that a cluster's brokers share, and those that a restart keeps |
//! | `variables.rs`, `generated_file.rs` | the names of the variables, and of the image's file, that hold settings |
//! | `page.rs` | generates the manual's page |
//!
//! Invariants: each stored value has the type and range of its row in the table. Resolving settings never
//! fails. Reading files and flags is the job of the binary, which also knows where each value was given.

mod agreed;
mod broker;
mod bucket;
mod change;
mod client_metrics;
mod cluster;
mod describe;
mod disk_threads;
mod error;
pub mod generated_file;
mod group;
mod http;
mod isolation;
mod mqtt;
pub mod names;
#[cfg(test)]
mod page;
mod queues;
mod remembered;
mod start_rule;
mod table;
mod tiering;
mod topic;
mod validation;
mod value;
pub mod variables;
mod zone_networks;

pub use agreed::{Configurations, configurations, different_cleanup_policies};
pub use broker::{BrokerSettings, Brokers, Durability, QuotaWindows, Reduced};
pub use bucket::BucketSettings;
pub use change::{ENTRY_BYTES, SettingChange, SettingChanges, letter_group, schedule_target};
pub use client_metrics::ClientMetricsSettings;
pub use cluster::ClusterSettings;
pub use describe::{
    Described, Synonym, describe_all_brokers, describe_broker, describe_client_metrics, describe_group,
    describe_topic, describe_topic_with,
};
pub use disk_threads::DiskThreads;
pub use error::{Scope, SettingError};
pub use group::{OwnGroupSettings, QueueSettings};
pub use http::HttpSettings;
pub use isolation::Isolation;
pub use mqtt::MqttSettings;
pub use ottla_budget::{BUDGET_BYTES_MIN, MemoryPlan as MemoryShares};
pub use ottla_text::spelling::nearest;
pub use queues::{
    DEAD_LETTERS_ENABLE, DEAD_LETTERS_TOPIC, DELIVERY_PAUSED, LETTER_GROUP, LETTER_SOURCES,
    LETTER_TOPICS_MAX, QueueLimits, SCHEDULE_KEEP_PARTITION, SCHEDULE_TARGET, WAIT_FOR_GROUPS,
    WAIT_FOR_QUEUES,
};
pub use start_rule::StartRule;
pub use table::{
    BROKER, CLIENT_METRICS, DELETION_PROTECTION, GROUP, Setting, TIMESTAMP_DIFFERENCE, TOPIC,
    foreign::KAFKA_NAMES,
    test_defaults::{TEST_DEFAULTS, WaitLimits, check_test_defaults},
};
pub use tiering::TIERING_ENABLE;
pub use topic::{EffectiveTopicSettings, SEGMENT_BYTES_MIN, TopicSettings, awaited_groups, topic_default};
pub use validation::{SubjectStrategy, VALIDATION_SETTINGS, Validation};
pub use value::{Kind, Secret, Source, Valid, Value};
