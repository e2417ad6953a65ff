//! The broker without its network protocols: topics and partitions, appending, reading, waiting for new
//! records, groups, queues and transactions. It uses domain types. A protocol adapter translates requests into calls of a
//! [`Broker`] and a [`BrokerHandle`].
//!
//! The broker only starts its parts and hands them out. A module imports no module of a row above its own.
//!
//! | module | contents |
//! |---|---|
//! | `broker_handle`, `lag` | a network thread's handle; consumer lag |
//! | `unread` | judges groups and queues by the records that they have not read |
//! | `queue_admin`, `undelete` | purges and deletes queues; the calls of `ottla storage undelete` |
//! | `broker` | starts the parts |
//! | `operator`, `conditions` | the calls of operators, and the measurements for doctor |
//! | `delivery` | dead letters and scheduled records |
//! | `workers` | the workers of queues that have no session |
//! | `queues` | the records of share groups |
//! | `records`, `schemas`, `read`, `followed` | writing, validating and reading records |
//! | `transactions` | the transaction coordinator, and producer ids |
//! | `groups`, `offsets_topic`, `share_rows` | the group coordinator; `__consumer_offsets`; the stored state of share groups |
//! | `controller` | runs each change to topics, settings, users and permissions, and follows other brokers |
//! | `security`, `refused`, `waiting` | users, ACLs and quotas; counts of refused records; the state of pending deliveries |
//! | `catalog` | the current topics, and the rules for changing them |
//! | `trims` | deletes records for a client, also from the view of an ordered topic |
//! | `restore_gaps` | the offsets that the logs skip after a restore |
//! | `deletions`, `losses` | log the deletions that somebody has asked for; report the unread records that go |
//! | `env`, `memory_waits`, `failures` | the storage, the clock and the reports that every part uses |
//! | `positions` | the rules by which a group starts in a partition without a valid commit |
//! | `notebook`, `reviews`, `fetch_positions`, `followed_reads` | what the broker remembers about consumers, in the store and in memory |
//! | `reader_holds` | the records that retention must keep for groups |
//! | `ownership` | which broker serves a log, a group or a transaction |
//! | `topics`, `live_settings`, `route_sources`, `metrics`, `watch` and the rest | basic types |
//!
//! Architecture invariants: this crate knows no Kafka requests and no Kafka error codes. It does no I/O of
//! its own: storage, clock and randomness are passed in.

mod broker;
mod broker_handle;
mod catalog;
pub mod conditions;
mod controller;
mod deletions;
pub mod delivery;
mod env;
pub mod failures;
mod fetch_positions;
mod followed;
mod followed_reads;
pub mod groups;
mod internal;
pub mod lag;
mod live_settings;
mod log_levels;
mod losses;
mod memory_waits;
pub mod metrics;
mod notebook;
mod notices;
mod offsets_topic;
pub mod operator;
mod ownership;
mod partitioner;
pub mod positions;
pub mod queue_admin;
pub mod queues;
pub mod read;
mod reader_holds;
pub mod records;
mod refused;
mod restore_gaps;
mod reviews;
mod route_sources;
pub mod schemas;
mod security;
#[doc(hidden)]
pub mod share_rows;
pub mod shell;
pub mod temporary_database;
mod topics;
pub mod transactions;
mod trims;
pub mod undelete;
pub mod unread;
mod waiting;
mod watch;
pub mod workers;

pub use broker::{Broker, StartError};
pub use broker_handle::BrokerHandle;
pub use catalog::{
    AddPartitionsError, AlterError, Catalog, CreateError, DeleteError, TopicOutcome, TopicRequest,
};
pub use controller::{
    Controller, OwnTopicError, TOPICS_PER_BATCH, TopicBatch, alter_topic, begin_deleting_topics,
    delete_records,
};
pub use deletions::Requester;
pub use env::{Env, load_note, store_note};
pub use followed::Followed;
pub use live_settings::{LiveSettings, RouteOwner};
/// The state machines of groups, with the types of their requests and answers.
pub use ottla_coordinator as coordinator;

pub use internal::{MQTT_REFUSED_TOPIC, MQTT_STATE_TOPIC, is_internal};
pub use log_levels::{AUDIT, LogLevel, LogLevels};
pub use memory_waits::{MemoryFor, headroom};
/// The schema registry.
pub use ottla_registry as registry;
/// The rules of users and permissions.
pub use ottla_security as rules;
pub use security::{
    ADMIN, ADMIN_PASSWORD, SECURITY_TEXT_MAX, Security, SecurityError, USERS_MAX, UserChange, acl_rows,
    credentials, forget_mqtt_user, has_had_admin, note_admin, note_offline_removal, offline_removals,
    removed_mqtt_users, user_row, was_super_user_removed,
};

pub use names::{InvalidName, NAME_LEN_MAX, collides, metric_name, validate};
pub use notebook::note_offline_deletion;
pub use notices::{Notices, quoted};
pub use offsets_topic::{OffsetsTopic, REFRESH_INTERVAL};
/// The settings of brokers, topics and groups.
pub use ottla_settings as settings;
pub use ownership::{LogDir, Ownership};
pub use partitioner::partition_for;
pub use records::{Reach, WriteError};
pub use refused::{Refused, RefusedFor, RefusedRecords, without_record};
pub use restore_gaps::LossyRestore;
use settings::names;
pub use topics::{DeletionProtected, PARTITIONS_MAX, Topic, Topics, TrimError, topic_bytes};
pub use trims::{Trim, TrimFailure};
pub(crate) use waiting::WaitingRecords;
pub use watch::{Advances, Watch, Watcher};
