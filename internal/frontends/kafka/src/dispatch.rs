//! The table of supported APIs with their versions and handlers. The page `docs/reference/apis.md` is generated from
//! it.

use std::ops::RangeInclusive;

use ottla_protocol::{
    ApiKey, EncodeError, RequestFrame, RequestHeader, Response,
    messages::{api_versions::ApiVersion, list_partition_reassignments::ListPartitionReassignmentsRequest},
};

use crate::{
    context::{Call, Context},
    departures,
    handlers::{
        acls, add_offsets_to_txn, add_partitions_to_txn, alter_configs, alter_partition_reassignments,
        alter_replica_log_dirs, api_versions, client_quotas, consumer_group_describe,
        consumer_group_heartbeat, create_partitions, create_topics, delete_groups, delete_records,
        delete_topics, describe_cluster, describe_configs, describe_groups, describe_log_dirs,
        describe_producers, describe_quorum, describe_topic_partitions, describe_transactions, elect_leaders,
        end_txn, fetch, find_coordinator, heartbeat, init_producer_id, join_group, leave_group,
        list_config_resources, list_groups, list_offsets, list_partition_reassignments, list_transactions,
        metadata, offset_commit, offset_delete, offset_fetch, offset_for_leader_epoch, produce,
        sasl_authenticate, sasl_handshake, share, streams, sync_group, telemetry, txn_offset_commit,
        unserved, update_features, users, write_txn_markers,
    },
    memory::ResponseMemory,
    out_of_touch,
    reply::{Answer, Frame, Reply, RequestError, frame, own_bytes},
    throttle,
};

/// Decodes a request of one API and starts to answer it.
type Handler = fn(&Context, Call, &RequestFrame) -> Result<Reply, RequestError>;

/// An API of the table.
pub struct Api {
    pub key: ApiKey,
    /// The oldest supported version.
    pub min: i16,
    /// The newest supported version.
    pub max: i16,
    handler: Handler,
}

impl Api {
    const fn new(key: ApiKey, min: i16, max: i16, handler: Handler) -> Self {
        Self { key, min, max, handler }
    }

    /// The supported versions.
    pub fn versions(&self) -> RangeInclusive<i16> {
        self.min..=self.max
    }

