//! DescribeProducers (61), version 0: lists the idempotent producers that the broker remembers for each partition, with
//! their open transactions.

use std::{collections::BTreeMap, sync::Arc};

use ottla_engine::rules::{Operation, ResourceKind};
use ottla_protocol::{
    EncodeError, ErrorCode,
    messages::describe_producers::{
        DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
    },
};
use ottla_records::Sequence;
use ottla_storage::{Log, OpenTransaction, ProducerEntry};

use super::count;
use crate::{
    context::{Call, Context},
    reply::{Frame, Reply, frame},
};

pub(crate) fn handle(context: &Context, call: Call, request: DescribeProducersRequest) -> Reply {
    Reply::Later(Box::pin(answer(context.clone(), call, request)))
}

async fn answer(
    context: Context,
    call: Call,
    request: DescribeProducersRequest,
) -> Result<Frame, EncodeError> {
    let topics = context.broker().topics();
    let named = request
        .topics
        .iter()
        .flat_map(|topic| topic.partition_indexes.iter().map(|index| (topic.name.clone(), *index)));
    let times = count(named);
    let mut response = DescribeProducersResponse::default();
    for wanted in request.topics {
        let topic = context
            .check(Operation::Read, ResourceKind::Topic, &wanted.name)
            .and_then(|()| topics.named(&wanted.name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        let mut partitions = Vec::with_capacity(wanted.partition_indexes.len());
        for partition_index in wanted.partition_indexes {
            let log = topic.and_then(|topic| {
                topic.partition(partition_index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            });
            let mut partition = PartitionResponse { partition_index, ..PartitionResponse::default() };
            // The answer is far longer than the name of a partition.
            let is_repeated =
                times.get(&(wanted.name.clone(), partition_index)).is_some_and(|times| *times > 1);
            match log {
                _ if is_repeated => {
                    partition.error_code = ErrorCode::INVALID_REQUEST;
                    partition.error_message = Some("the partition is named more than once".into());
                }
                Ok(log) => match producers(&context, log).await {
                    Some(producers) => partition.active_producers = producers,
                    None => partition.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER,
                },
                Err(error_code) => partition.error_code = error_code,
            }
            partitions.push(partition);
        }
        response.topics.push(TopicResponse { name: wanted.name, partitions, ..TopicResponse::default() });
    }
    frame(call.correlation_id, call.version, &response)
}

/// `None` if the client must look for the leader again.
async fn producers(context: &Context, log: &Arc<dyn Log>) -> Option<Vec<ProducerState>> {
    let ownership = context.broker().ownership();
    if !ownership.leads(log) && !context.is_stand_in() {
        return None;
    }
    let (known, open) = ownership.producers(log).await.ok()?;
    let mut states =
        BTreeMap::from_iter(known.iter().map(|producer| (producer.producer_id, state(producer))));
    for OpenTransaction { producer, first } in open {
        // A repair forgets producers, but not their transactions.
        let forgotten = ProducerState {
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0.into(),
            ..ProducerState::default()
        };
        let state = states.entry(producer.id).or_insert(forgotten);
        state.current_txn_start_offset = first.0;
        state.coordinator_epoch = context.broker().ownership().leader_epoch().0;
    }
    Some(states.into_values().collect())
}

fn state(producer: &ProducerEntry) -> ProducerState {
    ProducerState {
        producer_id: producer.producer_id.0,
        producer_epoch: producer.producer_epoch.0.into(),
        last_sequence: producer.batches.last().map_or(Sequence::NONE, |last| last.last_sequence).0,
        last_timestamp: producer.last_timestamp.0,
        coordinator_epoch: -1,
        ..ProducerState::default()
    }
}
