//! InitProducerId (22), versions 0 to 5: returns the id and the epoch of a producer.
//!
//! An idempotent producer always gets a new id, even if it sends its current one (KIP-360). A transactional id gets its
//! next epoch. If it has an open transaction, the response waits until that is aborted.
//!
//! With Ottla's tag [`COPIED_IDS`], the request imports transactional ids of another cluster instead.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_engine::{
    Refused, RefusedFor,
    coordinator::transaction::Imported,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    ErrorCode,
    messages::init_producer_id::{COPIED_IDS, CopiedId, InitProducerIdRequest, InitProducerIdResponse},
};
use ottla_records::{Outcome, ProducerInstance};

use super::transactions::Codes;
use crate::{
    context::{Call, Context},
    errors,
    permissions::CLUSTER,
};

const CODES: Codes = Codes { fenced_from: 4, abortable_from: 5 };

pub(crate) async fn answer(
    context: Context,
    call: Call,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    if let Some(ids) = request.unknown_tagged_fields.get(COPIED_IDS) {
        return import_all(&context, ids).await;
    }
    let (error_code, producer_id, producer_epoch) = match init(&context, call, &request).await {
        Ok(producer) => (ErrorCode::NONE, producer.id.0, producer.epoch.0),
        Err(code) => (code, -1, -1),
    };
    InitProducerIdResponse { error_code, producer_id, producer_epoch, ..Default::default() }
}

async fn init(
    context: &Context,
    call: Call,
    request: &InitProducerIdRequest,
) -> Result<ProducerInstance, ErrorCode> {
    // Such a producer fails its records without sending them.
    check(context, request.transactional_id.as_deref()).inspect_err(|code| {
        let why = format_args!("{} gets no producer id: {code}", context.session.connection.describe());
        context.broker().refused().report_refused(Refused::new("", RefusedFor::Permission, 0), &why);
    })?;
    let sender = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (-1, _) | (_, -1) => return Err(ErrorCode::INVALID_REQUEST),
        (id, epoch) => Some(ProducerInstance::new(id, epoch)),
    };
    let broker = context.broker();
    if let Some(id) = &request.transactional_id {
        let timeout = Duration::from_millis(u64::try_from(request.transaction_timeout_ms).unwrap_or(0));
        return broker
            .transactions()
            .init_transactions(id, sender, timeout)
            .await
            .map_err(|error| CODES.of(call, error));
    }
    broker.transactions().next_producer_id().await.map(|id| ProducerInstance::new(id.0, 0)).map_err(|error| {
        broker.failures().failed("assigning a producer id", &error);
        errors::producer_id(&error)
    })
}

async fn import_all(context: &Context, ids: &[u8]) -> InitProducerIdResponse {
    let mut response = InitProducerIdResponse { producer_epoch: -1, ..Default::default() };
    let Some(ids) = CopiedId::decode(ids) else {
        return InitProducerIdResponse { error_code: ErrorCode::INVALID_REQUEST, ..response };
    };
    let results = join_all(ids.iter().map(|it| import(context, it))).await;
    let codes = results.into_iter().flat_map(|it| it.err().unwrap_or(ErrorCode::NONE).0.to_be_bytes());
    response.unknown_tagged_fields.insert(COPIED_IDS, codes.collect());
    response
}

async fn import(context: &Context, copied: &CopiedId) -> Result<(), ErrorCode> {
    check(context, Some(&copied.id))?;
    let imported = Imported {
        producer: ProducerInstance::new(copied.producer_id, copied.producer_epoch),
        timeout_ms: copied.timeout_ms,
        outcome: copied.is_committed.map(|it| if it { Outcome::Commit } else { Outcome::Abort }),
    };
    context
        .broker()
        .transactions()
        .import_transaction(&copied.id, imported)
        .await
        .map_err(|error| errors::transaction(&error))
}

/// A client may use an idempotent producer if it may write to any topic.
fn check(context: &Context, transactional_id: Option<&str>) -> Result<(), ErrorCode> {
    match transactional_id {
        Some(id) => context.check(Operation::Write, ResourceKind::TransactionalId, id),
        None if context.allows_silently(Operation::IdempotentWrite, ResourceKind::Cluster, CLUSTER)
            || context.allows_any(Operation::Write, ResourceKind::Topic) =>
        {
            Ok(())
        }
        None => context.check_cluster(Operation::IdempotentWrite),
    }
}
