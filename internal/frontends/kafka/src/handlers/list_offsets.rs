//! ListOffsets (2), versions 0 to 11: returns offsets of partitions for a time, or for one of these timestamps:
//!
//! | timestamp | offset | from version |
//! |---|---|---|
//! | -1 | the end of the log | 0 |
//! | -2 | the log start | 0 |
//! | -3 | the first record with the greatest timestamp | 7 |
//! | -4 | the offset from which all segments are on the disk | 8 |
//! | -5 | in a tiered topic, the last offset of the closed segments that the bucket has | 9 |
//! | -6 | in a tiered topic, the offset after that, or else the log start | 11 |
//!
//! Version 0 gets a list of offsets: the starts of the newest segments that are not newer than the time. From
//! version 4 on, an offset comes with its leader epoch (KIP-320). For consumers of committed records, the log ends at
//! the last stable offset. A connection that [resets after lost records](ottla_engine::consumers::start_positions) gets the log start for -1.

use std::sync::Arc;

use ottla_engine::{
    lag::review::{count_losses_first, note_end},
    rules::{Operation, ResourceKind},
    topics::read::{Isolation, look_up_all},
};
use ottla_protocol::{
    EncodeError, ErrorCode,
    messages::list_offsets::{
        ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
        ListOffsetsTopicResponse,
    },
};
use ottla_records::{LeaderEpoch, Offset, TimestampMs};
use ottla_storage::{FoundRecord, Log, TimeQuery};

use super::{count, following::FollowedLogs, leader_epochs::epoch_at, transactions::isolation};
use crate::{
    context::{Call, Context},
    errors,
    reply::{Frame, Reply, frame},
};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const GREATEST: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

pub(crate) fn handle(context: &Context, call: Call, request: ListOffsetsRequest) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, request)))
}

async fn answer(context: Context, call: Call, request: ListOffsetsRequest) -> Result<Frame, EncodeError> {
    let topics = context.broker().topics();
    let named = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|partition| (&*topic.name, partition.partition_index)));
    let times = count(named.clone());
    let followed = FollowedLogs::in_zone(&context, named).await;
    let mut answers = Vec::with_capacity(request.topics.len());
    let look_up = async |log: Option<&Arc<dyn Log>>, asked: &ListOffsetsPartition| {
        let index = asked.partition_index;
        let is_reset = log.is_some_and(|log| note_question(&context, log, asked));
        let asked = &ListOffsetsPartition {
            timestamp: if is_reset { EARLIEST } else { asked.timestamp },
            ..asked.clone()
        };
        match call.version {
            0 => respond_with_list(index, list(&context, &followed, log, asked).await),
            _ => respond(
                call,
                index,
                find(&context, &followed, call, log, asked, request.isolation_level).await,
            ),
        }
    };
    // The lookups that may wait for the bucket, each with the place of its answer.
    let mut searches = Vec::new();
    let mut is_refreshed = false;
    for asked in &request.topics {
        let topic = context
            .check(Operation::Describe, ResourceKind::Topic, &asked.name)
            .map(|()| topics.named(&asked.name));
        let mut partitions = Vec::with_capacity(asked.partitions.len());
        for partition in &asked.partitions {
            let index = partition.partition_index;
            let log = match topic {
                Ok(topic) => topic.and_then(|topic| topic.partition(index)),
                Err(denied) => {
                    partitions.push(match call.version {
                        0 => respond_with_list(index, Err(denied)),
                        _ => respond(call, index, Err(denied)),
                    });
                    continue;
                }
            };
            if let Some(log) =
                log.filter(|log| !is_refreshed && context.broker().offsets_topic().needs_refresh(log))
            {
                match partition.timestamp {
                    LATEST => context.broker().offsets_topic().refresh_end(log).await,
                    GREATEST | 0.. => context.broker().offsets_topic().refresh(log).await,
                    _ => {}
                }
                is_refreshed = true;
            }
            // Some clients compare their offset with the start, and skip without a fetch.
            if let Some(log) = log.filter(|_| partition.timestamp == EARLIEST) {
                count_losses_first(context.broker(), log).await;
            }
            let is_repeated = times.get(&(&*asked.name, index)).is_some_and(|times| *times > 1);
            partitions.push(if is_repeated && call.version > 0 {
                // It is unclear which of the requests for this partition counts.
                respond(call, index, Err(ErrorCode::INVALID_REQUEST))
            } else if matches!(partition.timestamp, GREATEST | 0..) || call.version == 0 {
                searches.push((answers.len(), partitions.len(), log, partition));
                ListOffsetsPartitionResponse::default()
            } else {
                look_up(log, partition).await
            });
        }
        answers.push(ListOffsetsTopicResponse {
            name: asked.name.clone(),
            partitions,
            ..ListOffsetsTopicResponse::default()
        });
    }
    let lookups = searches.iter().map(|&(.., log, asked)| look_up(log, asked));
    let found = look_up_all(context.broker().capabilities(), lookups).await;
    for (&(topic, partition, ..), found) in searches.iter().zip(found) {
        answers[topic].partitions[partition] = found;
    }
    let response = ListOffsetsResponse { topics: answers, ..ListOffsetsResponse::default() };
    frame(call.correlation_id, call.version, &response)
}

