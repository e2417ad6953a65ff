//! The requests that a broker gets while it has lost its cluster's database.
//!
//! It closes their connections, so that clients ask another broker. If the database is down, all brokers do that, which KafkaJS
//! does not survive. So three of its requests are exceptions. Its Metadata is not, so it still finds a healthy broker.
//!
//! | request | after closed connections, its consumer | so the broker |
//! |---|---|---|
//! | Fetch | forgets each broker, and restarts when none is left | answers NOT_LEADER_OR_FOLLOWER |
//! | LeaveGroup | restarts, and waits for the session of its former self | waits for the database |
//! | FindCoordinator | stops for good | waits for the database |

use std::time::Duration;

use ottla_protocol::{
    ApiKey, ErrorCode, RequestFrame,
    messages::fetch::{
        FetchPartition, FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse, PartitionData,
    },
};
use tokio::time::{Instant, sleep};

use crate::{
    context::{Call, Context},
    reply::{Reply, RequestError, frame},
};

/// How long FindCoordinator waits for the database. KafkaJS asks a broker that knows no coordinator for about as long.
const FIND_WAIT_MAX: Duration = Duration::from_secs(10);
/// The same for LeaveGroup, which KafkaJS sends to no other broker. Its requests time out after 30 s.
const LEAVE_WAIT_MAX: Duration = Duration::from_secs(25);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Starts a request after its wait.
type Retry = fn(&Context, &RequestFrame) -> Result<Reply, RequestError>;

pub(crate) fn answer(context: &Context, request: &RequestFrame, retry: Retry) -> Result<Reply, RequestError> {
    let (api, call) = (request.header.api_key, Call::from(&request.header));
    if !context.may_be_kafkajs(api, call.version) {
        Err(RequestError::OutOfTouch)
    } else if api == ApiKey::FETCH {
        refuse_fetch(call, request.request()?)
    } else {
        Ok(Reply::First(Box::pin(wait_for_database(context.clone(), request.clone(), retry))))
    }
}

async fn wait_for_database(
    context: Context,
    request: RequestFrame,
    retry: Retry,
) -> Result<Reply, RequestError> {
    let wait = if request.header.api_key == ApiKey::LEAVE_GROUP { LEAVE_WAIT_MAX } else { FIND_WAIT_MAX };
    let (broker, deadline) = (context.broker(), Instant::now() + wait);
    let is_ready = || {
        broker.ownership().is_in_touch()
            && broker.ownership().view().leaders.iter().all(|it| it.node.is_some())
            && !broker.ownership().is_loading()
    };
    while !is_ready() && Instant::now() < deadline && !*context.stopping.borrow() {
        sleep(CHECK_INTERVAL).await;
    }
    retry(&context, &request)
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
