//! The versions that Kafka 4 has removed (KIP-896), and the translations that only add or drop fields.

use std::sync::Arc;

use ottla_protocol::{
    ApiKey, ErrorCode, Request,
    messages::{
        create_acls::CreateAclsRequest,
        create_topics::CreateTopicsRequest,
        delete_acls::DeleteAclsRequest,
        delete_topics::DeleteTopicsRequest,
        describe_acls::DescribeAclsRequest,
        describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse},
        join_group::JoinGroupRequest,
        offset_commit::OffsetCommitRequest,
        offset_fetch::{OffsetFetchRequest, OffsetFetchResponse},
        offset_for_leader_epoch::OffsetForLeaderEpochRequest,
    },
};

use super::set_version;
use crate::{
    connection::{Call, Connection},
    error::{Error, Result},
    memory::Frame,
    peer::Head,
    translation::Allowance,
};

/// The APIs whose versions 0 and 1 have the same layout.
const SAME_LAYOUT: [ApiKey; 6] = [
    ApiKey::ALTER_REPLICA_LOG_DIRS,
    ApiKey::DESCRIBE_LOG_DIRS,
    ApiKey::CREATE_DELEGATION_TOKEN,
    ApiKey::RENEW_DELEGATION_TOKEN,
    ApiKey::EXPIRE_DELEGATION_TOKEN,
    ApiKey::DESCRIBE_DELEGATION_TOKEN,
];
/// The source of a setting that nobody has set.
const DEFAULT_CONFIG: i8 = 5;

/// Translates a request to the given version, or a response from it.
pub(super) type Step = fn(&mut Allowance, &Call, &Frame, i16) -> Result<Vec<u8>>;

/// The oldest version that every Kafka 4 accepts. Requests that only brokers send are left out.
pub(super) fn oldest_in_kafka_4(key: ApiKey) -> i16 {
    match key {
        ApiKey::PRODUCE => 3,
        ApiKey::FETCH => 4,
        ApiKey::LIST_OFFSETS => 1,
        _ if SAME_LAYOUT.contains(&key) => 1,
        _ => steps(key).map_or(0, |(version, ..)| version),
    }
}

pub(super) async fn serve(connection: &mut Connection, call: Call, mut head: Head) -> Result {
    if SAME_LAYOUT.contains(&call.api_key) {
        set_version(&mut head, 1);
        connection.pass_request(head).await?;
        return connection.pass_response(&call).await;
    }
    let request = connection.request(&call, head).await?;
    let (version, up, down) =
        steps(call.api_key).ok_or(Error::Unsupported(call.api_key, call.api_version))?;
    let header = call.clone();
    connection
        .ask(request.bytes().len(), Arc::new(move |allowance| up(allowance, &header, &request, version)))
        .await?;
    let response = connection.response(&call).await?;
    connection
        .answer(response.bytes().len(), Arc::new(move |allowance| down(allowance, &call, &response, version)))
        .await
}

/// The version for the broker, the step for the request, and the step for the response.
pub(super) fn steps(key: ApiKey) -> Option<(i16, Step, Step)> {
    fn plain<R: Request>(version: i16) -> (i16, Step, Step) {
        (version, up::<R>, down::<R>)
    }
    Some(match key {
        ApiKey::OFFSET_COMMIT => (2, offset_commit_up, down::<OffsetCommitRequest>),
        ApiKey::OFFSET_FETCH => (1, up::<OffsetFetchRequest>, offset_fetch_down),
        // Kafka 4.0.0 lacks versions 0 and 1. Later releases have them again.
        ApiKey::JOIN_GROUP => (2, join_group_up, down::<JoinGroupRequest>),
        ApiKey::CREATE_TOPICS => plain::<CreateTopicsRequest>(2),
        ApiKey::DELETE_TOPICS => plain::<DeleteTopicsRequest>(1),
        ApiKey::OFFSET_FOR_LEADER_EPOCH => plain::<OffsetForLeaderEpochRequest>(2),
        ApiKey::DESCRIBE_ACLS => plain::<DescribeAclsRequest>(1),
        ApiKey::CREATE_ACLS => plain::<CreateAclsRequest>(1),
        ApiKey::DELETE_ACLS => plain::<DeleteAclsRequest>(1),
        ApiKey::DESCRIBE_CONFIGS => (1, up::<DescribeConfigsRequest>, describe_configs_down),
        _ => return None,
    })
}

fn up<R: Request>(allowance: &mut Allowance, call: &Call, frame: &Frame, version: i16) -> Result<Vec<u8>> {
    let request: R = allowance.request(frame)?;
    allowance.for_broker(call, version, &request)
}

fn down<R: Request>(allowance: &mut Allowance, call: &Call, frame: &Frame, version: i16) -> Result<Vec<u8>> {
    let response: R::Response = allowance.response(frame, version)?;
    allowance.for_client(call, &response)
}

/// Only version 1 lets the client set the time of a commit.
fn offset_commit_up(allowance: &mut Allowance, call: &Call, frame: &Frame, version: i16) -> Result<Vec<u8>> {
    let mut request: OffsetCommitRequest = allowance.request(frame)?;
    for partition in request.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        partition.commit_timestamp = -1;
    }
    allowance.for_broker(call, version, &request)
}

/// Version 0 reports a missing offset as an error.
fn offset_fetch_down(allowance: &mut Allowance, call: &Call, frame: &Frame, version: i16) -> Result<Vec<u8>> {
    let mut response: OffsetFetchResponse = allowance.response(frame, version)?;
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if partition.committed_offset == -1 && partition.error_code.is_none() {
            partition.error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        }
    }
    allowance.for_client(call, &response)
}

/// In version 0, the session timeout also limits a rebalance.
fn join_group_up(allowance: &mut Allowance, call: &Call, frame: &Frame, version: i16) -> Result<Vec<u8>> {
    let mut request: JoinGroupRequest = allowance.request(frame)?;
    if call.api_version == 0 {
        request.rebalance_timeout_ms = request.session_timeout_ms;
    }
    allowance.for_broker(call, version, &request)
}

fn describe_configs_down(
    allowance: &mut Allowance,
    call: &Call,
    frame: &Frame,
    version: i16,
) -> Result<Vec<u8>> {
    let mut response: DescribeConfigsResponse = allowance.response(frame, version)?;
    for setting in response.results.iter_mut().flat_map(|resource| &mut resource.configs) {
        setting.is_default = setting.config_source == DEFAULT_CONFIG;
    }
    allowance.for_client(call, &response)
}
