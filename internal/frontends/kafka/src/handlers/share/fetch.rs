//! ShareFetch (78), versions 1 and 2: applies acknowledgements, and then acquires records. It answers as soon as it has any, whatever
//! `min_bytes` is, because their locks run while it waits.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use ottla_engine::{
    coordinator::share::Acquired,
    queues::{Allowance, Cut, Pace, Queue, QueueError, QueueRequest, Taken, prepare_fetches},
};
use ottla_protocol::{
    EncodeError, ErrorCode, Records,
    messages::share_fetch::{
        AcquiredRecords, LeaderIdAndEpoch, PartitionData, ShareFetchRequest, ShareFetchResponse,
        ShareFetchableTopicResponse,
    },
};
use ottla_records::LogId;
use ottla_storage::{OffsetKey, Read};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Refusal, acknowledge, by_topic, key_of, refusal};
use crate::{
    context::{Call, Context},
    handlers::fetched::{first_bytes, parts, read_limit},
    reply::{Frame, Part, frame, frame_with, origin},
    share_session::{CLOSES, OPENS, ShareSession},
};

/// The maximum wait, whatever the client requests.
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// The wait of a member that must answer its jobs before it gets more. Its acknowledgements may be behind this fetch.
const FINISH_FIRST_WAIT: Duration = Duration::from_millis(50);
/// After this time, a fetch with records goes to no further partition. Each cut may wait for a thread while the locks run.
const TAKING_MAX: Duration = Duration::from_secs(1);
/// The mode in which a fetch takes no more records than it has asked for.
const RECORD_LIMIT: i8 = 1;

/// The partitions of a response. Those without news are left out.
#[derive(Default)]
struct Results {
    partitions: BTreeMap<OffsetKey, PartitionData>,
    records: Vec<Vec<Part>>,
    /// The number of acquired records.
    jobs: i64,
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
        sleep(wait(&request).min(Duration::from_secs(1))).await;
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

fn wait(request: &ShareFetchRequest) -> Duration {
    Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(WAIT_MAX)
}

async fn respond(
    context: &Context,
    request: &ShareFetchRequest,
) -> Result<(ShareFetchResponse, Vec<Vec<Part>>), Refusal> {
    let named = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|it| (key_of(topic.topic_id, it.partition_index), it)));
    let mut batches = BTreeMap::<_, acknowledge::Answers<'_>>::new();
    for (key, partition) in named.clone().filter(|(_, it)| !it.acknowledgement_batches.is_empty()) {
        let each = partition.acknowledgement_batches.iter();
        let each = each.map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..]));
        batches.entry(key).or_default().add(each, &partition.unknown_tagged_fields);
    }
    let epoch = request.share_session_epoch;
    let limits = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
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
    let pace = session.measure(&settings);
    if epoch != CLOSES && !request.is_renew_ack {
        let wait_max = if begun.has_refusals() || context.fetch_quota() == Some(0) {
            Duration::ZERO
        } else {
            pace.and_then(|it| it.wait_max(context.broker().clock().monotonic())).unwrap_or(WAIT_MAX)
        };
        let deadline = Instant::now() + wait(request).min(wait_max);
        let wanted = session.wanted();
        // With a long backlog, the cost of a fetch does not grow with the number of partitions.
        if wanted.len() > 1 && session.needs_only(wanted[0], request.max_records.into()) {
            fetch(context, &session, request, &wanted[..1], pace, Instant::now(), &mut results).await;
        }
        if results.records.is_empty() {
            results.partitions.clear();
            fetch(context, &session, request, &wanted, pace, deadline, &mut results).await;
        }
        if pace.is_some() && wants_records(request) {
            session.note_fetched(results.jobs);
        }
    }
    drop(session);
    for (key, result) in begun.finish(context).await {
        let partition = results.of(key);
        (partition.acknowledge_error_code, partition.acknowledge_error_message) = result;
    }
    let topic =
        |(topic_id, partitions)| ShareFetchableTopicResponse { topic_id, partitions, ..Default::default() };
    let responses = by_topic(results.partitions).map(topic).collect();
    let lock = settings.rules.lock.as_millis() as i32;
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
    wanted: &[OffsetKey],
    pace: Option<Pace>,
    mut deadline: Instant,
    results: &mut Results,
) {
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
    let mut queues = Vec::new();
    let mut watch = None;
    let mut stopping = context.stopping.clone();
    // The logs that have ended the last wait. If it is empty, any queue may have records.
    let mut advanced = Vec::<LogId>::new();
    // Usually all queues are open, and need no futures.
    while let Some((key, queue)) =
        closed.get(queues.len()).and_then(|it| Some((it.0, session.open_queue(it.0)?)))
    {
        queues.push((key, queue));
    }
    closed.drain(..queues.len());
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
        let has_news = |queue: &Queue| advanced.is_empty() || advanced.contains(&queue.log().id());
        let candidates = Vec::from_iter(queues.iter().filter(|(_, queue)| has_news(queue)));
        if let Some(asked) = queue_request(context, session, request)
            && candidates.iter().any(|(_, queue)| queue.may_have_jobs())
        {
            let all = Vec::from_iter(queues.iter().map(|(_, it)| &**it));
            // The admission can wait for other brokers, and the member may leave meanwhile.
            let admission = session.isolation.admit(&all, pace.is_some()).await;
            if admission.is_some() && session.has_reader() {
                take(context, session, asked, Allowance::of(pace, &asked, &all), &candidates, results).await;
            } else {
                deadline = deadline.min(Instant::now() + FINISH_FIRST_WAIT);
            }
        }
        queues.retain(|(key, _)| !results.partitions.contains_key(key));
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
            () = session.waiter.notified() => advanced.clear(),
            logs = watch.advanced() => advanced = logs,
        }
    }
}

