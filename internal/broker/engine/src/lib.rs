//! The broker without its network protocols: topics and partitions, appending, reading, waiting for new
//! records, groups, queues and transactions. It uses domain types. A protocol adapter translates requests into calls of a
//! [`Broker`] and a [`BrokerHandle`].
//!
//! Architecture invariants: this crate knows no Kafka requests and no Kafka error codes. It does no I/O of
//! its own: storage, clock and randomness are passed in.

mod append;
mod broker;
mod broker_handle;
mod catalog;
pub mod conditions;
mod controller;
mod env;
pub mod failures;
mod forwarders;
pub mod groups;
mod internal;
mod live_settings;
mod log_levels;
mod memory_waits;
pub mod metrics;
mod names;
mod notices;
mod offsets_topic;
pub mod operator;
mod ownership;
mod partitioner;
pub mod queues;
pub mod read;
mod refused;
pub mod schemas;
mod security;
pub mod settings;
pub mod shell;
pub mod temporary_database;
mod topics;
pub mod transactions;
mod waiting;
mod watch;

pub use append::{ProduceError, Reach, compressed_if_possible, holds_back_later_batches};
pub use broker::{Broker, StartError};
pub use broker_handle::BrokerHandle;
pub use catalog::{
    AddPartitionsError, AlterError, Catalog, CreateError, DeleteError, TopicOutcome, TopicRequest,
};
pub use controller::{Controller, OwnTopicError, TOPICS_PER_BATCH, TopicBatch};
pub use env::Env;
pub use live_settings::LiveSettings;
/// The state machines of groups, with the types of their requests and answers.
pub use ottla_coordinator as coordinator;

pub use internal::{MQTT_REFUSED_TOPIC, MQTT_STATE_TOPIC, is_internal};
pub use log_levels::{AUDIT, LogLevel, LogLevels};
pub use memory_waits::MemoryFor;
/// The schema registry.
pub use ottla_registry as registry;
/// The rules of users and permissions.
pub use ottla_security as rules;
pub use security::{
    ADMIN, ADMIN_PASSWORD, SECURITY_TEXT_MAX, Security, SecurityError, USERS_MAX, UserChange, acl_rows,
    credentials, user_row,
};

pub use names::{InvalidName, NAME_LEN_MAX, collides, metric_name, validate};
pub use notices::Notices;
pub use offsets_topic::{OffsetsTopic, REFRESH_INTERVAL};
pub use ownership::{LogDir, Ownership};
pub use partitioner::partition_for;
pub use refused::{Refused, RefusedFor, RefusedRecords};
pub use topics::{PARTITIONS_MAX, Topic, Topics, TrimError, topic_bytes};
pub(crate) use waiting::WaitingRecords;
pub use watch::{Advances, Watch, Watcher};
