//! ShareFetch (78), versions 1 and 2: applies acknowledgements, and then acquires records. It answers as soon as it has any, whatever
//! `min_bytes` is, because their locks run while it waits.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use ottla_engine::queues::{Queue, QueueError, QueueRequest, Taken};
use ottla_lean::SortedMap;
use ottla_protocol::{
    EncodeError, ErrorCode, Records,
    messages::share_fetch::{
        AcquiredRecords, LeaderIdAndEpoch, PartitionData, ShareFetchRequest, ShareFetchResponse,
        ShareFetchableTopicResponse,
    },
};
use ottla_storage::OffsetKey;
use tokio::time::{Instant, sleep_until};

use super::{Refusal, acknowledge, by_topic, key_of, refusal};
use crate::{
    context::{Call, Context},
    handlers::fetch::{first_bytes, parts, read_limit},
    reply::{Frame, Part, frame, frame_with},
    share_session::{CLOSES, OPENS, ShareSession},
};

/// The maximum wait, whatever the client requests.
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// The mode in which a fetch takes no more records than it has asked for.
const RECORD_LIMIT: i8 = 1;

/// The partitions of a response. Those without news are left out.
#[derive(Default)]
struct Results {
    partitions: SortedMap<OffsetKey, PartitionData>,
    records: Vec<Vec<Part>>,
}

pub(crate) async fn answer(
    context: Context,
    call: Call,
    request: ShareFetchRequest,
) -> Result<Frame, EncodeError> {
    let (response, records) =
        respond(&context, &request).await.unwrap_or_else(|(error_code, error_message)| {
            (ShareFetchResponse { error_code, error_message, ..Default::default() }, Vec::new())
        });
    if response.error_code == ErrorCode::SHARE_SESSION_LIMIT_REACHED {
        keep_starts(&context, &request).await;
        // Clients would ask again at once.
        sleep_until(deadline(&request).min(Instant::now() + Duration::from_secs(1))).await;
        return frame(call.correlation_id, call.version, &response);
    }
    frame_with(call.correlation_id, call.version, &response, records)
}

/// Lets the group begin in the partitions of a request that gets no session.
async fn keep_starts(context: &Context, request: &ShareFetchRequest) {
    let group = request.group_id.as_deref().unwrap_or_default().into();
    for asked in &request.topics {
        for index in asked.partitions.iter().map(|it| it.partition_index) {
            if let Ok(topic) = context.shared_topic(key_of(asked.topic_id, index)) {
                context.broker().queues().keep_start(&group, &topic, index).await;
            }
        }
    }
}

fn deadline(request: &ShareFetchRequest) -> Instant {
    Instant::now() + Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(WAIT_MAX)
}

async fn respond(
    context: &Context,
    request: &ShareFetchRequest,
) -> Result<(ShareFetchResponse, Vec<Vec<Part>>), Refusal> {
    let named = request.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| (key_of(topic.topic_id, it.partition_index), &it.acknowledgement_batches))
    });
    let mut batches = SortedMap::<_, Vec<_>>::new();
    for (key, all) in named.clone().filter(|(_, all)| !all.is_empty()) {
        batches
            .entry(key)
            .or_default()
            .extend(all.iter().map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..])));
    }
    let (epoch, limits) = (
        request.share_session_epoch,
        [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records],
    );
    if epoch == OPENS && !batches.is_empty() {
        return Err(refusal(
            ErrorCode::INVALID_REQUEST,
            "the request that opens a session cannot acknowledge",
        ));
    } else if request.is_renew_ack && limits != [0; 4] {
        return Err(refusal(
            ErrorCode::INVALID_REQUEST,
            "a fetch that renews locks must have no wait, and limits of 0",
        ));
    }
    let session = context.share_session(request.group_id.as_deref(), request.member_id.as_deref(), epoch)?;
    let mut results = Results::default();
    for (key, _) in named {
        if let Err(error) = session.want(key, true) {
            // Clients name a partition only once in a session, so they must open a new one.
            context.share_session(request.group_id.as_deref(), request.member_id.as_deref(), CLOSES)?;
            return Err((ErrorCode::SHARE_SESSION_LIMIT_REACHED, context.refusal_of(&error).1));
        }
    }
    for topic in &request.forgotten_topics_data {
        topic.partitions.iter().for_each(|index| drop(session.want(key_of(topic.topic_id, *index), false)));
    }
    let settings = context.broker().live_settings().queue_settings(&session.group);
    let begun = acknowledge::begin(context, &session, batches, request.is_renew_ack, &settings).await;
    if epoch != CLOSES && !request.is_renew_ack {
        let may_wait = !begun.has_refusals() && context.fetch_quota() != Some(0);
        fetch(
            context,
            &session,
            request,
            if may_wait { deadline(request) } else { Instant::now() },
            &mut results,
        )
        .await;
    }
    drop(session);
    for (key, result) in begun.finish(context).await {
        let partition = results.of(key);
        (partition.acknowledge_error_code, partition.acknowledge_error_message) = result;
    }
    let topic =
        |(topic_id, partitions)| ShareFetchableTopicResponse { topic_id, partitions, ..Default::default() };
    let (responses, lock) =
        (by_topic(results.partitions).map(topic).collect(), settings.rules.lock.as_millis() as i32);
    Ok((
        ShareFetchResponse { acquisition_lock_timeout_ms: lock, responses, ..Default::default() },
        results.records,
    ))
}