    /// Every supported API, from the oldest version in Apache Kafka 3.9 to the newest in 4.4.
    pub const TABLE: &'static [Self] = &[
        Self::new(ApiKey::PRODUCE, 0, 13, |context, call, frame| {
            produce::handle(context, call, frame.request()?)
        }),
        Self::new(ApiKey::FETCH, 0, 18, |context, call, frame| {
            Ok(fetch::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::LIST_OFFSETS, 0, 11, |context, call, frame| {
            Ok(list_offsets::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::METADATA, 0, 13, |context, call, frame| {
            metadata::handle(context, call, frame.request()?)
        }),
        Self::new(ApiKey::OFFSET_COMMIT, 0, 10, |context, call, frame| {
            offset_commit::handle(context, call, frame.request()?)
        }),
        Self::new(ApiKey::OFFSET_FETCH, 0, 10, |context, call, frame| {
            Ok(offset_fetch::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::FIND_COORDINATOR, 0, 6, |context, call, frame| {
            find_coordinator::handle(context, call, frame.request()?)
        }),
        Self::new(ApiKey::JOIN_GROUP, 0, 9, |context, call, frame| {
            join_group::handle(context, call, frame.header.client_id.as_ref(), &frame.request()?)
        }),
        Self::new(ApiKey::HEARTBEAT, 0, 4, |context, call, frame| {
            Ok(heartbeat::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::LEAVE_GROUP, 0, 5, |context, call, frame| {
            Ok(leave_group::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::SYNC_GROUP, 0, 5, |context, call, frame| {
            sync_group::handle(context, call, &frame.request()?)
        }),
        Self::new(ApiKey::DESCRIBE_GROUPS, 0, 6, |context, call, frame| {
            Ok(describe_groups::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::LIST_GROUPS, 0, 5, |context, call, frame| {
            Ok(list_groups::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::SASL_HANDSHAKE, 0, 1, |context, call, frame| {
            sasl_handshake::handle(context, call, &frame.request()?)
        }),
        Self::new(ApiKey::API_VERSIONS, 0, 5, |context, call, frame| {
            api_versions::handle(context, call, &frame.request()?, supported())
        }),
        Self::new(ApiKey::CREATE_TOPICS, 0, 7, |context, call, frame| {
            Ok(create_topics::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::DELETE_TOPICS, 0, 6, |context, call, frame| {
            Ok(delete_topics::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::DELETE_RECORDS, 0, 2, |context, call, frame| {
            Ok(delete_records::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::INIT_PRODUCER_ID, 0, 5, |context, call, frame| {
            Ok(later(context, call, frame.request()?, init_producer_id::answer))
        }),
        Self::new(ApiKey::OFFSET_FOR_LEADER_EPOCH, 0, 4, |context, call, frame| {
            offset_for_leader_epoch::handle(context, call, &frame.request()?)
        }),
        Self::new(ApiKey::ADD_PARTITIONS_TO_TXN, 0, 5, |context, call, frame| {
            Ok(later(context, call, frame.request()?, add_partitions_to_txn::answer))
        }),
        Self::new(ApiKey::ADD_OFFSETS_TO_TXN, 0, 4, |context, call, frame| {
            Ok(later(context, call, frame.request()?, add_offsets_to_txn::answer))
        }),
        Self::new(ApiKey::END_TXN, 0, 5, |context, call, frame| {
            Ok(later(context, call, frame.request()?, end_txn::answer))
        }),
        Self::new(ApiKey::WRITE_TXN_MARKERS, 0, 2, |context, call, frame| {
            Ok(later(context, call, frame.request()?, write_txn_markers::answer))
        }),
        Self::new(ApiKey::TXN_OFFSET_COMMIT, 0, 6, |context, call, frame| {
            Ok(later(context, call, frame.request()?, txn_offset_commit::answer))
        }),
        Self::new(ApiKey::DESCRIBE_ACLS, 0, 3, |context, call, frame| {
            Ok(in_turn(context, call, frame.request()?, acls::describe))
        }),
        Self::new(ApiKey::CREATE_ACLS, 0, 3, |context, call, frame| {
            Ok(acls::create(context, call, frame.request()?))
        }),
        Self::new(ApiKey::DELETE_ACLS, 0, 3, |context, call, frame| {
            Ok(acls::delete(context, call, frame.request()?))
        }),
        Self::new(ApiKey::DESCRIBE_CONFIGS, 0, 4, |context, call, frame| {
            Ok(describe_configs::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::ALTER_CONFIGS, 0, 2, |context, call, frame| {
            Ok(alter_configs::replace(context, call, frame.request()?))
        }),
        Self::new(ApiKey::ALTER_REPLICA_LOG_DIRS, 0, 2, |context, call, frame| {
            alter_replica_log_dirs::handle(context, call, &frame.request()?)
        }),
        Self::new(ApiKey::DESCRIBE_LOG_DIRS, 0, 5, |context, call, frame| {
            Ok(in_turn(context, call, frame.request()?, describe_log_dirs::handle))
        }),
        Self::new(ApiKey::SASL_AUTHENTICATE, 0, 2, |context, call, frame| {
            Ok(sasl_authenticate::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::CREATE_PARTITIONS, 0, 3, |context, call, frame| {
            Ok(create_partitions::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::DELETE_GROUPS, 0, 3, |context, call, frame| {
            Ok(delete_groups::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::ELECT_LEADERS, 0, 2, |context, call, frame| {
            elect_leaders::handle(context, call, &frame.request()?)
        }),
        Self::new(ApiKey::INCREMENTAL_ALTER_CONFIGS, 0, 1, |context, call, frame| {
            Ok(alter_configs::change(context, call, frame.request()?))
        }),
        Self::new(ApiKey::ALTER_PARTITION_REASSIGNMENTS, 0, 1, |context, call, frame| {
            alter_partition_reassignments::handle(context, call, &frame.request()?)
        }),
        Self::new(ApiKey::LIST_PARTITION_REASSIGNMENTS, 0, 0, |context, call, frame| {
            frame.request::<ListPartitionReassignmentsRequest>()?;
            list_partition_reassignments::handle(context, call)
        }),
        Self::new(ApiKey::OFFSET_DELETE, 0, 0, |context, call, frame| {
            Ok(offset_delete::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::DESCRIBE_CLIENT_QUOTAS, 0, 1, |context, call, frame| {
            Ok(in_turn(context, call, frame.request()?, client_quotas::describe))
        }),
        Self::new(ApiKey::ALTER_CLIENT_QUOTAS, 0, 1, |context, call, frame| {
            Ok(client_quotas::alter(context, call, frame.request()?))
        }),
        Self::new(ApiKey::DESCRIBE_USER_SCRAM_CREDENTIALS, 0, 0, |context, call, frame| {
            Ok(in_turn(context, call, frame.request()?, users::describe))
        }),
        Self::new(ApiKey::ALTER_USER_SCRAM_CREDENTIALS, 0, 0, |context, call, frame| {
            Ok(users::alter(context, call, frame.request()?))
        }),
        Self::new(ApiKey::DESCRIBE_QUORUM, 0, 2, |context, call, frame| {
            describe_quorum::handle(context, call, frame.request()?)
        }),
        Self::new(ApiKey::UPDATE_FEATURES, 0, 2, |context, call, frame| {
            update_features::handle(context, call, frame.request()?)
        }),
        Self::new(ApiKey::DESCRIBE_CLUSTER, 0, 2, |context, call, frame| {
            describe_cluster::handle(context, call, &frame.request()?)
        }),
        Self::new(ApiKey::DESCRIBE_PRODUCERS, 0, 0, |context, call, frame| {
            Ok(describe_producers::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::DESCRIBE_TRANSACTIONS, 0, 0, |context, call, frame| {
            Ok(later(context, call, frame.request()?, describe_transactions::answer))
        }),
        Self::new(ApiKey::LIST_TRANSACTIONS, 0, 2, |context, call, frame| {
            Ok(later(context, call, frame.request()?, list_transactions::answer))
        }),
        Self::new(ApiKey::CONSUMER_GROUP_HEARTBEAT, 0, 1, |context, call, frame| {
            Ok(consumer_group_heartbeat::handle(
                context,
                call,
                frame.header.client_id.clone(),
                frame.request()?,
            ))
        }),
        Self::new(ApiKey::CONSUMER_GROUP_DESCRIBE, 0, 1, |context, call, frame| {
            Ok(consumer_group_describe::handle(context, call, frame.request()?))
        }),
        Self::new(ApiKey::GET_TELEMETRY_SUBSCRIPTIONS, 0, 0, |context, call, frame| {
            telemetry::subscriptions(context, call, &frame.request()?)
        }),
        Self::new(ApiKey::PUSH_TELEMETRY, 0, 0, |_, call, frame| telemetry::push(call, &frame.request()?)),
        Self::new(ApiKey::LIST_CONFIG_RESOURCES, 0, 1, |context, call, frame| {
            Ok(in_turn(context, call, frame.request()?, list_config_resources::handle))
        }),
        Self::new(ApiKey::DESCRIBE_TOPIC_PARTITIONS, 0, 0, |context, call, frame| {
            Ok(Reply::Later(Box::pin(describe_topic_partitions::answer(
                context.clone(),
                call,
                frame.request()?,
            ))))
        }),
        Self::new(ApiKey::SHARE_GROUP_HEARTBEAT, 1, 1, |context, call, frame| {
            let request = (frame.header.client_id.clone().unwrap_or_default(), frame.request()?);
            Ok(later(context, call, request, share::members::heartbeat))
        }),
        Self::new(ApiKey::SHARE_GROUP_DESCRIBE, 1, 1, |context, call, frame| {
            Ok(later(context, call, frame.request()?, share::members::describe))
        }),
        Self::new(ApiKey::SHARE_FETCH, 1, 2, |context, call, frame| {
            Ok(Reply::Later(Box::pin(share::fetch::answer(context.clone(), call, frame.request()?))))
        }),
        Self::new(ApiKey::SHARE_ACKNOWLEDGE, 1, 2, |context, call, frame| {
            Ok(later(context, call, frame.request()?, share::acknowledge::answer))
        }),
        Self::new(ApiKey::STREAMS_GROUP_HEARTBEAT, 0, 1, |context, call, frame| {
            let request = (frame.header.client_id.clone().unwrap_or_default(), frame.request()?);
            Ok(later(context, call, request, streams::heartbeat::answer))
        }),
        Self::new(ApiKey::STREAMS_GROUP_DESCRIBE, 0, 1, |context, call, frame| {
            Ok(later(context, call, frame.request()?, streams::describe::answer))
        }),
        Self::new(ApiKey::DESCRIBE_SHARE_GROUP_OFFSETS, 0, 1, |context, call, frame| {
            Ok(later(context, call, frame.request()?, share::offsets::describe))
        }),
        Self::new(ApiKey::ALTER_SHARE_GROUP_OFFSETS, 0, 0, |context, call, frame| {
            Ok(later(context, call, frame.request()?, share::offsets::alter))
        }),
        Self::new(ApiKey::DELETE_SHARE_GROUP_OFFSETS, 0, 0, |context, call, frame| {
            Ok(later(context, call, frame.request()?, share::offsets::delete))
        }),
    ];
}

/// The APIs that change nothing, and whose responses can be far larger than their requests. Metadata, OffsetFetch and
/// DescribeConfigs are such APIs too, but take their memory themselves.
const LISTINGS: [ApiKey; 15] = [
    ApiKey::CONSUMER_GROUP_DESCRIBE,
    ApiKey::DESCRIBE_ACLS,
    ApiKey::DESCRIBE_CLIENT_QUOTAS,
    ApiKey::DESCRIBE_GROUPS,
    ApiKey::DESCRIBE_LOG_DIRS,
    ApiKey::DESCRIBE_PRODUCERS,
    ApiKey::DESCRIBE_SHARE_GROUP_OFFSETS,
    ApiKey::DESCRIBE_TOPIC_PARTITIONS,
    ApiKey::DESCRIBE_TRANSACTIONS,
    ApiKey::DESCRIBE_USER_SCRAM_CREDENTIALS,
    ApiKey::LIST_CONFIG_RESOURCES,
    ApiKey::LIST_GROUPS,
    ApiKey::LIST_TRANSACTIONS,
    ApiKey::SHARE_GROUP_DESCRIBE,
    ApiKey::STREAMS_GROUP_DESCRIBE,
];
/// The memory with which such a response begins.
const LISTING_BYTES: usize = 64 << 10;

/// The APIs whose responses [wait for the bucket](ottla_storage::Storage::wait_until_durable). Appends, commits of offsets, the
/// operator's calls and the changes of topics, ACLs and users wait by themselves. The loss of a group's members, or of an acknowledged job, only repeats work.
pub(crate) const CHANGES: [ApiKey; 15] = [
    ApiKey::ADD_OFFSETS_TO_TXN,
    ApiKey::ADD_PARTITIONS_TO_TXN,
    ApiKey::ALTER_CLIENT_QUOTAS,
    ApiKey::ALTER_CONFIGS,
    ApiKey::ALTER_SHARE_GROUP_OFFSETS,
    ApiKey::CREATE_PARTITIONS,
    ApiKey::DELETE_GROUPS,
    ApiKey::DELETE_RECORDS,
    ApiKey::DELETE_SHARE_GROUP_OFFSETS,
    ApiKey::END_TXN,
    ApiKey::INCREMENTAL_ALTER_CONFIGS,
    ApiKey::INIT_PRODUCER_ID,
    ApiKey::OFFSET_DELETE,
    ApiKey::TXN_OFFSET_COMMIT,
    ApiKey::WRITE_TXN_MARKERS,
];

/// Starts to answer a request.
pub(crate) fn dispatch(context: &Context, request: &RequestFrame) -> Result<Reply, RequestError> {
    let key = request.header.api_key;
    let call = Call::from(&request.header);
    let handler = match find_api(context, &request.header) {
        Ok(api) => api.handler,
        // Clients send this request first, and may be newer than the broker.
        Err(_) if key == ApiKey::API_VERSIONS => return api_versions::refuse(call, supported()),
        Err(RequestError::UnknownApi) => return unserved::refuse(request, call),
        Err(RequestError::OutOfTouch) => return out_of_touch::answer(context, request, retry),
        Err(error) => return Err(error),
    };
    if key != ApiKey::API_VERSIONS && out_of_touch::may_miss_revocation(context) {
        return Ok(Reply::First(Box::pin(out_of_touch::wait_for_lease(
            context.clone(),
            request.clone(),
            dispatch,
        ))));
    }
    departures::check(context, request)?;
    throttle::start(context, &request.header, request.body.len(), |context| {
        Ok(match handler(context, call, request)? {
            Reply::Later(answer) if LISTINGS.contains(&key) => {
                Reply::Later(Box::pin(within_budget(context.clone(), request.clone(), handler, answer)))
            }
            reply => reply,
        })
    })
}

/// Starts a request that has waited for the database. It does not wait again.
fn retry(context: &Context, request: &RequestFrame) -> Result<Reply, RequestError> {
    find_api(context, &request.header)?;
    dispatch(context, request)
}

/// The table as ApiVersions lists it.
fn supported() -> impl Iterator<Item = ApiVersion> {
    Api::TABLE.iter().map(|api| ApiVersion {
        api_key: api.key,
        min_version: api.min,
        max_version: api.max,
        ..ApiVersion::default()
    })
}

/// Finds the API of a request, if the broker can answer it now.
pub(crate) fn find_api(context: &Context, header: &RequestHeader) -> Result<&'static Api, RequestError> {
    if header.api_key != ApiKey::API_VERSIONS && !out_of_touch::admits(context, header) {
        return Err(RequestError::OutOfTouch);
    }
    match Api::TABLE.iter().find(|api| api.key == header.api_key) {
        Some(api) if api.versions().contains(&header.api_version) => Ok(api),
        Some(api) => Err(RequestError::UnknownVersion(api.versions())),
        None => Err(RequestError::UnknownApi),
    }
}

/// Takes memory before a listing is built. If the response turns out larger than the free memory, it is dropped, and built
/// again when there is space.
async fn within_budget(
    context: Context,
    request: RequestFrame,
    handler: Handler,
    mut answer: Answer,
) -> Result<Frame, EncodeError> {
    let mut bytes = LISTING_BYTES;
    loop {
        let mut space = ResponseMemory::wait(context.broker(), &context.memory, bytes).await;
        let frame = answer.await?;
        bytes = own_bytes(&frame);
        if !space.try_grow(&context.memory, bytes)
            && let Ok(Reply::Later(again)) = handler(&context, Call::from(&request.header), &request)
        {
            // The listing may grow meanwhile.
            answer = again;
            bytes = bytes + bytes / 8;
        } else {
            return Ok(space.attach(frame));
        }
    }
}

/// Answers with the response of an asynchronous handler.
fn later<R, F>(context: &Context, call: Call, request: R, answer: fn(Context, Call, R) -> F) -> Reply
where
    F: Future<Output: Response> + 'static,
{
    let response = answer(context.clone(), call, request);
    Reply::Later(Box::pin(async move { frame(call.correlation_id, call.version, &response.await) }))
}

/// Builds a response only when the connection is about to write it. Otherwise a client that does not read could
/// make the broker hold many large responses.
fn in_turn<R: 'static>(
    context: &Context,
    call: Call,
    request: R,
    answer: fn(&Context, Call, R) -> Result<Frame, EncodeError>,
) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(async move { answer(&context, call, request) }))
}
