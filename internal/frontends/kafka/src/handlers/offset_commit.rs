//! OffsetCommit (8), versions 0 to 10: stores the committed offsets of a group, and responds when they are
//! durable. All versions write to the same place, so a program can change its version and continue. Commits
//! in version 0 come from no member of the group.
//!
//! Version 1 may contain the time of a commit, and versions 2 to 4 the retention time of an offset. From
//! version 9 on, members of KIP-848 groups can commit. From version 10 on, topics are identified by id. The
//! group id may be empty: Kafka still supports this old habit.
//!
//! Every commit of every consumer passes through here. So the code copies only what is stored with the
//! offsets.

use std::sync::Arc;

use ottla_engine::{
    Topic, Topics,
    coordinator::{InstanceId, MemberId, consumer::CommitVia},
    groups::{CommitClaim, GroupError},
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    ErrorCode, Uuid,
    messages::offset_commit::{
        OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
        OffsetCommitResponsePartition, OffsetCommitResponseTopic,
    },
};
use ottla_records::{LeaderEpoch, Offset, PartitionIndex, TimestampMs};
use ottla_storage::{OffsetKey, OffsetRow};

use super::groups::code;
use crate::{
    context::{Call, Context, lacks_partitions, permitted_topic},
    reply::{Reply, RequestError, frame},
};

/// The first version in which clients know member epochs.
const EPOCHS_FROM: i16 = 9;
/// The first version that identifies topics by id.
const BY_ID_FROM: i16 = 10;
/// The retention time that selects the broker's default.
const BROKERS_RETENTION: i64 = -1;
/// The commit time that selects the broker's clock.
const BROKERS_TIME: i64 = -1;

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: OffsetCommitRequest,
) -> Result<Reply, RequestError> {
    if !context.broker().controller().may_lack_topics(|topics| has_unknown(topics, call, &request)) {
        return handle_known(context, call, request);
    }
    let context = context.clone();
    Ok(Reply::First(Box::pin(async move {
        context.broker().controller().look_for_topics(|topics| has_unknown(topics, call, &request)).await;
        handle_known(&context, call, request)
    })))
}

/// Whether the request has a partition that these topics lack.
fn has_unknown(topics: &Topics, call: Call, request: &OffsetCommitRequest) -> bool {
    request.topics.iter().any(|asked| {
        let id = (call.version >= BY_ID_FROM).then_some(asked.topic_id);
        lacks_partitions(topics, &asked.name, id, asked.partitions.iter().map(|it| it.partition_index))
    })
}

fn handle_known(context: &Context, call: Call, request: OffsetCommitRequest) -> Result<Reply, RequestError> {
    let allowed = context.check(Operation::Read, ResourceKind::Group, &request.group_id);
    let mut commit = Commit::new(context, &request);
    let known = context.broker().topics();
    let find = |topic: &OffsetCommitRequestTopic| {
        allowed?;
        let topic =
            find(context, &known, &topic.name, (call.version >= BY_ID_FROM).then_some(topic.topic_id))?;
        let is_old = request.generation_id_or_member_epoch < 0
            && was_member_of_deleted(context, &request.group_id, topic);
        if is_old { Err(ErrorCode::UNKNOWN_MEMBER_ID) } else { Ok(topic) }
    };
    let topics = request.topics.into_iter().map(|topic| commit.take(find(&topic), topic)).collect();
    let mut response = OffsetCommitResponse { topics, ..OffsetCommitResponse::default() };
    if commit.is_of_unknown_partitions {
        return Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?));
    }
    let claim = CommitClaim {
        member_id: MemberId::from(request.member_id.as_str()),
        instance_id: request.group_instance_id.as_deref().map(InstanceId::from),
        epoch: request.generation_id_or_member_epoch,
        via: if call.version >= EPOCHS_FROM { CommitVia::Commit } else { CommitVia::OldCommit },
    };
    let broker = context.broker().clone();
    let groups = context.groups.clone();
    let group_id = request.group_id;
    Ok(Reply::Later(Box::pin(async move {
        if let Err(error) = groups.commit(&group_id, claim, commit.rows).await {
            let code = match error {
                // Older clients know this error instead.
                GroupError::NotFound if call.version < EPOCHS_FROM => ErrorCode::ILLEGAL_GENERATION,
                error => code(&broker, "committing offsets", &error),
            };
            refuse(&mut response, code);
        }
        frame(call.correlation_id, call.version, &response)
    })))
}

