//! ElectLeaders (43), versions 0 to 2: this broker leads every partition, so no election is needed.

use ottla_engine::rules::Operation;
use ottla_protocol::{
    ErrorCode,
    messages::elect_leaders::{
        ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
    },
};

use crate::{
    context::{Call, Context},
    reply::{Reply, RequestError, frame},
};

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: &ElectLeadersRequest,
) -> Result<Reply, RequestError> {
    let topics = context.broker().topics();
    let allowed = context.check_cluster(Operation::Alter);
    let asked = request.topic_partitions.as_deref().unwrap_or_default();
    let results = asked.iter().map(|asked| {
        let topic = topics.named(&asked.topic);
        let elect = |partition_id: &i32| PartitionResult {
            partition_id: *partition_id,
            error_code: match topic.and_then(|topic| topic.partition(*partition_id)) {
                _ if let Err(denied) = allowed => denied,
                Some(_) => ErrorCode::ELECTION_NOT_NEEDED,
                None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            },
            error_message: None,
            ..PartitionResult::default()
        };
        ReplicaElectionResult {
            topic: asked.topic.clone(),
            partition_result: asked.partitions.iter().map(elect).collect(),
            ..ReplicaElectionResult::default()
        }
    });
    let response = ElectLeadersResponse {
        // In version 0, only partitions have errors.
        error_code: allowed.err().filter(|_| call.version > 0).unwrap_or(ErrorCode::NONE),
        replica_election_results: results.collect(),
        ..ElectLeadersResponse::default()
    };
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}
