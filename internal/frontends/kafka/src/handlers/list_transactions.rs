//! ListTransactions (66), versions 0 to 2: the transactional ids that the client may see, filtered by state and producer id.
//! Version 1 adds a filter by age (KIP-994), and version 2 one by a regular expression (KIP-1152).

use std::{collections::HashSet, ops::ControlFlow};

use ottla_budget::RAISE_BUDGET;
use ottla_engine::{
    coordinator::transaction::State,
    rules::{Operation, ResourceKind},
    transactions::TransactionOverview,
};
use ottla_protocol::{
    ErrorCode,
    messages::list_transactions::{ListTransactionsRequest, ListTransactionsResponse, TransactionState},
};

use super::groups::each_once;
use crate::{
    context::{Call, Context},
    errors,
};

/// States that only Kafka has. They are valid filters.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];
/// The memory for an id in the response, besides its text.
const ID_BYTES: usize = 160;

pub(crate) async fn answer(
    context: Context,
    _: Call,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    if context.broker().ownership().has_incomplete_lists() {
        return ListTransactionsResponse {
            error_code: ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ..Default::default()
        };
    }
    let is_known =
        |name: &str| UNUSED_STATES.contains(&name) || State::ALL.iter().any(|state| state.name() == name);
    let has_states = !request.state_filters.is_empty();
    let (states, unknown_state_filters): (Vec<_>, _) =
        each_once(request.state_filters).partition(|name| is_known(name));
    let producers: HashSet<i64> = request.producer_id_filters.into_iter().collect();
    let broker = context.broker();
    let age_min = request.duration_filter;
    let now = broker.clock().wall();
    let mut space = context.memory.plan.list_bytes_max;
    let mut transaction_states = Vec::new();
    let add = |TransactionOverview { id, record, state }| {
        if (!has_states || states.iter().any(|name| name.as_str() == state.name()))
            && (producers.is_empty() || producers.contains(&record.producer.id.0))
            && (age_min < 0
                || record.started_at().is_none_or(|start| now.0.saturating_sub(start.0) > age_min))
            && context.allows_silently(Operation::Describe, ResourceKind::TransactionalId, &id)
        {
            space = space.saturating_sub(ID_BYTES + 2 * id.len());
            transaction_states.push(TransactionState {
                transactional_id: id.as_ref().into(),
                producer_id: record.producer.id.0,
                transaction_state: state.name().into(),
                ..Default::default()
            });
        }
        if space == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let pattern =
        request.transactional_id_pattern.as_deref().filter(|text| !text.is_empty()).map(str::to_owned);
    let error_code = match broker.transactions().list_transactions(pattern, add).await {
        Ok(ControlFlow::Continue(())) => {
            return ListTransactionsResponse {
                unknown_state_filters,
                transaction_states,
                ..Default::default()
            };
        }
        Ok(ControlFlow::Break(())) => {
            // No condition: only tools ask for this list, and their user sees the error.
            broker.notices().failed(
                "listing transactions",
                &format!("the response would be too large: use a filter, or {RAISE_BUDGET}"),
            );
            ErrorCode::INVALID_REQUEST
        }
        Err(error) => errors::transaction(&error),
    };
    ListTransactionsResponse { error_code, ..Default::default() }
}