/// Whether the connection has joined its group before the topic was created again. aiokafka commits its old position without
/// a membership, when it learns that the group has removed it.
fn was_member_of_deleted(context: &Context, group: &str, topic: &Topic) -> bool {
    let joined_at = context.session.joined_at(group);
    let resets = &context.broker().env().consumer_watch().resets;
    joined_at
        .zip(topic.partition(0))
        .is_some_and(|(joined_at, log)| resets.was_deleted_since(&**log, joined_at))
}

/// The part of a request that can be committed.
struct Commit {
    rows: Vec<OffsetRow>,
    now: TimestampMs,
    expires_at: Option<TimestampMs>,
    /// See [`fits`].
    metadata_units_max: usize,
    /// Whether none of the partitions exists. In that case the group is not involved.
    is_of_unknown_partitions: bool,
}

impl Commit {
    fn new(context: &Context, request: &OffsetCommitRequest) -> Self {
        let now = context.broker().clock().wall();
        let retention = Some(request.retention_time_ms).filter(|ms| *ms != BROKERS_RETENTION);
        Self {
            rows: Vec::with_capacity(request.topics.first().map_or(0, |topic| topic.partitions.len())),
            now,
            expires_at: retention.map(|ms| TimestampMs(now.0.saturating_add(ms))),
            metadata_units_max: context.broker().settings().offset_metadata_max_bytes as usize,
            is_of_unknown_partitions: true,
        }
    }

    /// Adds the offsets of a topic that can be committed, and returns the errors for the others.
    fn take(
        &mut self,
        topic: Result<&Arc<Topic>, ErrorCode>,
        asked: OffsetCommitRequestTopic,
    ) -> OffsetCommitResponseTopic {
        let partition = |partition: OffsetCommitRequestPartition| OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code: match topic {
                Ok(topic) => self.take_partition(topic, partition),
                Err(error) => error,
            },
            ..OffsetCommitResponsePartition::default()
        };
        OffsetCommitResponseTopic {
            partitions: asked.partitions.into_iter().map(partition).collect(),
            name: asked.name,
            topic_id: asked.topic_id,
            ..OffsetCommitResponseTopic::default()
        }
    }

    fn take_partition(&mut self, topic: &Topic, asked: OffsetCommitRequestPartition) -> ErrorCode {
        if topic.partition(asked.partition_index).is_none() {
            return ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        }
        self.is_of_unknown_partitions = false;
        let metadata = asked.committed_metadata.as_deref().unwrap_or_default();
        if !fits(metadata, self.metadata_units_max) {
            return ErrorCode::OFFSET_METADATA_TOO_LARGE;
        }
        self.rows.push(OffsetRow {
            key: OffsetKey { topic: topic.id, partition: PartitionIndex(asked.partition_index) },
            topic_name: topic.name.clone(),
            offset: Offset(asked.committed_offset),
            leader_epoch: LeaderEpoch(asked.committed_leader_epoch.max(LeaderEpoch::NONE.0)),
            metadata: metadata.to_owned(),
            committed_at: match asked.commit_timestamp {
                BROKERS_TIME => self.now,
                given => TimestampMs(given),
            },
            expires_at: self.expires_at,
        });
        ErrorCode::NONE
    }
}

/// Finds a topic that the client may read, by its id if the request has one.
pub(super) fn find<'a>(
    context: &Context,
    topics: &'a Topics,
    name: &str,
    id: Option<Uuid>,
) -> Result<&'a Arc<Topic>, ErrorCode> {
    permitted_topic(topics, name, id, |name| context.check(Operation::Read, ResourceKind::Topic, name))
}

/// Whether a text has at most `units_max` UTF-16 code units. Kafka measures the length in this unit.
pub(super) fn fits(text: &str, units_max: usize) -> bool {
    text.len() <= units_max || text.encode_utf16().take(units_max.saturating_add(1)).count() <= units_max
}

/// Nothing was committed: sets this error for every partition, except for those that the client may not read.
fn refuse(response: &mut OffsetCommitResponse, error_code: ErrorCode) {
    let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|it| it.error_code != ErrorCode::TOPIC_AUTHORIZATION_FAILED) {
        partition.error_code = error_code;
    }
}
