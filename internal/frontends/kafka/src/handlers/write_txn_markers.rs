//! WriteTxnMarkers (27), versions 0 to 2: lets an operator end a hanging transaction (KIP-664).
//!
//! Unlike in Kafka, this cannot tear a transaction that the coordinator knows: it is aborted in all its partitions. A
//! partition without an open transaction gets no marker. The coordinator epoch is ignored.

use ottla_engine::rules::{Operation, ResourceKind};
use ottla_protocol::{
    ErrorCode,
    messages::write_txn_markers::{
        WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
        WriteTxnMarkersRequest, WriteTxnMarkersResponse,
    },
};
use ottla_records::{Marker, Outcome, ProducerInstance};

use super::transactions::Codes;
use crate::{
    context::{Call, Context},
    permissions::CLUSTER,
};

const CODES: Codes = Codes { fenced_from: i16::MAX, abortable_from: i16::MAX };

pub(crate) async fn answer(
    context: Context,
    call: Call,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let is_operator = context.allows_silently(Operation::Alter, ResourceKind::Cluster, CLUSTER);
    let allowed = if is_operator { Ok(()) } else { context.check_cluster(Operation::ClusterAction) };
    let known = context.broker().topics();
    let mut response = WriteTxnMarkersResponse::default();
    for asked in request.markers {
        let outcome = if asked.transaction_result { Outcome::Commit } else { Outcome::Abort };
        let marker =
            Marker { producer: ProducerInstance::new(asked.producer_id, asked.producer_epoch), outcome };
        let mut topics = Vec::new();
        for topic in asked.topics {
            let found = known.named(&topic.name);
            let mut partitions = Vec::new();
            for partition_index in topic.partition_indexes {
                let error_code =
                    match allowed.map(|()| found.zip(found.and_then(|it| it.partition(partition_index)))) {
                        Ok(Some((_, log))) if let Err((code, _)) = context.check_finds_leader(log) => code,
                        Ok(Some((topic, log))) => context
                            .broker()
                            .transactions()
                            .force_end(topic, log, marker)
                            .await
                            .err()
                            .map_or(ErrorCode::NONE, |error| CODES.of(call, error)),
                        Ok(None) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                        Err(denied) => denied,
                    };
                partitions.push(WritableTxnMarkerPartitionResult {
                    partition_index,
                    error_code,
                    ..Default::default()
                });
            }
            topics.push(WritableTxnMarkerTopicResult { name: topic.name, partitions, ..Default::default() });
        }
        response.markers.push(WritableTxnMarkerResult {
            producer_id: asked.producer_id,
            topics,
            ..Default::default()
        });
    }
    response
}
