//! ShareFetch (key 78), versions 1 to 2, flexible (KIP-932).
//!
//! A member of a share group acknowledges records, and acquires new ones. The requests of a member to one
//! broker form a session.
//!
//! * 2: an exact limit of records (KIP-1206), and the renewal of locks (KIP-1222).

use ottla_protocol::{ErrorCode, Message, Records, Str, TaggedFields, Uuid};

/// Acknowledgements, and the partitions that the session gains or loses.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = SHARE_FETCH, response = ShareFetchResponse, versions = "1-2")]
pub struct ShareFetchRequest {
    /// The group.
    pub group_id: Option<Str>,
    /// The id that the member has chosen for its lifetime. Empty by default.
    #[kafka(default = Some(Str::EMPTY))]
    pub member_id: Option<Str>,
    /// It rises by one with each request. A fetch with 0 opens the session, and -1 closes it.
    pub share_session_epoch: i32,
    /// How long to wait for records, in milliseconds.
    pub max_wait_ms: i32,
    /// The number of bytes for which the broker responds before `max_wait_ms`.
    pub min_bytes: i32,
    /// The maximum size of the records, in bytes. The first batch is returned even if it is larger.
    #[kafka(default = i32::MAX)]
    pub max_bytes: i32,
    /// How many records to acquire.
    pub max_records: i32,
    /// The preferred number of records in a range of acquired ones.
    pub batch_size: i32,
    /// 0 lets the broker exceed `max_records` to finish a batch, and 1 does not. Ignorable.
    #[kafka(versions = "2+", ignorable)]
    pub share_acquire_mode: i8,
    /// Whether the acknowledgements renew locks.
    #[kafka(versions = "2+")]
    pub is_renew_ack: bool,
    /// The topics.
    pub topics: Vec<FetchTopic>,
    /// The partitions to remove from the session.
    pub forgotten_topics_data: Vec<ForgottenTopic>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct FetchTopic {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<FetchPartition>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct FetchPartition {
    /// The partition's index.
    pub partition_index: i32,
    /// The acknowledgements, in the order of their offsets.
    pub acknowledgement_batches: Vec<AcknowledgementBatch>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The outcomes of consecutive offsets.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct AcknowledgementBatch {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// One for all offsets, or one for each: 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
    pub acknowledge_types: Vec<i8>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct ForgottenTopic {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<i32>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The results of the acknowledgements, and the acquired records.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = ShareFetchRequest)]
pub struct ShareFetchResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// How long the member may keep acquired records, in milliseconds.
    pub acquisition_lock_timeout_ms: i32,
    /// The results, by topic.
    pub responses: Vec<ShareFetchableTopicResponse>,
    /// The addresses of the leaders that the response names.
    pub node_endpoints: Vec<NodeEndpoint>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct ShareFetchableTopicResponse {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<PartitionData>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct PartitionData {
    /// The partition's index.
    pub partition_index: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// The error of the acknowledgements, or `NONE`.
    pub acknowledge_error_code: ErrorCode,
    /// A readable message for that error; null if there is none.
    pub acknowledge_error_message: Option<Str>,
    /// The leader, if the client has asked another broker.
    pub current_leader: LeaderIdAndEpoch,
    /// Whole batches, which may have records that the member has not acquired.
    pub records: Records,
    /// The offsets that the member holds now.
    pub acquired_records: Vec<AcquiredRecords>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The leader of a partition.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct LeaderIdAndEpoch {
    /// The leader's broker id.
    pub leader_id: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// Consecutive offsets with the same delivery count.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct AcquiredRecords {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// The number of this delivery, from 1.
    pub delivery_count: i16,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The address of a broker.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct NodeEndpoint {
    /// The broker's id.
    pub node_id: i32,
    /// Its host.
    pub host: Str,
    /// Its port.
    pub port: i32,
    /// Its rack, if it has one.
    pub rack: Option<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
