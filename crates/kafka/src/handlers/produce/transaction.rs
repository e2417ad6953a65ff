//! Transactional batches. They are appended during the turn of their transactional id, so that none can follow the end of
//! its transaction.

use ottla_engine::{
    coordinator::transaction::Adding,
    rules::{Operation, ResourceKind},
    transactions::{TransactionError, Turn, partition_of},
};
use ottla_protocol::{
    ErrorCode, Records,
    messages::produce::{PartitionProduceData, ProduceRequest},
};
use ottla_records::{BatchHeader, ProducerInstance};

use super::{Refusal, find};
use crate::{
    context::{Call, Context},
    handlers::transactions::Codes,
    permissions::DENIED,
};

const CODES: Codes = Codes { fenced_from: i16::MAX, abortable_from: 11 };
/// The first version whose partitions join the transaction by themselves (KIP-890).
const JOINS_FROM: i16 = 12;

/// The producer of a transactional batch. `None` for other records.
pub(super) fn sender(partition: &PartitionProduceData) -> Option<ProducerInstance> {
    let Records::Bytes(records) = &partition.records else { return None };
    let header = BatchHeader::parse(records).ok()?;
    (header.is_transactional() && header.has_producer_id()).then(|| ProducerInstance::of(&header))
}

/// Waits for the turn of the request's transactional id. In a cluster there is none: the storage verifies the batches.
pub(super) async fn enter(
    context: &Context,
    call: Call,
    request: &ProduceRequest,
    producer: ProducerInstance,
) -> Result<Option<Turn>, Refusal> {
    let Some(id) = &request.transactional_id else {
        return Err(Refusal::new(
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            "a transactional batch needs a transactional id",
        ));
    };
    context
        .check(Operation::Write, ResourceKind::TransactionalId, id)
        .map_err(|code| Refusal::new(code, DENIED))?;
    if context.broker().cluster().is_some() {
        return Ok(None);
    }
    let mut joining = Vec::new();
    if call.version >= JOINS_FROM {
        let topics = context.broker().topics();
        for data in &request.topic_data {
            let Some(topic) = find(context, &topics, call, data).ok().filter(|topic| !topic.is_internal)
            else {
                continue;
            };
            let own = data
                .partition_data
                .iter()
                .filter(|it| sender(it) == Some(producer) && topic.partition(it.index).is_some());
            joining.extend(own.map(|it| partition_of(topic, it.index)));
        }
    }
    context
        .broker()
        .add_to_transaction(id, producer, joining, Adding::WithRecords)
        .await
        .map(Some)
        .map_err(|error| refusal(call, error))
}

pub(super) fn refusal(call: Call, error: TransactionError) -> Refusal {
    let why = error.to_string();
    Refusal::new(CODES.of(call, error), why)
}
