//! AddPartitionsToTxn (24), versions 0 to 5: adds partitions to a transaction, either all or none.
//!
//! Versions 4 and 5 are for brokers. They name several transactions, and can ask only whether partitions were added.

use ottla_engine::{
    coordinator::{assignor::TopicPartition, transaction::Adding},
    rules::{Operation, ResourceKind},
    transactions::partition_of,
};
use ottla_protocol::{
    ErrorCode,
    messages::add_partitions_to_txn::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
        AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
    },
};
use ottla_records::ProducerInstance;

use super::transactions::Codes;
use crate::context::{Call, Context, lacks_partitions};

const CODES: Codes = Codes { fenced_from: 2, abortable_from: 5 };
/// The first version for brokers.
const BATCHED_FROM: i16 = 4;

pub(crate) async fn answer(
    context: Context,
    call: Call,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    if call.version < BATCHED_FROM {
        let asked = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            topics: request.v3_and_below_topics,
            ..Default::default()
        };
        response.results_by_topic_v3_and_below = result(&context, call, asked).await.topic_results;
    } else if let Err(denied) = context.check_cluster(Operation::ClusterAction) {
        response.error_code = denied;
    } else {
        for asked in request.transactions {
            response.results_by_transaction.push(result(&context, call, asked).await);
        }
    }
    response
}

async fn result(
    context: &Context,
    call: Call,
    asked: AddPartitionsToTxnTransaction,
) -> AddPartitionsToTxnResult {
    let mut codes = add(context, call, &asked).await.into_iter();
    let topics = asked.topics.into_iter().map(|topic| {
        let partitions =
            topic.partitions.into_iter().zip(&mut codes).map(|(partition_index, partition_error_code)| {
                AddPartitionsToTxnPartitionResult {
                    partition_index,
                    partition_error_code,
                    ..Default::default()
                }
            });
        AddPartitionsToTxnTopicResult {
            name: topic.name,
            results_by_partition: partitions.collect(),
            ..Default::default()
        }
    });
    AddPartitionsToTxnResult {
        transactional_id: asked.transactional_id,
        topic_results: topics.collect(),
        ..Default::default()
    }
}

/// Returns the code of each partition, in order.
async fn add(context: &Context, call: Call, asked: &AddPartitionsToTxnTransaction) -> Vec<ErrorCode> {
    let has_unknown = |topics: &_| {
        asked.topics.iter().any(|it| lacks_partitions(topics, &it.name, None, it.partitions.iter().copied()))
    };
    context.broker().controller().look_for_topics(has_unknown).await;
    let found = find(context, call, asked);
    let Ok(partitions) = found.iter().copied().collect::<Result<Vec<_>, _>>() else {
        return found.iter().map(|it| it.err().unwrap_or(ErrorCode::OPERATION_NOT_ATTEMPTED)).collect();
    };
    let sender = ProducerInstance::new(asked.producer_id, asked.producer_epoch);
    let new = if asked.verify_only { Vec::new() } else { partitions.clone() };
    match context
        .broker()
        .transactions()
        .add_to_transaction(&asked.transactional_id, sender, new, Adding::InAdvance)
        .await
    {
        Ok(lock) => partitions
            .iter()
            .map(|it| lock.admit(sender, *it).err().map_or(ErrorCode::NONE, |why| CODES.of(call, why)))
            .collect(),
        Err(error) => vec![CODES.of(call, error); partitions.len()],
    }
}

/// Finds the partitions that the client may write to.
fn find(
    context: &Context,
    call: Call,
    asked: &AddPartitionsToTxnTransaction,
) -> Vec<Result<TopicPartition, ErrorCode>> {
    let is_broker = call.version >= BATCHED_FROM;
    let check = |kind, name| if is_broker { Ok(()) } else { context.check(Operation::Write, kind, name) };
    let allowed = check(ResourceKind::TransactionalId, &asked.transactional_id);
    let topics = context.broker().topics();
    let partitions = asked.topics.iter().flat_map(|wanted| {
        let topic = allowed
            .and_then(|()| check(ResourceKind::Topic, &wanted.name))
            .map(|()| topics.named(&wanted.name));
        wanted.partitions.iter().map(move |&index| match topic? {
            Some(topic) if topic.is_internal && !is_broker => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            Some(topic) if topic.is_view() => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
            Some(topic) if topic.partition(index).is_some() => Ok(partition_of(topic, index)),
            _ => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        })
    });
    partitions.collect()
}
