//! The broker without its network protocols: topics and partitions, appending, reading, waiting for new
//! records, groups, queues and transactions. It uses domain types. A protocol adapter translates requests into calls of a
//! [`Broker`] and a [`BrokerHandle`].
//!
//! Architecture invariants: this crate knows no Kafka requests and no Kafka error codes. It does no I/O of
//! its own: storage, clock and randomness are passed in.

mod alter_settings;
mod alter_topics;
mod append;
mod broker;
mod broker_handle;
mod client_settings;
mod cluster;
pub mod conditions;
mod configurations;
mod create_topics;
pub mod failures;
pub mod groups;
mod internal;
mod log_levels;
mod memory_waits;
pub mod metrics;
mod names;
mod notices;
mod offsets_topic;
pub mod operator;
mod ordered;
mod partitioner;
pub mod queues;
pub mod read;
mod refused;
pub mod schemas;
mod security;
pub mod settings;
pub mod shell;
mod stored_limit;
pub mod temporary_database;
mod topic_batches;
mod topic_memory;
mod topics;
pub mod transactions;

pub use alter_settings::AlterError;
pub use alter_topics::AddPartitionsError;
pub use append::{ProduceError, Reach, compressed_if_possible, holds_back_later_batches};
pub use broker::{Broker, StartError};
pub use broker_handle::{Advances, BrokerHandle, Watch};
/// The state machines of groups, with the types of their requests and answers.
pub use ottla_coordinator as coordinator;

pub use cluster::LogDir;
pub use internal::{MQTT_REFUSED_TOPIC, MQTT_STATE_TOPIC, OwnTopicError, is_internal};
pub use log_levels::{AUDIT, LogLevel, LogLevels};
pub use memory_waits::MemoryFor;
/// The schema registry.
pub use ottla_registry as registry;
/// The rules of users and permissions.
pub use ottla_security as rules;
pub use security::{
    ADMIN, ADMIN_PASSWORD, SECURITY_TEXT_MAX, SecurityError, USERS_MAX, UserChange, acl_rows, credentials,
    user_row,
};

pub use names::{InvalidName, NAME_LEN_MAX, collides, metric_name, validate};
pub use notices::Notices;
pub use offsets_topic::REFRESH_INTERVAL;
pub use partitioner::partition_for;
pub use refused::{Refused, RefusedFor};
pub use topic_batches::{TOPICS_PER_BATCH, TopicBatch, TopicOutcome};
pub use topic_memory::topic_bytes;
pub use topics::{CreateError, DeleteError, PARTITIONS_MAX, Topic, TopicRequest, Topics, TrimError};
