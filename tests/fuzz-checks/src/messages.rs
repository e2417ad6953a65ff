//! The invariants for any bytes at all that claim to be a request, a response, or what members of a group say. The
//! fuzz targets run this on what they make up, the tests on the corpus.

use std::fmt::Debug;

use bytes::Bytes;
use ottla_protocol::{
    ApiKey, DecodeError, ELEMENT_BYTES_PER_BYTE, Encoder, Message, Piece, Reader, Request, RequestFrame,
    RequestHeader, ResponseHeader,
    messages::consumer_protocol::{
        ConsumerProtocol, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    },
};

use crate::allocations::peak_bytes;

/// What reading a message may allocate beside the elements that its reader counts: an error with the path to
/// its field, and the counter of a frame that is shared for the first time.
pub const FIXED_BYTES: usize = 1024;

/// Calls a macro with every message: the key, the module, the request and the response.
///
/// This is the one list of messages that the tests and the fuzz targets have; it lacks only the two that
/// [`check_consumer_protocol`] reads.
#[macro_export]
macro_rules! with_messages {
    ($callback:ident) => {
        $callback! {
            (PRODUCE, produce, ProduceRequest, ProduceResponse)
            (FETCH, fetch, FetchRequest, FetchResponse)
            (LIST_OFFSETS, list_offsets, ListOffsetsRequest, ListOffsetsResponse)
            (METADATA, metadata, MetadataRequest, MetadataResponse)
            (OFFSET_COMMIT, offset_commit, OffsetCommitRequest, OffsetCommitResponse)
            (OFFSET_FETCH, offset_fetch, OffsetFetchRequest, OffsetFetchResponse)
            (FIND_COORDINATOR, find_coordinator, FindCoordinatorRequest, FindCoordinatorResponse)
            (JOIN_GROUP, join_group, JoinGroupRequest, JoinGroupResponse)
            (HEARTBEAT, heartbeat, HeartbeatRequest, HeartbeatResponse)
            (LEAVE_GROUP, leave_group, LeaveGroupRequest, LeaveGroupResponse)
            (SYNC_GROUP, sync_group, SyncGroupRequest, SyncGroupResponse)
            (DESCRIBE_GROUPS, describe_groups, DescribeGroupsRequest, DescribeGroupsResponse)
            (LIST_GROUPS, list_groups, ListGroupsRequest, ListGroupsResponse)
            (API_VERSIONS, api_versions, ApiVersionsRequest, ApiVersionsResponse)
            (CREATE_TOPICS, create_topics, CreateTopicsRequest, CreateTopicsResponse)
            (DELETE_TOPICS, delete_topics, DeleteTopicsRequest, DeleteTopicsResponse)
            (DELETE_RECORDS, delete_records, DeleteRecordsRequest, DeleteRecordsResponse)
            (INIT_PRODUCER_ID, init_producer_id, InitProducerIdRequest, InitProducerIdResponse)
            (OFFSET_FOR_LEADER_EPOCH, offset_for_leader_epoch, OffsetForLeaderEpochRequest,
             OffsetForLeaderEpochResponse)
            (DESCRIBE_CONFIGS, describe_configs, DescribeConfigsRequest, DescribeConfigsResponse)
            (ALTER_CONFIGS, alter_configs, AlterConfigsRequest, AlterConfigsResponse)
            (ALTER_REPLICA_LOG_DIRS, alter_replica_log_dirs, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse)
            (DESCRIBE_LOG_DIRS, describe_log_dirs, DescribeLogDirsRequest, DescribeLogDirsResponse)
            (CREATE_PARTITIONS, create_partitions, CreatePartitionsRequest, CreatePartitionsResponse)
            (DELETE_GROUPS, delete_groups, DeleteGroupsRequest, DeleteGroupsResponse)
            (ELECT_LEADERS, elect_leaders, ElectLeadersRequest, ElectLeadersResponse)
            (INCREMENTAL_ALTER_CONFIGS, incremental_alter_configs, IncrementalAlterConfigsRequest,
             IncrementalAlterConfigsResponse)
            (ALTER_PARTITION_REASSIGNMENTS, alter_partition_reassignments, AlterPartitionReassignmentsRequest,
             AlterPartitionReassignmentsResponse)
            (LIST_PARTITION_REASSIGNMENTS, list_partition_reassignments, ListPartitionReassignmentsRequest,
             ListPartitionReassignmentsResponse)
            (OFFSET_DELETE, offset_delete, OffsetDeleteRequest, OffsetDeleteResponse)
            (DESCRIBE_CLUSTER, describe_cluster, DescribeClusterRequest, DescribeClusterResponse)
            (CONSUMER_GROUP_HEARTBEAT, consumer_group_heartbeat, ConsumerGroupHeartbeatRequest,
             ConsumerGroupHeartbeatResponse)
            (CONSUMER_GROUP_DESCRIBE, consumer_group_describe, ConsumerGroupDescribeRequest,
             ConsumerGroupDescribeResponse)
            (DESCRIBE_TOPIC_PARTITIONS, describe_topic_partitions, DescribeTopicPartitionsRequest,
             DescribeTopicPartitionsResponse)
            (SHARE_GROUP_HEARTBEAT, share_group_heartbeat, ShareGroupHeartbeatRequest,
             ShareGroupHeartbeatResponse)
            (SHARE_GROUP_DESCRIBE, share_group_describe, ShareGroupDescribeRequest,
             ShareGroupDescribeResponse)
            (SHARE_FETCH, share_fetch, ShareFetchRequest,
             ShareFetchResponse)
            (SHARE_ACKNOWLEDGE, share_acknowledge, ShareAcknowledgeRequest,
             ShareAcknowledgeResponse)
            (DESCRIBE_SHARE_GROUP_OFFSETS, describe_share_group_offsets, DescribeShareGroupOffsetsRequest,
             DescribeShareGroupOffsetsResponse)
            (ALTER_SHARE_GROUP_OFFSETS, alter_share_group_offsets, AlterShareGroupOffsetsRequest,
             AlterShareGroupOffsetsResponse)
            (DELETE_SHARE_GROUP_OFFSETS, delete_share_group_offsets, DeleteShareGroupOffsetsRequest,
             DeleteShareGroupOffsetsResponse)
            (STREAMS_GROUP_HEARTBEAT, streams_group_heartbeat, StreamsGroupHeartbeatRequest,
             StreamsGroupHeartbeatResponse)
            (STREAMS_GROUP_DESCRIBE, streams_group_describe, StreamsGroupDescribeRequest,
             StreamsGroupDescribeResponse)
            (DESCRIBE_QUORUM, describe_quorum, DescribeQuorumRequest, DescribeQuorumResponse)
            (UPDATE_FEATURES, update_features, UpdateFeaturesRequest, UpdateFeaturesResponse)
            (DESCRIBE_PRODUCERS, describe_producers, DescribeProducersRequest, DescribeProducersResponse)
            (GET_TELEMETRY_SUBSCRIPTIONS, get_telemetry_subscriptions, GetTelemetrySubscriptionsRequest,
             GetTelemetrySubscriptionsResponse)
            (PUSH_TELEMETRY, push_telemetry, PushTelemetryRequest, PushTelemetryResponse)
            (LIST_CONFIG_RESOURCES, list_config_resources, ListConfigResourcesRequest, ListConfigResourcesResponse)
            (SASL_HANDSHAKE, sasl_handshake, SaslHandshakeRequest,
             SaslHandshakeResponse)
            (SASL_AUTHENTICATE, sasl_authenticate, SaslAuthenticateRequest,
             SaslAuthenticateResponse)
            (DESCRIBE_ACLS, describe_acls, DescribeAclsRequest,
             DescribeAclsResponse)
            (CREATE_ACLS, create_acls, CreateAclsRequest,
             CreateAclsResponse)
            (DELETE_ACLS, delete_acls, DeleteAclsRequest,
             DeleteAclsResponse)
            (DESCRIBE_USER_SCRAM_CREDENTIALS, describe_user_scram_credentials, DescribeUserScramCredentialsRequest,
             DescribeUserScramCredentialsResponse)
            (ALTER_USER_SCRAM_CREDENTIALS, alter_user_scram_credentials, AlterUserScramCredentialsRequest,
             AlterUserScramCredentialsResponse)
            (DESCRIBE_CLIENT_QUOTAS, describe_client_quotas, DescribeClientQuotasRequest,
             DescribeClientQuotasResponse)
            (ALTER_CLIENT_QUOTAS, alter_client_quotas, AlterClientQuotasRequest,
             AlterClientQuotasResponse)
            (ADD_PARTITIONS_TO_TXN, add_partitions_to_txn, AddPartitionsToTxnRequest,
             AddPartitionsToTxnResponse)
            (ADD_OFFSETS_TO_TXN, add_offsets_to_txn, AddOffsetsToTxnRequest, AddOffsetsToTxnResponse)
            (END_TXN, end_txn, EndTxnRequest, EndTxnResponse)
            (WRITE_TXN_MARKERS, write_txn_markers, WriteTxnMarkersRequest, WriteTxnMarkersResponse)
            (TXN_OFFSET_COMMIT, txn_offset_commit, TxnOffsetCommitRequest, TxnOffsetCommitResponse)
            (DESCRIBE_TRANSACTIONS, describe_transactions, DescribeTransactionsRequest,
             DescribeTransactionsResponse)
            (LIST_TRANSACTIONS, list_transactions, ListTransactionsRequest, ListTransactionsResponse)
        }
    };
}
pub use with_messages;

