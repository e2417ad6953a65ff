//! Finds the transactional batches of a request, checks the client's permission, and maps the engine's errors.

use std::cell::LazyCell;

use ottla_engine::{
    rules::{Operation, ResourceKind},
    transactions::{BatchesError, TransactionError, TransactionLock},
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

/// Locks the request's transactional id for its batches. The outer error closes the connection.
pub(super) async fn lock(
    context: &Context,
    call: Call,
    request: &ProduceRequest,
    sender: ProducerInstance,
) -> Result<Result<Option<TransactionLock>, Refusal>, RequestError> {
    let Some(id) = &request.transactional_id else {
        let why = "a transactional batch needs a transactional id";
        return Ok(Err(Refusal::new(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, why)));
    };
    if let Err(code) = context.check(Operation::Write, ResourceKind::TransactionalId, id) {
        return Ok(Err(Refusal::new(code, DENIED)));
    }
    let topics = LazyCell::new(|| context.broker().topics());
    let batches = || {
        let found = request
            .topic_data
            .iter()
            .filter_map(|data| Some((find(context, &topics, call, data).ok()?, data)));
        found.flat_map(|(topic, data)| {
            data.partition_data
                .iter()
                .filter_map(move |it| Some((&**topic, it.index, transactional_header(it)?)))
        })
    };
    match context
        .broker()
        .transactions()
        .lock_for_batches(id, sender, call.version >= JOINS_FROM, batches)
        .await
    {
        Ok(lock) => Ok(Ok(lock)),
        Err(BatchesError::Refused(error)) => Ok(Err(refusal(call, error))),
        Err(BatchesError::Resend(error)) => Err(RequestError::Resend(error.to_string())),
    }
}

pub(super) fn refusal(call: Call, error: TransactionError) -> Refusal {
    let why = error.to_string();
    Refusal::new(CODES.of(call, error), why)
}

/// The header of a transactional batch. `None` for other records.
fn transactional_header(partition: &PartitionProduceData) -> Option<BatchHeader> {
    let Records::Bytes(records) = &partition.records else { return None };
    let header = BatchHeader::parse(records).ok()?;
    (header.is_transactional() && header.has_producer_id()).then_some(header)
}