/// Notes a question for a bound. Returns whether it is a reset that must lead to the first record.
fn note_question(context: &Context, log: &Arc<dyn Log>, asked: &ListOffsetsPartition) -> bool {
    let fetches = &context.broker().env().consumer_watch().fetches;
    let now = context.broker().clock().monotonic();
    let mut reads = context.session.reads.borrow_mut();
    let epoch = asked.current_leader_epoch;
    match asked.timestamp {
        EARLIEST => {
            fetches.note_question_for_start(log.id());
            reads.note_question_for_start(log.id(), now);
            false
        }
        LATEST => {
            fetches.note_question_for_end(log.id());
            // librdkafka names the leader epoch in a reset, but not in its two questions for the bounds. A reset can come between them.
            let may_be_bound = epoch < 0 || !context.is_librdkafka();
            !context.asks_as_administrator(epoch) && reads.note_question_for_end(&**log, may_be_bound, now)
        }
        _ => false,
    }
}

/// The offset for a timestamp; `None` if there is none.
async fn find(
    context: &Context,
    followed: &FollowedLogs,
    call: Call,
    log: Option<&Arc<dyn Log>>,
    asked: &ListOffsetsPartition,
    isolation_level: i8,
) -> Result<Option<FoundRecord>, ErrorCode> {
    let is_known = match asked.timestamp {
        EARLIEST_PENDING_UPLOAD => call.version >= 11,
        LATEST_TIERED => call.version >= 9,
        EARLIEST_LOCAL => call.version >= 8,
        GREATEST => call.version >= 7,
        time => time >= EARLIEST,
    };
    if !is_known {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    let log = log.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let role = followed.role(context, log, asked.current_leader_epoch)?;
    let current = role.epoch();
    let bounds = log.bounds();
    let end = if isolation(isolation_level) == Isolation::Committed {
        bounds.last_stable
    } else {
        Offset(i64::MAX)
    };
    let without_time = |offset, leader_epoch| {
        role.check(context, log)?;
        Ok(Some(FoundRecord { offset, timestamp: TimestampMs::NONE, leader_epoch }))
    };
    let at = |offset| without_time(offset, epoch_at(log, current, offset));
    let copied_end = || log.tiers().and_then(|tiers| tiers.copied_end);
    if asked.timestamp == LATEST {
        note_end(context.broker(), context.fetcher(), log.id(), end.min(bounds.high_watermark));
    }
    let wanted = match asked.timestamp {
        LATEST if end < bounds.high_watermark => return at(end),
        // The next record will have the broker's current epoch.
        LATEST => return without_time(bounds.high_watermark, current),
        EARLIEST => return at(bounds.log_start),
        EARLIEST_LOCAL => return at(log.tiers().map_or(bounds.log_start, |tiers| tiers.local_start)),
        LATEST_TIERED => {
            let end = copied_end().filter(|end| *end > bounds.log_start);
            return end.map_or(Ok(None), |end| at(Offset(end.0 - 1)));
        }
        EARLIEST_PENDING_UPLOAD => return copied_end().map_or(Ok(None), at),
        GREATEST => TimeQuery::Greatest,
        time => TimeQuery::AtOrAfter(TimestampMs(time)),
    };
    let found = log.clone().find_by_time(wanted).await.map_err(|error| errors::read(&error))?;
    if found.is_some_and(|it| it.offset >= log.bounds().high_watermark) {
        // The record with the greatest timestamp may still be on its way to the bucket.
        let upload = context.broker().env().wait_until_durable();
        upload.await.map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    }
    role.check(context, log)?;
    Ok(found.filter(|found| found.offset < end))
}

/// The offsets for version 0, in descending order.
async fn list(
    context: &Context,
    followed: &FollowedLogs,
    log: Option<&Arc<dyn Log>>,
    asked: &ListOffsetsPartition,
) -> Result<Vec<i64>, ErrorCode> {
    if asked.timestamp < EARLIEST {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    let log = log.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let role = followed.role(context, log, -1)?;
    let bounds = log.bounds();
    role.check(context, log)?;
    let mut offsets = vec![bounds.log_start.0];
    if asked.timestamp != EARLIEST {
        let segments = log.clone().segments().await.map_err(|error| errors::read(&error))?;
        let end = (bounds.high_watermark, context.broker().clock().wall());
        // A segment that was begun meanwhile lies beyond the end.
        let starts = segments.into_iter().filter(|(start, _)| *start < bounds.high_watermark).chain([end]);
        let is_old = |time: TimestampMs| asked.timestamp == LATEST || time.0 <= asked.timestamp;
        offsets = starts.filter(|(_, time)| is_old(*time)).map(|(start, _)| start.0).collect();
    }
    offsets.dedup();
    offsets.reverse();
    offsets.truncate(usize::try_from(asked.max_num_offsets).unwrap_or(0));
    Ok(offsets)
}

fn respond_with_list(
    partition_index: i32,
    found: Result<Vec<i64>, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let answer = ListOffsetsPartitionResponse { partition_index, ..ListOffsetsPartitionResponse::default() };
    match found {
        Ok(old_style_offsets) => ListOffsetsPartitionResponse { old_style_offsets, ..answer },
        Err(error_code) => ListOffsetsPartitionResponse { error_code, ..answer },
    }
}

fn respond(
    call: Call,
    partition_index: i32,
    found: Result<Option<FoundRecord>, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let answer = ListOffsetsPartitionResponse { partition_index, ..ListOffsetsPartitionResponse::default() };
    match found {
        Ok(Some(FoundRecord { offset: Offset(offset), timestamp, leader_epoch: LeaderEpoch(epoch) })) => {
            // Older versions have no field for the epoch.
            let leader_epoch = if call.version < 4 { -1 } else { epoch };
            ListOffsetsPartitionResponse { offset, timestamp: timestamp.0, leader_epoch, ..answer }
        }
        Ok(None) => answer,
        Err(error_code) => ListOffsetsPartitionResponse { error_code, ..answer },
    }
}
