//! One file per API. Each handler decodes the request into domain types, calls the engine, and encodes the
//! result.

pub(crate) mod acls;
pub(crate) mod add_offsets_to_txn;
pub(crate) mod add_partitions_to_txn;
pub(crate) mod alter_configs;
pub(crate) mod alter_partition_reassignments;
pub(crate) mod alter_replica_log_dirs;
pub(crate) mod api_versions;
pub(crate) mod client_quotas;
mod config_resource;
pub(crate) mod consumer_group_describe;
pub(crate) mod consumer_group_heartbeat;
pub(crate) mod create_partitions;
pub(crate) mod create_topics;
pub(crate) mod delete_groups;
pub(crate) mod delete_records;
pub(crate) mod delete_topics;
pub(crate) mod describe_cluster;
pub(crate) mod describe_configs;
pub(crate) mod describe_groups;
pub(crate) mod describe_log_dirs;
pub(crate) mod describe_producers;
pub(crate) mod describe_quorum;
pub(crate) mod describe_topic_partitions;
pub(crate) mod describe_transactions;
mod durable;
pub(crate) mod elect_leaders;
pub(crate) mod end_txn;
mod features;
pub(crate) mod fetch;
mod fetched;
pub(crate) mod find_coordinator;
mod following;
mod groups;
pub(crate) mod heartbeat;
pub(crate) mod init_producer_id;
pub(crate) mod join_group;
mod leader_epochs;
pub(crate) mod leave_group;
pub(crate) mod list_config_resources;
pub(crate) mod list_groups;
pub(crate) mod list_offsets;
pub(crate) mod list_partition_reassignments;
pub(crate) mod list_transactions;
pub(crate) mod metadata;
pub(crate) mod offset_commit;
pub(crate) mod offset_delete;
pub(crate) mod offset_fetch;
pub(crate) mod offset_for_leader_epoch;
mod operator_calls;
pub(crate) mod produce;
pub(crate) mod sasl_authenticate;
pub(crate) mod sasl_handshake;
pub(crate) mod share;
pub(crate) mod streams;
pub(crate) mod sync_group;
pub(crate) mod telemetry;
mod topic_batch;
mod transactions;
pub(crate) mod txn_offset_commit;
pub(crate) mod unserved;
pub(crate) mod update_features;
pub(crate) mod users;
pub(crate) mod write_txn_markers;

use std::{collections::HashMap, hash::Hash};

use ottla_protocol::ErrorCode;

use crate::context::Call;

/// How often a request names each topic, partition or other thing.
fn count<T: Eq + Hash>(named: impl Iterator<Item = T>) -> HashMap<T, usize> {
    let mut times = HashMap::new();
    for thing in named {
        *times.entry(thing).or_default() += 1;
    }
    times
}

/// Replaces KAFKA_STORAGE_ERROR in versions of the request before `known_from`, whose clients do not know it.
/// They give up on unknown codes. On NOT_LEADER_OR_FOLLOWER, they look up the leader and retry.
fn storage_error_known_from(known_from: i16, call: Call, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::KAFKA_STORAGE_ERROR if call.version < known_from => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        error => error,
    }
}
