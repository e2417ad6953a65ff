//! DescribeQuorum (55), versions 0 to 2: describes the quorum of controllers, which is the broker that Metadata names as the controller.
//!
//! There is no metadata log, so all offsets are 0.

use ottla_engine::rules::Operation;
use ottla_protocol::{
    ErrorCode,
    messages::describe_quorum::{
        DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, PartitionRequest, PartitionResponse,
        ReplicaState, TopicResponse,
    },
};

use crate::{
    context::{Call, Context},
    permissions::DENIED,
    reply::{Reply, RequestError, frame},
    zone::Reachable,
};

/// The topic of Kafka's metadata log, which has one partition.
const METADATA: &str = "__cluster_metadata";

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: DescribeQuorumRequest,
) -> Result<Reply, RequestError> {
    if let Err(error_code) = context.check_cluster(Operation::Describe) {
        let error_message = Some(DENIED.into());
        let response =
            DescribeQuorumResponse { error_code, error_message, ..DescribeQuorumResponse::default() };
        return Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?));
    }
    let is_metadata = match &request.topics[..] {
        [topic] => {
            let partitions = &topic.partitions[..];
            &*topic.topic_name == METADATA && matches!(partitions, [only] if only.partition_index == 0)
        }
        _ => false,
    };
    let placement = context.placement();
    let partition = |wanted: &PartitionRequest| match is_metadata {
        true => quorum(context, placement.controller()),
        false => PartitionResponse {
            partition_index: wanted.partition_index,
            error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            error_message: Some("only partition 0 of __cluster_metadata has a quorum".into()),
            ..PartitionResponse::default()
        },
    };
    let topics = request.topics.into_iter().map(|topic| TopicResponse {
        partitions: topic.partitions.iter().map(partition).collect(),
        topic_name: topic.topic_name,
        ..TopicResponse::default()
    });
    let response = DescribeQuorumResponse {
        error_message: None,
        topics: topics.collect(),
        nodes: placement
            .brokers
            .iter()
            .take(usize::from(call.version >= 2))
            .map(|it| node(context, it))
            .collect(),
        ..DescribeQuorumResponse::default()
    };
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}

fn quorum(context: &Context, controller: i32) -> PartitionResponse {
    let broker = context.broker();
    let now = broker.clock().wall().0;
    let voter = ReplicaState {
        replica_id: controller,
        last_fetch_timestamp: now,
        last_caught_up_timestamp: now,
        ..ReplicaState::default()
    };
    PartitionResponse {
        error_message: None,
        leader_id: controller,
        leader_epoch: broker.ownership().leader_epoch().0,
        current_voters: vec![voter],
        ..PartitionResponse::default()
    }
}

fn node(context: &Context, broker: &Reachable) -> Node {
    let listener = Listener {
        name: context.session.listener_name().into(),
        host: broker.host.clone(),
        port: u16::try_from(broker.port).unwrap_or_default(),
        ..Listener::default()
    };
    Node { node_id: broker.node_id, listeners: vec![listener], ..Node::default() }
}
