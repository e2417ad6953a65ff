//! The requests that a broker gets while it has lost its cluster's database.
//!
//! It answers producers and consumers as a broker that leads and coordinates nothing, and lists the brokers that it last knew,
//! except for those that have vanished.
//! A closed connection would send them to another broker, whose host may be the dead one. But this broker may be the only one
//! that is cut off, so it closes a connection that keeps asking for leaders.
//!
//! It closes the connections of all other requests, and of clients that do not name their library. If the database is down, all
//! brokers do that, which KafkaJS does not survive. So three of its requests are exceptions.
//!
//! | request | after closed connections, its consumer | so the broker |
//! |---|---|---|
//! | Fetch | forgets each broker, and restarts when none is left | answers NOT_LEADER_OR_FOLLOWER |
//! | LeaveGroup | restarts, and waits for the session of its former self | waits for the database |
//! | FindCoordinator | stops for good | waits for the database |

use std::time::Duration;

use ottla_protocol::{
    ApiKey, ErrorCode, RequestFrame, RequestHeader,
    messages::fetch::{
        FetchPartition, FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse, PartitionData,
    },
};
use tokio::time::{Instant, sleep};

use crate::{
    context::{Call, Context},
    reply::{Reply, RequestError, frame},
};

/// A broker without shards refuses these with retriable errors.
const FOR_OWNERS: [ApiKey; 16] = [
    ApiKey::PRODUCE,
    ApiKey::FETCH,
    ApiKey::LIST_OFFSETS,
    ApiKey::OFFSET_FOR_LEADER_EPOCH,
    ApiKey::OFFSET_COMMIT,
    ApiKey::OFFSET_FETCH,
    ApiKey::JOIN_GROUP,
    ApiKey::SYNC_GROUP,
    ApiKey::HEARTBEAT,
    ApiKey::LEAVE_GROUP,
    ApiKey::CONSUMER_GROUP_HEARTBEAT,
    ApiKey::INIT_PRODUCER_ID,
    ApiKey::ADD_PARTITIONS_TO_TXN,
    ApiKey::ADD_OFFSETS_TO_TXN,
    ApiKey::TXN_OFFSET_COMMIT,
    ApiKey::END_TXN,
];
/// How long a connection may ask for leaders and coordinators without getting any.
const ASKING_MAX: Duration = Duration::from_secs(5);
/// How long FindCoordinator waits for the database. KafkaJS asks a broker that knows no coordinator for about as long.
const FIND_WAIT_MAX: Duration = Duration::from_secs(10);
/// The same for LeaveGroup, which KafkaJS sends to no other broker. Its requests time out after 30 s.
const LEAVE_WAIT_MAX: Duration = Duration::from_secs(25);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Starts a request after its wait.
type Retry = fn(&Context, &RequestFrame) -> Result<Reply, RequestError>;

/// Whether the handler of a request may run. Otherwise [`answer`] decides.
pub(crate) fn admits(context: &Context, header: &RequestHeader) -> bool {
    let ownership = context.broker().ownership();
    let session = &context.session;
    if ownership.is_in_touch() {
        session.asks_in_vain_since.set(None);
        return !session.has_unverified_login.get();
    }
    // A broker that has joined again owns shards before it knows the current topics and permissions.
    if !ownership.view().is_outdated || !context.names_its_library() {
        return false;
    }
    match header.api_key {
        ApiKey::METADATA | ApiKey::FIND_COORDINATOR => {
            let since = session.asks_in_vain_since.get().unwrap_or_else(Instant::now);
            session.asks_in_vain_since.set(Some(since));
            since.elapsed() < ASKING_MAX
        }
        ApiKey::SASL_HANDSHAKE | ApiKey::SASL_AUTHENTICATE => {
            session.has_unverified_login.set(true);
            true
        }
        api => FOR_OWNERS.contains(&api),
    }
}

pub(crate) fn answer(context: &Context, request: &RequestFrame, retry: Retry) -> Result<Reply, RequestError> {
    let api = request.header.api_key;
    let call = Call::from(&request.header);
    if !context.may_be_kafkajs(api, call.version) {
        Err(RequestError::OutOfTouch)
    } else if api == ApiKey::FETCH {
        refuse_fetch(call, request.request()?)
    } else {
        Ok(Reply::First(Box::pin(wait_for_database(context.clone(), request.clone(), retry))))
    }
}

/// Whether the client's access may have been revoked without this broker's knowledge.
pub(crate) fn may_miss_revocation(context: &Context) -> bool {
    context.broker().security().checks_permissions() && context.broker().ownership().may_be_dropped()
}

/// Holds a request until the broker knows whether it is still a member. Its next heartbeat tells that.
pub(crate) async fn wait_for_lease(
    context: Context,
    request: RequestFrame,
    retry: Retry,
) -> Result<Reply, RequestError> {
    let deadline = Instant::now() + FIND_WAIT_MAX;
    while may_miss_revocation(&context) {
        if Instant::now() >= deadline || *context.stopping.borrow() {
            return Err(RequestError::OutOfTouch);
        }
        sleep(CHECK_INTERVAL).await;
    }
    resume(&context, &request, retry)
}

/// The broker may have learnt of a revocation during the wait.
fn resume(context: &Context, request: &RequestFrame, retry: Retry) -> Result<Reply, RequestError> {
    if context.session.connection.is_revoked() {
        Err(RequestError::OutOfTouch)
    } else {
        retry(context, request)
    }
}

async fn wait_for_database(
    context: Context,
    request: RequestFrame,
    retry: Retry,
) -> Result<Reply, RequestError> {
    let wait = if request.header.api_key == ApiKey::LEAVE_GROUP { LEAVE_WAIT_MAX } else { FIND_WAIT_MAX };
    let broker = context.broker();
    let deadline = Instant::now() + wait;
    let is_ready = || {
        broker.ownership().is_in_touch()
            && broker.ownership().view().leaders.iter().all(|it| it.node.is_some())
            && !broker.ownership().is_loading()
    };
    while !is_ready() && Instant::now() < deadline && !*context.stopping.borrow() {
        sleep(CHECK_INTERVAL).await;
    }
    resume(&context, &request, retry)
}

/// The answer does not depend on topics or permissions, which may be outdated.
fn refuse_fetch(call: Call, request: FetchRequest) -> Result<Reply, RequestError> {
    // A fetch in a session does not list its partitions.
    if request.session_id != 0 {
        return Err(RequestError::OutOfTouch);
    }
    let partition = |asked: &FetchPartition| PartitionData {
        partition_index: asked.partition,
        error_code: ErrorCode::NOT_LEADER_OR_FOLLOWER,
        high_watermark: -1,
        records: bytes::Bytes::new().into(),
        ..PartitionData::default()
    };
    let topic = move |asked: FetchTopic| FetchableTopicResponse {
        partitions: asked.partitions.iter().map(partition).collect(),
        topic: asked.topic,
        ..FetchableTopicResponse::default()
    };
    // The response is built when the connection is about to write it, so it counts as the memory of its request.
    Ok(Reply::Later(Box::pin(async move {
        let responses = request.topics.into_iter().map(topic).collect();
        frame(call.correlation_id, call.version, &FetchResponse { responses, ..FetchResponse::default() })
    })))
}
