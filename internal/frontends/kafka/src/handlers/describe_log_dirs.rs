//! DescribeLogDirs (35), versions 0 to 5: returns the data directory, the free space there, and the size of each
//! partition. In a cluster, it returns the bucket, and the partitions that this broker leads.

use std::collections::{BTreeMap, BTreeSet};

use ottla_engine::rules::Operation;
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::describe_log_dirs::{
        DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
        DescribeLogDirsResult, DescribeLogDirsTopic,
    },
};

use crate::{
    context::{Call, Context},
    reply::{Frame, frame},
};

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: DescribeLogDirsRequest,
) -> Result<Frame, EncodeError> {
    if let Err(error_code) = context.check_cluster(Operation::Describe) {
        let response = DescribeLogDirsResponse { error_code, ..DescribeLogDirsResponse::default() };
        return frame(call.correlation_id, call.version, &response);
    }
    let known = |bytes: Option<u64>| bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
    let result = match context.broker().ownership().log_dir() {
        Ok(dir) => DescribeLogDirsResult {
            log_dir: dir.name.into(),
            topics: topics(context, request.topics.as_deref()),
            total_bytes: known(dir.total_bytes),
            usable_bytes: known(dir.free_bytes),
            ..DescribeLogDirsResult::default()
        },
        Err(error) => {
            // No condition: the measurement of the disk reports that its space is unknown.
            context.broker().notices().failed("reading the free space of the disk", &error);
            DescribeLogDirsResult {
                error_code: ErrorCode::KAFKA_STORAGE_ERROR,
                ..DescribeLogDirsResult::default()
            }
        }
    };
    let response = DescribeLogDirsResponse { results: vec![result], ..DescribeLogDirsResponse::default() };
    frame(call.correlation_id, call.version, &response)
}

/// The sizes of these partitions, or of all. A partition that does not exist is not listed.
fn topics(context: &Context, asked: Option<&[DescribableLogDirTopic]>) -> Vec<DescribeLogDirsTopic> {
    let topics = context.broker().topics();
    let describe = |name: &str, indexes: &mut dyn Iterator<Item = i32>| {
        let topic = topics.named(name)?;
        let partitions: Vec<DescribeLogDirsPartition> = indexes
            .filter_map(|partition_index| {
                let log =
                    topic.partition(partition_index).filter(|log| context.broker().ownership().leads(log))?;
                let partition_size = i64::try_from(log.local_size()).ok()?;
                Some(DescribeLogDirsPartition {
                    partition_index,
                    partition_size,
                    ..DescribeLogDirsPartition::default()
                })
            })
            .collect();
        let name = Str::from(name);
        (!partitions.is_empty()).then(|| DescribeLogDirsTopic {
            name,
            partitions,
            ..DescribeLogDirsTopic::default()
        })
    };
    let Some(asked) = asked else {
        let all = topics.listed();
        return all
            .filter_map(|topic| describe(&topic.name, &mut (0..topic.partitions.len() as i32)))
            .collect();
    };
    // Each partition is described once, because a description is longer than its part of the request.
    let mut once: BTreeMap<&Str, BTreeSet<i32>> = BTreeMap::new();
    for topic in asked {
        once.entry(&topic.topic).or_default().extend(&topic.partitions);
    }
    once.into_iter().filter_map(|(name, indexes)| describe(name, &mut indexes.into_iter())).collect()
}
