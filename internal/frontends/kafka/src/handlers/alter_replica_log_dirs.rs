//! AlterReplicaLogDirs (34), versions 0 to 2: there is one data directory or bucket, so every partition is already where it
//! can be.

use std::collections::BTreeMap;

use ottla_engine::rules::Operation;
use ottla_protocol::{
    ErrorCode, Str,
    messages::alter_replica_log_dirs::{
        AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
        AlterReplicaLogDirsResponse,
    },
};

use crate::{
    context::{Call, Context},
    reply::{Reply, RequestError, frame},
};

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: &AlterReplicaLogDirsRequest,
) -> Result<Reply, RequestError> {
    let here = context.broker().ownership().log_dir();
    let topics = context.broker().topics();
    let allowed = context.check_cluster(Operation::Alter);
    let mut results: BTreeMap<&Str, Vec<AlterReplicaLogDirPartitionResult>> = BTreeMap::new();
    for dir in &request.dirs {
        let is_here = here.as_ref().map(|here| here.name == *dir.path);
        for topic in &dir.topics {
            let found = topics.named(&topic.name);
            let move_there = |partition_index: &i32| {
                let exists = found.is_some_and(|topic| topic.partition(*partition_index).is_some());
                let error_code = match is_here {
                    _ if let Err(denied) = allowed => denied,
                    Err(_) => ErrorCode::KAFKA_STORAGE_ERROR,
                    Ok(false) => ErrorCode::LOG_DIR_NOT_FOUND,
                    Ok(true) if !exists => ErrorCode::REPLICA_NOT_AVAILABLE,
                    Ok(true) => ErrorCode::NONE,
                };
                AlterReplicaLogDirPartitionResult {
                    partition_index: *partition_index,
                    error_code,
                    ..AlterReplicaLogDirPartitionResult::default()
                }
            };
            results.entry(&topic.name).or_default().extend(topic.partitions.iter().map(move_there));
        }
    }
    let results = results.into_iter().map(|(name, partitions)| AlterReplicaLogDirTopicResult {
        topic_name: name.clone(),
        partitions,
        ..AlterReplicaLogDirTopicResult::default()
    });
    let response =
        AlterReplicaLogDirsResponse { results: results.collect(), ..AlterReplicaLogDirsResponse::default() };
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}
