//! AddOffsetsToTxn (25), versions 0 to 4: announces that a transaction will commit offsets.

use ottla_engine::{
    coordinator::transaction::Adding,
    rules::{Operation, ResourceKind},
    transactions::OFFSETS_PARTITION,
};
use ottla_protocol::{
    ErrorCode,
    messages::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse},
};
use ottla_records::ProducerInstance;

use super::transactions::Codes;
use crate::context::{Call, Context};

const CODES: Codes = Codes { fenced_from: 2, abortable_from: 4 };

pub(crate) async fn answer(
    context: Context,
    call: Call,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let error_code = add(&context, call, &request).await.err().unwrap_or_default();
    AddOffsetsToTxnResponse { error_code, ..Default::default() }
}

async fn add(context: &Context, call: Call, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    let id = &request.transactional_id;
    let sender = ProducerInstance::new(request.producer_id, request.producer_epoch);
    context.check(Operation::Write, ResourceKind::TransactionalId, id)?;
    context.check(Operation::Read, ResourceKind::Group, &request.group_id)?;
    let added = context
        .broker()
        .transactions()
        .add_to_transaction(id, sender, vec![OFFSETS_PARTITION], Adding::InAdvance)
        .await;
    added.map(drop).map_err(|error| CODES.of(call, error))
}