/// Reads `data` as the frame of a request, without its length.
pub fn check_request(data: &[u8]) {
    let frame = Bytes::copy_from_slice(data);
    let Ok(RequestFrame { header, body, .. }) = RequestFrame::decode(&frame) else { return };
    let key = header.api_key;
    let version = header.api_version;
    let header_version = key.request_header_version(version).expect("a header was read");
    let mut reader = Reader::new(&frame);
    let again = check_message::<RequestHeader>(&mut reader, header_version);
    assert_eq!(again, Some(header));
    assert_eq!(frame.slice(reader.position()..), body);
    macro_rules! check {
        ($(($constant:ident, $module:ident, $request:ident, $response:ident))*) => {
            match key {
                $(ApiKey::$constant => check_body::<ottla_protocol::messages::$module::$request>(&body, version),)*
                _ => {}
            }
        };
    }
    with_messages!(check);
}

/// Reads `data` as a key, a version, and the frame of a response, without its length.
pub fn check_response(data: &[u8]) {
    let [k1, k2, v1, v2, frame @ ..] = data else { return };
    let key = ApiKey(i16::from_be_bytes([*k1, *k2]));
    let version = i16::from_be_bytes([*v1, *v2]);
    let Some(header_version) = key.response_header_version(version) else { return };
    let frame = Bytes::copy_from_slice(frame);
    let mut reader = reader(&frame);
    if check_message::<ResponseHeader>(&mut reader, header_version).is_none() {
        return;
    }
    let body = frame.slice(reader.position()..);
    macro_rules! check {
        ($(($constant:ident, $module:ident, $request:ident, $response:ident))*) => {
            match key {
                $(ApiKey::$constant => check_body::<
                    <ottla_protocol::messages::$module::$request as Request>::Response,
                >(&body, version),)*
                _ => {}
            }
        };
    }
    with_messages!(check);
}