/// Waits for records. A partition with a lasting error does not end the wait, or its client would fetch in a busy loop.
async fn fetch(
    context: &Context,
    session: &ShareSession,
    request: &ShareFetchRequest,
    deadline: Instant,
    results: &mut Results,
) {
    let wanted = session.wanted();
    context
        .broker()
        .controller()
        .look_for_topics(|topics| wanted.iter().any(|key| topics.with_id(key.topic).is_none()))
        .await;
    session.save_memory();
    let find = |key: OffsetKey| {
        let topic = context.shared_topic(key)?;
        let log = topic.partitions[key.partition.0 as usize].clone();
        context.check_finds_leader(&log)?;
        Ok::<_, Refusal>((key, topic, log))
    };
    let mut closed = Vec::from_iter(
        wanted.iter().filter_map(|key| find(*key).map_err(|error| results.refuse(*key, error)).ok()),
    );
    let (mut queues, mut watch, mut stopping) = (Vec::new(), None, context.stopping.clone());
    loop {
        let needed = Vec::from_iter(closed.extract_if(.., |(key, _, log)| !session.is_resting(*key, log)));
        // Queues that are new to the broker share the sync of their claims.
        let opened = join_all(needed.iter().map(|(key, topic, _)| session.queue(topic, *key))).await;
        for ((key, ..), opened) in needed.into_iter().zip(opened) {
            match opened {
                Ok(queue) => queues.push((key, queue)),
                Err(error) => results.refuse(key, context.refusal_of(&error)),
            }
        }
        if !session.has_reader() {
            return;
        }
        take(context, session, request, &mut queues, results).await;
        let has_moved =
            results.partitions.values().any(|it| it.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER);
        if !results.records.is_empty() || has_moved || Instant::now() >= deadline {
            return;
        }
        let Some(watch) = &watch else {
            // The watch reports only later appends, so the queues must be asked once more.
            let logs = queues.iter().map(|(_, queue)| queue.log()).chain(closed.iter().map(|(.., log)| log));
            watch = Some(context.broker_handle.watch(logs));
            continue;
        };
        tokio::select! {
            biased;
            _ = stopping.wait_for(|stop| *stop) => return,
            () = sleep_until(deadline) => return,
            _ = watch.advanced() => {}
            () = session.waiter.notified() => {}
        }
    }
}

/// Takes what the queues have now. Those that fail are removed.
async fn take(
    context: &Context,
    session: &ShareSession,
    request: &ShareFetchRequest,
    queues: &mut Vec<(OffsetKey, Arc<Queue>)>,
    results: &mut Results,
) {
    let (broker, quota) = (context.broker(), context.fetch_quota().unwrap_or(usize::MAX));
    let bytes = usize::try_from(request.max_bytes)
        .unwrap_or(0)
        .min(broker.settings().fetch_max_bytes as usize)
        .min(quota);
    let is_exact = request.share_acquire_mode == RECORD_LIMIT;
    let mut asked = QueueRequest {
        holder: session.holder,
        records: request.max_records.into(),
        is_exact,
        has_records: false,
        bytes,
        at_least_one: quota > 0,
    };
    let has_read_enough = read_limit(context);
    for (key, queue) in queues.iter() {
        if asked.records <= 0 || !asked.at_least_one && (asked.bytes == 0 || has_read_enough()) {
            break;
        }
        match queue.fetch(&mut asked).await {
            Ok(None) | Err(QueueError::Outdated) => {}
            Ok(Some(taken)) => {
                session.served(*key, queue);
                results.add(context, *key, queue, taken);
            }
            Err(error) => results.refuse(*key, context.refusal_of(&error)),
        }
    }
    queues.retain(|(key, _)| !results.partitions.contains_key(key));
}

impl Results {
    fn of(&mut self, key: OffsetKey) -> &mut PartitionData {
        let current_leader = LeaderIdAndEpoch { leader_id: -1, leader_epoch: -1, ..Default::default() };
        self.partitions.entry(key).or_insert(PartitionData {
            partition_index: key.partition.0,
            current_leader,
            // Java's client stops fetching after a null.
            records: Records::Bytes(bytes::Bytes::new()),
            ..Default::default()
        })
    }

    fn refuse(&mut self, key: OffsetKey, refusal: Refusal) {
        let partition = self.of(key);
        (partition.error_code, partition.error_message) = refusal;
    }

    fn add(
        &mut self,
        context: &Context,
        key: OffsetKey,
        queue: &Queue,
        Taken { read, bytes, acquired }: Taken,
    ) {
        queue.log().traffic().bytes_out.add(bytes as u64);
        let records = Records::External { id: self.records.len() as u32, len: bytes as u32 };
        self.records.push(first_bytes(parts(context, queue.log(), read), bytes));
        let acquired = acquired.into_iter().map(|it| AcquiredRecords {
            first_offset: it.offsets.start,
            last_offset: it.offsets.end - 1,
            delivery_count: it.deliveries as i16,
            ..Default::default()
        });
        let partition = self.of(key);
        (partition.records, partition.acquired_records) = (records, acquired.collect());
    }
}
