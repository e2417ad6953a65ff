//! DescribeShareGroupOffsets (90), AlterShareGroupOffsets (91) and DeleteShareGroupOffsets (92): the start offsets of share groups.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

use ottla_engine::{
    Topic,
    admin::queues::check_no_job_is_held,
    groups::{GroupError, delete_share_offsets},
    queues::Progress,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    ErrorCode, Str,
    messages::{
        alter_share_group_offsets::{
            self as alter, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
        },
        delete_share_group_offsets::{
            DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
            DeleteShareGroupOffsetsResponseTopic,
        },
        describe_share_group_offsets::{
            DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup as AskedGroup,
            DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
            DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
            DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
        },
    },
};
use ottla_records::Offset;

use super::{Refusal, members::refused_by_group, refusal};
use crate::context::{Call, Context};

pub(crate) async fn describe(
    context: Context,
    _: Call,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let mut groups = Vec::new();
    let mut seen = HashSet::new();
    for asked in request.groups.iter().filter(|it| seen.insert(&it.group_id)) {
        let described = match describe_topics(&context, asked).await {
            Ok(topics) => DescribedGroup { topics, ..Default::default() },
            Err((error_code, error_message)) => {
                DescribedGroup { error_code, error_message, ..Default::default() }
            }
        };
        groups.push(DescribedGroup { group_id: asked.group_id.clone(), ..described });
    }
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

async fn describe_topics(context: &Context, asked: &AskedGroup) -> Result<Vec<DescribedTopic>, Refusal> {
    context.check_for_share(Operation::Describe, ResourceKind::Group, &asked.group_id)?;
    let broker = context.broker();
    let mut known = BTreeMap::<Arc<str>, BTreeMap<i32, Progress>>::new();
    for progress in progress(context, &asked.group_id).await? {
        known.entry(progress.topic.name.clone()).or_default().insert(progress.partition, progress);
    }
    let wanted = match &asked.topics {
        Some(topics) => {
            Vec::from_iter(topics.iter().map(|it| (it.topic_name.clone(), it.partitions.clone())))
        }
        None => {
            let visible = known
                .iter()
                .filter(|(name, _)| context.allows_silently(Operation::Describe, ResourceKind::Topic, name));
            visible
                .map(|(name, partitions)| (Str::from(&**name), partitions.keys().copied().collect()))
                .collect()
        }
    };
    let view = broker.ownership().view();
    let describe = |(topic_name, indexes): (Str, Vec<i32>)| {
        let denied = context.check_for_share(Operation::Describe, ResourceKind::Topic, &topic_name).err();
        let partition = |partition_index| {
            let progress = known
                .get(topic_name.as_str())
                .and_then(|it| it.get(&partition_index))
                .filter(|_| denied.is_none());
            let shard = progress
                .map(|it| ottla_storage::Shard::of_log(it.topic.partitions[it.partition as usize].id()));
            let (error_code, error_message) = denied.clone().unwrap_or_default();
            DescribedPartition {
                partition_index,
                start_offset: progress.map_or(-1, |it| it.start.0),
                leader_epoch: shard.map_or(-1, |it| view.leader(it).epoch.0),
                lag: progress.and_then(|it| it.lag).unwrap_or(-1),
                error_code,
                error_message,
                ..Default::default()
            }
        };
        let partitions = indexes.into_iter().map(partition).collect();
        let id = broker.topics().named(&topic_name).filter(|_| denied.is_none()).map(|it| it.id.0.into());
        DescribedTopic { topic_name, topic_id: id.unwrap_or_default(), partitions, ..Default::default() }
    };
    Ok(wanted.into_iter().map(describe).collect())
}

/// The partitions in which a group has offsets. Only its coordinator answers.
async fn progress(context: &Context, group: &str) -> Result<Vec<Progress>, Refusal> {
    if !context.broker().ownership().coordinates(group) {
        return Err(refused_by_group(context, &GroupError::Moved));
    }
    let progress = context.broker().queues().progress_from_leaders(group).await;
    progress.map_err(|error| refused_by_group(context, &error.into()))
}

/// A topic that the client may read.
fn find(context: &Context, name: &str) -> Result<Arc<Topic>, Refusal> {
    context.check_for_share(Operation::Read, ResourceKind::Topic, name)?;
    context
        .broker()
        .topics()
        .named(name)
        .cloned()
        .ok_or_else(|| refusal(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "there is no such topic"))
}

fn check_group(context: &Context, operation: Operation, id: &str) -> Result<(), Refusal> {
    context.check_for_share(operation, ResourceKind::Group, id)?;
    if id.is_empty() {
        Err(refusal(ErrorCode::INVALID_GROUP_ID, "the group id must not be empty"))
    } else {
        Ok(())
    }
}

pub(crate) async fn alter(
    context: Context,
    _: Call,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let altered = async {
        check_group(&context, Operation::Read, &request.group_id)?;
        context.look_for_topics(request.topics.iter().map(|it| &it.topic_name)).await;
        let mut starts = Vec::new();
        let responses = Vec::from_iter(request.topics.iter().map(|asked| {
            let topic = find(&context, &asked.topic_name);
            let partitions = asked.partitions.iter().map(|it| {
                let start = topic.clone().and_then(|topic| start_of(&topic, it));
                let (error_code, error_message) =
                    start.map(|start| starts.push(start)).err().unwrap_or_default();
                let partition_index = it.partition_index;
                alter::AlterShareGroupOffsetsResponsePartition {
                    partition_index,
                    error_code,
                    error_message,
                    ..Default::default()
                }
            });
            let partitions = partitions.collect();
            let topic_id = topic.map(|it| it.id.0.into()).unwrap_or_default();
            alter::AlterShareGroupOffsetsResponseTopic {
                topic_name: asked.topic_name.clone(),
                topic_id,
                partitions,
                ..Default::default()
            }
        }));
        check_no_job_is_held(context.broker(), &request.group_id)
            .await
            .map_err(|error| refused_by_group(&context, &error))?;
        context
            .groups
            .reset_share_offsets(&request.group_id, starts)
            .await
            .map_err(|error| refused_by_group(&context, &error))?;
        context.audit_change("reset the offsets of a share group", &request.group_id);
        Ok(responses)
    };
    match altered.await {
        Ok(responses) => AlterShareGroupOffsetsResponse { responses, ..Default::default() },
        Err((error_code, error_message)) => {
            AlterShareGroupOffsetsResponse { error_code, error_message, ..Default::default() }
        }
    }
}

fn start_of(
    topic: &Topic,
    asked: &alter::AlterShareGroupOffsetsRequestPartition,
) -> Result<(ottla_storage::OffsetKey, Offset), Refusal> {
    match topic.partition(asked.partition_index) {
        None => Err(refusal(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "the topic has no such partition")),
        Some(_) if asked.start_offset < 0 => {
            Err(refusal(ErrorCode::INVALID_REQUEST, "a start offset must not be negative"))
        }
        Some(_) => Ok((topic.offset_key(asked.partition_index), Offset(asked.start_offset))),
    }
}

pub(crate) async fn delete(
    context: Context,
    _: Call,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let deleted = async {
        check_group(&context, Operation::Delete, &request.group_id)?;
        context.look_for_topics(request.topics.iter().map(|it| &it.topic_name)).await;
        let known = HashSet::<_>::from_iter(
            progress(&context, &request.group_id).await?.iter().map(|it| it.topic.id),
        );
        let mut ids = BTreeSet::new();
        let responses = Vec::from_iter(request.topics.iter().map(|asked| {
            let id = find(&context, &asked.topic_name).and_then(|topic| {
                let unread = || {
                    refusal(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "the group has no offsets in this topic")
                };
                known.get(&topic.id).copied().ok_or_else(unread)
            });
            ids.extend(id.iter().copied());
            let topic_name = asked.topic_name.clone();
            let topic_id = id.as_ref().map(|it| it.0.into()).unwrap_or_default();
            let (error_code, error_message) = id.err().unwrap_or_default();
            DeleteShareGroupOffsetsResponseTopic {
                topic_name,
                topic_id,
                error_code,
                error_message,
                ..Default::default()
            }
        }));
        check_no_job_is_held(context.broker(), &request.group_id)
            .await
            .map_err(|error| refused_by_group(&context, &error))?;
        delete_share_offsets(&context.groups, &context.requester(), &request.group_id, Vec::from_iter(ids))
            .await
            .map_err(|error| refused_by_group(&context, &error))?;
        context.audit_change("deleted offsets of a share group", &request.group_id);
        Ok(responses)
    };
    match deleted.await {
        Ok(responses) => DeleteShareGroupOffsetsResponse { responses, ..Default::default() },
        Err((error_code, error_message)) => {
            DeleteShareGroupOffsetsResponse { error_code, error_message, ..Default::default() }
        }
    }
}
