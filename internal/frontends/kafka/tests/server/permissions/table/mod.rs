//! The table of requests and the permissions that they need, by Apache Kafka's documentation and behaviour.

mod cluster;
mod groups;
mod queues;
mod topics;
mod transactions;

use ottla_protocol::{ApiKey, ErrorCode};

use super::{Answer, Entry};

/// The answers to a client that lacks a permission.
const NO_TOPIC_PERMISSION: Answer = Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
const NO_GROUP_PERMISSION: Answer = Some(ErrorCode::GROUP_AUTHORIZATION_FAILED);
const NO_CLUSTER_PERMISSION: Answer = Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
const NO_ID_PERMISSION: Answer = Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
const LEFT_OUT: Answer = None;
const SEEN: Answer = Some(ErrorCode::NONE);

/// The APIs that need no permission.
pub(super) const FREE: &[ApiKey] = &[
    ApiKey::API_VERSIONS,
    ApiKey::SASL_HANDSHAKE,
    ApiKey::SASL_AUTHENTICATE,
    ApiKey::GET_TELEMETRY_SUBSCRIPTIONS,
    ApiKey::PUSH_TELEMETRY,
];

pub(super) fn entries() -> impl Iterator<Item = &'static Entry> {
    [topics::ENTRIES, groups::ENTRIES, transactions::ENTRIES, cluster::ENTRIES, queues::ENTRIES]
        .into_iter()
        .flatten()
}
