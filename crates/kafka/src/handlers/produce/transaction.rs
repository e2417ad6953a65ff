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
    reply::RequestError,
};

const CODES: Codes = Codes { fenced_from: i16::MAX, abortable_from: 11 };
/// The first version whose partitions join the transaction by themselves (KIP-890).
const JOINS_FROM: i16 = 12;

/// The producer of the request's first transactional batch.
pub(super) fn first_sender(request: &ProduceRequest) -> Option<ProducerInstance> {
    request.topic_data.iter().flat_map(|topic| &topic.partition_data).find_map(sender)
}

/// Like [`enter`], but closes the connection if the client must send the batch again. A log accepts any sequence from a new
/// producer, so the next batch could overtake this one.
pub(super) async fn enter_in_order(
    context: &Context,
    call: Call,
    request: &ProduceRequest,
    producer: ProducerInstance,
) -> Result<Result<Option<Turn>, Refusal>, RequestError> {
    match enter(context, call, request, producer).await {
        Err(Refusal {
            code: ErrorCode::CONCURRENT_TRANSACTIONS | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            why,
            ..
        }) => Err(RequestError::TransactionBusy(why)),
        turn => Ok(turn),
    }
}

/// The producer of a transactional batch. `None` for other records.
fn sender(partition: &PartitionProduceData) -> Option<ProducerInstance> {
    let Records::Bytes(records) = &partition.records else { return None };
    let header = BatchHeader::parse(records).ok()?;
    (header.is_transactional() && header.has_producer_id()).then(|| ProducerInstance::of(&header))
}

/// Waits for the turn of the request's transactional id. In a cluster there is none: the storage verifies the batches.
async fn enter(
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
