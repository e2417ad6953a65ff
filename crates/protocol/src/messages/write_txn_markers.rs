//! WriteTxnMarkers (key 27), versions 0 to 2.
//!
//! A coordinator asks the leader of partitions to write the markers that end transactions. An admin client
//! uses it to abort a hanging transaction.
//!
//! * 1: flexible.
//! * 2: the version of the transaction protocol (KIP-1228).

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

/// The markers to write.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = WRITE_TXN_MARKERS, response = WriteTxnMarkersResponse, versions = "0-2")]
pub struct WriteTxnMarkersRequest {
    /// One entry for each transaction.
    pub markers: Vec<WritableTxnMarker>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The end of one transaction.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct WritableTxnMarker {
    /// The producer id.
    pub producer_id: i64,
    /// The epoch of the producer id.
    pub producer_epoch: i16,
    /// True to commit, false to abort.
    pub transaction_result: bool,
    /// The topics.
    pub topics: Vec<WritableTxnMarkerTopic>,
    /// The epoch of the coordinator.
    pub coordinator_epoch: i32,
    /// The `transaction.version` that the transaction used. Ignorable.
    #[kafka(versions = "2+", ignorable)]
    pub transaction_version: i8,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The partitions of one topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct WritableTxnMarkerTopic {
    /// The topic's name.
    pub name: Str,
    /// The indexes of the partitions.
    pub partition_indexes: Vec<i32>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The results.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = WriteTxnMarkersRequest)]
pub struct WriteTxnMarkersResponse {
    /// One entry for each transaction.
    pub markers: Vec<WritableTxnMarkerResult>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The results for one transaction.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct WritableTxnMarkerResult {
    /// The producer id.
    pub producer_id: i64,
    /// The topics.
    pub topics: Vec<WritableTxnMarkerTopicResult>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The results for one topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct WritableTxnMarkerTopicResult {
    /// The topic's name.
    pub name: Str,
    /// The partitions.
    pub partitions: Vec<WritableTxnMarkerPartitionResult>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The result for one partition.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct WritableTxnMarkerPartitionResult {
    /// The partition's index.
    pub partition_index: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