fn wants_records(request: &ShareFetchRequest) -> bool {
    request.max_records > 0 && request.max_bytes > 0
}

/// `None` if the request wants no records.
fn queue_request(
    context: &Context,
    session: &ShareSession,
    request: &ShareFetchRequest,
) -> Option<QueueRequest> {
    let quota = context.fetch_quota().unwrap_or(usize::MAX);
    wants_records(request).then(|| QueueRequest {
        holder: session.holder,
        records: request.max_records.into(),
        is_exact: request.share_acquire_mode == RECORD_LIMIT,
        has_records: false,
        bytes: (request.max_bytes as usize)
            .min(context.broker().settings().fetch_max_bytes as usize)
            .min(quota),
        at_least_one: quota > 0,
    })
}

/// Takes what the queues have now.
async fn take(
    context: &Context,
    session: &ShareSession,
    mut asked: QueueRequest,
    allowance: Allowance,
    queues: &[&(OffsetKey, Arc<Queue>)],
    results: &mut Results,
) {
    asked.records = asked.records.min(allowance.jobs);
    let surplus_max = allowance.jobs - asked.records;
    let has_read_enough = read_limit(context, 1);
    let begun = Instant::now();
    let at_once = context.broker().capabilities().reads_at_once;
    for (at, (key, queue)) in queues.iter().enumerate() {
        let wanted = asked.records;
        if wanted <= 0
            || results.records.len() >= allowance.partitions
            || !asked.at_least_one && (asked.bytes == 0 || has_read_enough())
        {
            break;
        }
        if at_once > 1 && at % at_once == 0 {
            let count = at_once.min(allowance.partitions - results.records.len());
            prepare_fetches(queues[at..].iter().take(count).map(|(_, it)| &**it), &asked);
        }
        match queue.fetch_within(&mut asked, surplus_max, allowance.extension).await {
            Ok(None) | Err(QueueError::Outdated) => {}
            Ok(Some((Taken { read, bytes, acquired }, cut))) => {
                session.served(*key, queue);
                // The offsets may include gaps, and a record that must come alone uses up the whole request.
                let offsets: i64 = acquired.iter().map(|it| it.offsets.end - it.offsets.start).sum();
                results.jobs += offsets.min(wanted - asked.records);
                let parts = batches(context, queue, read, bytes, cut).await;
                results.add(*key, queue, parts, acquired);
                if begun.elapsed() >= TAKING_MAX {
                    break;
                }
            }
            Err(error) => results.refuse(*key, context.refusal_of(&error)),
        }
    }
}

/// The batches in the first `len` bytes of a read. They stay whole if the cut fails, or if its result finds no memory.
async fn batches(context: &Context, queue: &Queue, read: Read, len: usize, cut: Option<Cut>) -> Vec<Part> {
    let log = queue.log();
    let Some(cut) = cut else { return first_bytes(parts(context, log, read), len) };
    let whole = Part::Reread { origin: origin(log, read.origin.clone()), len };
    let cut = cut.apply(queue, read, context.broker().workers()).await.and_then(|bytes| {
        let _memory = Box::new(context.memory.try_reserve_converted(bytes.len())?);
        Some(Part::Converted { bytes, _memory })
    });
    vec![cut.unwrap_or(whole)]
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

    fn add(&mut self, key: OffsetKey, queue: &Queue, parts: Vec<Part>, acquired: Vec<Acquired>) {
        let bytes: usize = parts.iter().map(Part::len).sum();
        queue.log().traffic().bytes_out.add(bytes as u64);
        let records = Records::External { id: self.records.len() as u32, len: bytes as u32 };
        self.records.push(parts);
        let acquired = acquired.into_iter().map(|it| AcquiredRecords {
            first_offset: it.offsets.start,
            last_offset: it.offsets.end - 1,
            delivery_count: it.deliveries as i16,
            ..Default::default()
        });
        let partition = self.of(key);
        partition.records = records;
        partition.acquired_records = acquired.collect();
    }
}
