//! AlterPartitionReassignments (45), versions 0 and 1: every partition is on this broker. It can be assigned there
//! again, but not to another one.

use ottla_engine::rules::Operation;
use ottla_protocol::{
    ErrorCode, Str,
    messages::alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
        ReassignablePartitionResponse, ReassignableTopicResponse,
    },
};

use crate::{
    context::{Call, Context},
    permissions::DENIED,
    reply::{Reply, RequestError, frame},
};

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: &AlterPartitionReassignmentsRequest,
) -> Result<Reply, RequestError> {
    let topics = context.broker().topics();
    let placement = context.placement();
    let allowed = context.check_cluster(Operation::Alter);
    let responses = request.topics.iter().map(|asked| {
        let topic = topics.named(&asked.name);
        let reassign = |asked: &ReassignablePartition| {
            let log = topic.and_then(|topic| topic.partition(asked.partition_index));
            let current = topic.zip(log).map(|(topic, log)| placement.partition(topic, log).replicas);
            let (error_code, why) = match &asked.replicas {
                _ if let Err(denied) = allowed => (denied, Some(DENIED)),
                _ if log.is_none() => {
                    (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some("there is no such partition"))
                }
                None => (ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, Some("the partition is not being moved")),
                Some(replicas) if current.is_some_and(|current| **replicas == *current) => {
                    (ErrorCode::NONE, None)
                }
                Some(_) if context.broker().capabilities().moves_shards => {
                    (ErrorCode::INVALID_REPLICA_ASSIGNMENT, Some("the cluster places partitions by itself"))
                }
                Some(_) => {
                    (ErrorCode::INVALID_REPLICA_ASSIGNMENT, Some("this broker must be the only replica"))
                }
            };
            ReassignablePartitionResponse {
                partition_index: asked.partition_index,
                error_code,
                error_message: why.map(Str::from_static),
                ..ReassignablePartitionResponse::default()
            }
        };
        ReassignableTopicResponse {
            name: asked.name.clone(),
            partitions: asked.partitions.iter().map(reassign).collect(),
            ..ReassignableTopicResponse::default()
        }
    });
    let response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        error_code: allowed.err().unwrap_or(ErrorCode::NONE),
        error_message: allowed.is_err().then(|| DENIED.into()),
        responses: responses.collect(),
        ..AlterPartitionReassignmentsResponse::default()
    };
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}
