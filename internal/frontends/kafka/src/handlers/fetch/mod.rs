//! Fetch (1), versions 0 to 18: reads record batches. For old clients, [`convert`] converts them. Topics are
//! identified by id from version 13 on. From version 7 on, clients can use [sessions](crate::fetch_session) (KIP-227).
//!
//! The path of a fetch: [`slots`] finds the logs, [`wait`] waits until they have enough records, [`read`] shares the space of the
//! response among them, and [`response`] encodes the results.

use std::time::Duration;

use ottla_engine::services::periodic::OFFSETS_TOPIC_SCAN;
use ottla_protocol::{
    EncodeError,
    messages::fetch::{FetchRequest, FetchResponse},
};
use tokio::time::Instant;

mod convert;
mod gaps;
mod memory;
mod positions;
mod read;
mod response;
mod slots;
mod wait;

use self::{read::Reader, slots::Slot};
use crate::{
    context::{Call, Context},
    reply::{Frame, Reply, frame},
};

/// The maximum wait of a fetch, whatever the client requests.
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// The pause of a client whose fetch the host had no memory for.
const REFUSED_PAUSE_MS: i32 = 100;

pub(crate) fn handle(context: &Context, call: Call, request: FetchRequest) -> Reply {
    Reply::Later(Box::pin(answer(context.clone(), call, request)))
}

async fn answer(context: Context, call: Call, request: FetchRequest) -> Result<Frame, EncodeError> {
    let clock = context.broker().clock().clone();
    let refuse = |response| frame::<FetchResponse>(call.correlation_id, call.version, &response);
    let begun = context.session.with_client(|client| {
        context.sessions.begin(client.principal, &request, call.version >= 13, clock.monotonic())
    });
    let fetching = match begun {
        Ok(fetching) => fetching,
        Err(error_code) => return refuse(FetchResponse { error_code, ..FetchResponse::default() }),
    };
    if memory::admit(&context, fetching.partitions.len()).await.is_err() {
        // Kafka gives the same answer to a consumer that exceeds its quota.
        let session_id = fetching.session_id();
        let throttle_time_ms = REFUSED_PAUSE_MS;
        return refuse(FetchResponse { session_id, throttle_time_ms, ..FetchResponse::default() });
    }
    context.pause_if_wide(fetching.partitions.len()).await;
    let mut slots = slots::resolve(&context, call, &request, &fetching.partitions).await;
    positions::announce(&context, call, &mut slots, clock.monotonic()).await;
    let first = memory::first_partition(&context, &fetching);
    slots.rotate_left(first);
    let deadline = deadline(&context, &request, &slots).await;
    wait::read_when_ready(&Reader::new(&context, call, &request), &mut slots, deadline).await;
    positions::report(&context, &slots, clock.monotonic()).await;
    // The response has the order of the request.
    slots.rotate_right(first);
    let mut summaries = Vec::with_capacity(slots.len());
    for slot in &slots {
        slot.count_traffic();
        summaries.push(slot.result.summary());
        context.pause_after(summaries.len()).await;
    }
    let (session_id, new) = context.sessions.finish(&fetching, &summaries, clock.monotonic());
    let mut new = new.into_iter();
    slots.retain(|_| new.next() == Some(true));
    let response = response::encode(&context, call, session_id, slots).await?;
    drop((request, fetching, summaries));
    Ok(memory::counted(&context, response).await)
}

/// The end of the wait for records. If the fetch reads `__consumer_offsets`, this first brings that topic up to date.
async fn deadline(context: &Context, request: &FetchRequest, slots: &[Slot<'_>]) -> Instant {
    // A negative value from the client means 0.
    let wait_ms = u64::try_from(request.max_wait_ms).ok().filter(|_| context.fetch_quota() != Some(0));
    let mut wait = Duration::from_millis(wait_ms.unwrap_or(0)).min(WAIT_MAX);
    let offsets_topic = context.broker().offsets_topic();
    if let Some(log) = slots.iter().flat_map(|slot| &slot.log).find(|log| offsets_topic.needs_refresh(log)) {
        Box::pin(offsets_topic.refresh(log)).await;
        wait = wait.min(OFFSETS_TOPIC_SCAN);
    }
    Instant::now() + wait
}
