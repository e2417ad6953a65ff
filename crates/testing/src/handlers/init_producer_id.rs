//! InitProducerId (22), versions 0 to 5. Returns an id for an idempotent producer. The id is always new, even
//! if the producer sends its current one (KIP-360): without transactions, producers increment their epoch
//! themselves. A transactional id keeps its producer id, and gets a new epoch.

use ottla_protocol::{
    ErrorCode,
    messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse},
};

use super::{Call, Done, transaction::on_coordinator};
use crate::state::ClusterState;

pub(super) fn handle(
    state: &mut ClusterState,
    call: &Call,
    request: InitProducerIdRequest,
) -> Done<InitProducerIdResponse> {
    let half_told = (request.producer_id == -1) != (request.producer_epoch == -1);
    let current = (request.producer_id != -1).then_some((request.producer_id, request.producer_epoch));
    let producer = match &request.transactional_id {
        _ if half_told => Err(ErrorCode::INVALID_REQUEST),
        Some(id) => on_coordinator(state, call, |state| state.init_transactions(id, current)),
        None => call.error().map_or_else(|| Ok((state.next_producer_id(), 0)), Err),
    };
    Done::Answer(match producer {
        Ok((producer_id, producer_epoch)) => {
            InitProducerIdResponse { producer_id, producer_epoch, ..Default::default() }
        }
        Err(error_code) => InitProducerIdResponse { error_code, producer_epoch: -1, ..Default::default() },
    })
}
