//! The broker without its network protocols: topics and partitions, appending, reading, waiting for new
//! records, groups, queues and transactions. It uses domain types. A protocol adapter translates requests into calls of a
//! [`Broker`] and a [`BrokerHandle`].
//!
//! The modules are in the order of their imports: each imports only those in the rows below its own.
//!
//! | module | contents |
//! |---|---|
//! | `admin` | purges and deletes queues; undeletes topics |
//! | `lag` | consumer lag, and the review that judges groups by their unread records |
//! | `broker` | starts the parts, and hands them out; takes the calls of operators |
//! | `conditions` | the checks behind doctor and the alerts |
//! | `queues` | the records of share groups, their workers, dead letters and scheduled records |
//! | `records` | validates, appends and opens records, and waits for new ones |
//! | `transactions` | the transaction coordinator, and producer ids |
//! | `groups` | the group coordinator, committed offsets and `__consumer_offsets` |
//! | `controller` | runs each change to topics, settings, users and permissions, and follows other brokers |
//! | `security` | users, ACLs and quotas |
//! | `topics` | creates, alters, reads and deletes topics, and reports the records that they lose or refuse |
//! | `services` | the storage, the clock, the table of periodic work, and the reports of failures |
//! | `consumers` | where consumers start, where they fetch, and their history |
//! | `metadata` | the current topics, settings and leaders |
//! | `diagnostics` | metrics and log lines |
//!
//! Architecture invariants: this crate knows no Kafka requests and no Kafka error codes. Storage, clock and randomness
//! are passed in. Its only I/O is in `services/temporary_database.rs`.

pub mod admin;
pub mod broker;
pub mod conditions;
pub mod consumers;
mod controller;
pub mod diagnostics;
pub mod groups;
pub mod lag;
mod metadata;
pub mod queues;
pub mod records;
mod security;
pub mod services;
pub mod topics;
pub mod transactions;

pub use broker::{Broker, BrokerHandle, StartError};
pub use consumers::note_offline_deletion;
pub use controller::{
    Controller, OwnTopicError, TOPICS_PER_BATCH, TopicBatch, alter_topic, back_up_revocations,
    back_up_topics, begin_deleting_topics, delete_records, revocation_warning,
};
pub use diagnostics::{AUDIT, LogLevel, LogLevels, Notices, quoted};
pub use groups::OffsetsTopic;
pub use metadata::{
    DeletionProtected, LiveSettings, LogDir, MQTT_REFUSED_TOPIC, MQTT_STATE_TOPIC, Ownership, PARTITIONS_MAX,
    RouteOwner, Topic, Topics, TrimError, is_internal, topic_bytes,
};
pub use names::{InvalidName, NAME_LEN_MAX, collides, metric_name, validate};
/// The state machines of groups, with the types of their requests and answers.
pub use ottla_coordinator as coordinator;
/// The schema registry.
pub use ottla_registry as registry;
/// The rules of users and permissions.
pub use ottla_security as rules;
/// The settings of brokers, topics and groups.
pub use ottla_settings as settings;
pub use records::{Advances, Followed, Reach, Watch, Watcher, WriteError, partition_for};
pub use security::{
    ADMIN, ADMIN_PASSWORD, SECURITY_TEXT_MAX, Security, SecurityError, USERS_MAX, UserChange, acl_rows,
    credentials, forget_mqtt_user, has_had_admin, note_admin, note_offline_removal, offline_removals,
    removed_mqtt_users, user_row, was_super_user_removed,
};
pub use services::{Env, MemoryFor, headroom, load_note, store_note};
use settings::names;
pub(crate) use topics::WaitingRecords;
pub use topics::{
    AddPartitionsError, AlterError, Catalog, CreateError, DeleteError, LossyRestore, NoRestorePoint, Refused,
    RefusedFor, RefusedRecords, Requester, TopicOutcome, TopicRequest, Trim, TrimFailure,
    waiting_records::cancel_scheduled_offline, without_record,
};
