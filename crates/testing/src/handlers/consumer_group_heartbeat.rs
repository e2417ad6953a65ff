//! ConsumerGroupHeartbeat (68), versions 0 and 1 (KIP-848). Both of Kafka's assignor names select the same assignor.
//! Regular expressions are not supported, and return INVALID_REGULAR_EXPRESSION.

use ottla_protocol::{
    ErrorCode,
    messages::consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse},
};
use tokio::time::Instant;

use super::{Call, Done};
use crate::{groups::require, state::ClusterState};

pub(super) fn handle(
    state: &mut ClusterState,
    call: &Call,
    request: ConsumerGroupHeartbeatRequest,
) -> Done<ConsumerGroupHeartbeatResponse> {
    let response = call.on_broker(|| {
        check(&request, call.version)?;
        let topics =
            state.topics.iter().map(|(name, it)| (name.as_str().into(), (it.id, it.partitions.len() as i32)));
        let topics = topics.collect();
        let timing = state.settings.group_timing;
        let group = state.coordinated(call.node, &request.group_id)?;
        require(group.classic.is_empty(), ErrorCode::GROUP_ID_NOT_FOUND)?;
        group.consumer.heartbeat(request, call.client_id.clone(), &topics, timing, Instant::now())
    });
    Done::Answer(
        response
            .unwrap_or_else(|error_code| ConsumerGroupHeartbeatResponse { error_code, ..Default::default() }),
    )
}

fn check(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Result<(), ErrorCode> {
    require(
        request.subscribed_topic_regex.as_deref().is_none_or(str::is_empty),
        ErrorCode::INVALID_REGULAR_EXPRESSION,
    )?;
    require(
        matches!(request.server_assignor.as_deref(), None | Some("uniform" | "range")),
        ErrorCode::UNSUPPORTED_ASSIGNOR,
    )?;
    let is_complete = match request.member_epoch {
        0 => {
            request.rebalance_timeout_ms >= 0
                && request.subscribed_topic_names.is_some()
                && request.topic_partitions.as_ref().is_some_and(Vec::is_empty)
        }
        -2 => request.instance_id.is_some(),
        epoch => epoch >= -1,
    };
    require(is_complete && (version == 0 || !request.member_id.is_empty()), ErrorCode::INVALID_REQUEST)
}
