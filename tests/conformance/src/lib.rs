//! The conformance suite: functions that check an implementation of the storage traits. The tests of each
//! implementation call them.
//!
//! Each function panics if the implementation violates a requirement of [`TopicStore`], [`GroupStore`],
//! [`OffsetStore`], [`SettingStore`], [`SecurityStore`], [`SchemaStore`], [`Storage`], [`Log`] or [`Appender`]. The functions wait without a limit for events that
//! must happen, so callers should set a timeout.
//!
//! [`TopicStore`]: ottla_storage::TopicStore
//! [`GroupStore`]: ottla_storage::GroupStore
//! [`OffsetStore`]: ottla_storage::OffsetStore
//! [`SettingStore`]: ottla_storage::SettingStore
//! [`SecurityStore`]: ottla_storage::SecurityStore
//! [`SchemaStore`]: ottla_storage::SchemaStore
//! [`Storage`]: ottla_storage::Storage
//! [`Log`]: ottla_storage::Log
//! [`Appender`]: ottla_storage::Appender

mod groups;
mod harness;
mod idempotence;
mod logs;
mod offsets;
mod ordered;
mod queues;
mod reopening;
mod schemas;
mod security;
mod settings;
mod times;
mod topics;
mod transactions;

pub use self::{
    groups::{GroupSnapshot, group_snapshot, groups},
    harness::{before_each_read, bytes, read, topic},
    logs::logs,
    ordered::create_ordered,
    queues::queues,
    reopening::reopening,
    schemas::{schema, schemas},
    security::{access_mark, security},
    settings::settings,
    times::times,
    topics::topics,
    transactions::transactions,
};
