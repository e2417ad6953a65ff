//! EndTxn (26), versions 0 to 5: commits or aborts a transaction. Version 5 raises the producer's epoch (KIP-890).
//!
//! Unlike in Kafka, the response waits for the markers. So the next transaction can begin at once.

use ottla_engine::rules::{Operation, ResourceKind};
use ottla_protocol::{
    ErrorCode,
    messages::end_txn::{EndTxnRequest, EndTxnResponse},
};
use ottla_records::{Outcome, ProducerInstance};

use super::transactions::Codes;
use crate::context::{Call, Context};

const CODES: Codes = Codes { fenced_from: 2, abortable_from: 4 };
/// The first version that raises the epoch.
const RAISES_FROM: i16 = 5;

pub(crate) async fn answer(context: Context, call: Call, request: EndTxnRequest) -> EndTxnResponse {
    match end(&context, call, &request).await {
        Ok(next) => {
            EndTxnResponse { producer_id: next.id.0, producer_epoch: next.epoch.0, ..Default::default() }
        }
        Err(error_code) => EndTxnResponse { error_code, ..Default::default() },
    }
}

async fn end(context: &Context, call: Call, request: &EndTxnRequest) -> Result<ProducerInstance, ErrorCode> {
    let id = &request.transactional_id;
    let sender = ProducerInstance::new(request.producer_id, request.producer_epoch);
    context.check(Operation::Write, ResourceKind::TransactionalId, id)?;
    let outcome = if request.committed { Outcome::Commit } else { Outcome::Abort };
    context
        .broker()
        .transactions()
        .end_transaction(id, sender, outcome, call.version >= RAISES_FROM)
        .await
        .map_err(|error| CODES.of(call, error))
}
