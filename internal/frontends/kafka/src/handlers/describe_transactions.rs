//! DescribeTransactions (65), version 0: the state of transactional ids, with the partitions that the client may see.
//!
//! With Ottla's tag [`COPIED_IDS`], each id has the producer that another cluster must import, instead of the current one.

use ottla_engine::rules::{Operation, ResourceKind};
use ottla_protocol::{
    ErrorCode,
    messages::{
        describe_transactions::{
            DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
        },
        init_producer_id::COPIED_IDS,
    },
};

use super::groups::each_once;
use crate::{
    context::{Call, Context},
    errors,
};

pub(crate) async fn answer(
    context: Context,
    _: Call,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut response = DescribeTransactionsResponse::default();
    let is_export = request.unknown_tagged_fields.get(COPIED_IDS).is_some();
    for transactional_id in each_once(request.transactional_ids) {
        let state = describe(&context, &transactional_id, is_export)
            .await
            .unwrap_or_else(|error_code| TransactionState { error_code, ..Default::default() });
        response.transaction_states.push(TransactionState { transactional_id, ..state });
    }
    response
}

async fn describe(context: &Context, id: &str, is_export: bool) -> Result<TransactionState, ErrorCode> {
    context.check(Operation::Describe, ResourceKind::TransactionalId, id)?;
    let found = context
        .broker()
        .transactions()
        .describe_transaction(id)
        .await
        .map_err(|error| errors::transaction(&error))?;
    let transaction = found.ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)?;
    let known = context.broker().topics();
    let record = transaction.record();
    let partitions = known.in_transaction(&transaction);
    let topics = partitions.chunk_by(|one, other| one.topic == other.topic).filter_map(|partitions| {
        let name = &*known.with_id(partitions[0].topic)?.name;
        context.allows_silently(Operation::Describe, ResourceKind::Topic, name).then(|| TopicData {
            topic: name.into(),
            partitions: partitions.iter().map(|it| it.partition.0).collect(),
            ..Default::default()
        })
    });
    let producer = if is_export { record.producer_to_export() } else { record.producer };
    Ok(TransactionState {
        transaction_state: transaction.state().name().into(),
        transaction_timeout_ms: i32::try_from(record.timeout.as_millis()).unwrap_or(i32::MAX),
        transaction_start_time_ms: record.started_at().map_or(-1, |time| time.0),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0,
        topics: topics.collect(),
        ..Default::default()
    })
}