/// Reads `data` as what a member of a consumer group says, and as what it is told.
pub fn check_consumer_protocol(data: &[u8]) {
    let bytes = Bytes::copy_from_slice(data);
    check_versioned::<ConsumerProtocolSubscription>(&bytes);
    check_versioned::<ConsumerProtocolAssignment>(&bytes);
}

/// Behind its version a message is what it is alone; what follows it is not read.
fn check_versioned<M: Clone + ConsumerProtocol + PartialEq + Debug>(bytes: &Bytes) {
    let mut versioned = reader(bytes);
    let Some((version, message)) = read::<M, _>(&mut versioned, M::decode_versioned) else { return };
    let counted = versioned.element_bytes();
    let body = bytes.slice(2..);
    let mut alone = Reader::with_element_limit(&body, counted);
    assert_eq!(check_message::<M>(&mut alone, version).as_ref(), Some(&message));
    let written = message.to_versioned_bytes(version).unwrap_or_else(|error| panic!("{error}: {message:?}"));
    let mut again = Reader::with_element_limit(&written, counted);
    assert_eq!(M::decode_versioned(&mut again), Ok((version, message)));
    assert_eq!(again.remaining(), 0);
}

fn check_body<M: Message + Clone + PartialEq + Debug>(body: &Bytes, version: i16) {
    check_message::<M>(&mut reader(body), version);
}

/// A reader that allows what the default does, without its minimum: that would hide much in short messages.
fn reader(bytes: &Bytes) -> Reader<'_> {
    Reader::with_element_limit(bytes, ELEMENT_BYTES_PER_BYTE * bytes.len())
}

/// A decoded message can be encoded, has the size that it reports, and decodes to the same value again.
fn check_message<M: Message + Clone + PartialEq + Debug>(reader: &mut Reader<'_>, version: i16) -> Option<M> {
    let message = read::<M, _>(reader, |reader| M::decode(reader, version))?;
    let counted = reader.element_bytes();
    let written = encoded(&message, version);
    assert_eq!(written.len(), message.encoded_size(version), "{message:?}");
    // The output is shorter than the input if the input used more bytes for a number than necessary.
    let mut again = Reader::with_element_limit(&written, counted);
    let read = M::decode(&mut again, version).unwrap_or_else(|error| panic!("{error}: {message:?}"));
    assert_eq!(again.remaining(), 0);
    assert_eq!(encoded(&read, version), written);
    // A message may contain NaN, which differs from itself.
    assert!(read == message || message != message.clone(), "{read:?}\n{message:?}");
    Some(message)
}

/// Reading a message allocates what the reader counts, which is within its limit, and next to nothing else.
fn read<M: Message, T>(
    reader: &mut Reader<'_>,
    decode: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Option<T> {
    let (result, allocated) = peak_bytes(|| decode(reader));
    let counted = reader.element_bytes();
    assert!(
        allocated <= counted + FIXED_BYTES,
        "{}: {allocated} bytes allocated, {counted} counted",
        M::NAME
    );
    result.ok()
}

fn encoded<M: Message + Debug>(message: &M, version: i16) -> Bytes {
    let mut out = Encoder::new();
    message.encode(&mut out, version).unwrap_or_else(|error| panic!("{error}: {message:?}"));
    flat(&mut out)
}

/// The output of an encoder, as contiguous bytes.
pub fn flat(out: &mut Encoder) -> Bytes {
    let mut all = Vec::with_capacity(out.len());
    for piece in out.finish() {
        match piece {
            Piece::Bytes(bytes) => all.extend_from_slice(&bytes),
            Piece::External { id, len } => all.resize(all.len() + len as usize, id as u8),
        }
    }
    Bytes::from(all)
}
