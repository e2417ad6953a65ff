//! Transactional batches. They are appended during the lock of their transactional id, so that none can follow the end of
//! its transaction.

use ottla_engine::{
    coordinator::transaction::Adding,
    rules::{Operation, ResourceKind},
    transactions::{TransactionError, TransactionLock, partition_of},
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
    request
        .topic_data
        .iter()
        .flat_map(|topic| &topic.partition_data)
        .find_map(transactional_header)
        .as_ref()
        .map(ProducerInstance::of)
}

/// Like [`enter`], but closes the connection if the client must send the batch again. A log accepts any sequence from a new
/// producer, so the next batch could overtake this one.
pub(super) async fn enter_in_order(
    context: &Context,
    call: Call,
    request: &ProduceRequest,
    producer: ProducerInstance,
) -> Result<Result<Option<TransactionLock>, Refusal>, RequestError> {
    match enter(context, call, request, producer).await {
        Err(Refusal {
            code: ErrorCode::CONCURRENT_TRANSACTIONS | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            why,
            ..
        }) => Err(RequestError::TransactionBusy(why)),
        lock => Ok(lock),
    }
}

/// The header of a transactional batch. `None` for other records.
fn transactional_header(partition: &PartitionProduceData) -> Option<BatchHeader> {
    let Records::Bytes(records) = &partition.records else { return None };
    let header = BatchHeader::parse(records).ok()?;
    (header.is_transactional() && header.has_producer_id()).then_some(header)
}

/// Waits for the lock of the request's transactional id. In a cluster there is none: the storage verifies the batches.
async fn enter(
    context: &Context,
    call: Call,
    request: &ProduceRequest,
    producer: ProducerInstance,
) -> Result<Option<TransactionLock>, Refusal> {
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
    let topics = context.broker().topics();
    let batches = || {
        let found = request
            .topic_data
            .iter()
            .filter_map(|data| Some((find(context, &topics, call, data).ok()?, data)));
        found.filter(|(topic, _)| !topic.is_internal).flat_map(|(topic, data)| {
            data.partition_data.iter().filter_map(move |it| {
                let header =
                    transactional_header(it).filter(|header| ProducerInstance::of(header) == producer)?;
                Some((partition_of(topic, it.index), topic.partition(it.index)?, header))
            })
        })
    };
    let joining = if call.version >= JOINS_FROM {
        batches().map(|(partition, ..)| partition).collect()
    } else {
        Vec::new()
    };
    let entering = async {
        let lock = context.broker().add_to_transaction(id, producer, joining, Adding::WithRecords).await?;
        if !lock.is_inherited() {
            return Ok(lock);
        }
        lock.check_inherited(
            batches().map(|(partition, log, header)| (partition, log.clone(), header)).collect(),
        )
        .await
    };
    entering.await.map(Some).map_err(|error| refusal(call, error))
}

pub(super) fn refusal(call: Call, error: TransactionError) -> Refusal {
    let why = error.to_string();
    Refusal::new(CODES.of(call, error), why)
}
