//! The classic group protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.
//!
//! An eager member gives up all partitions before it joins again. A cooperative one keeps them. If its new assignment
//! lacks some, it gives those up and joins once more, so that their new owners get them (KIP-429).

use std::{
    collections::BTreeSet,
    convert::Infallible,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Request, Str,
    messages::{
        consumer_protocol::{
            ConsumerProtocol, ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
        },
        heartbeat::HeartbeatRequest,
        join_group::{
            JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, JoinGroupResponseMember,
        },
        leave_group::{LeaveGroupRequest, MemberIdentity},
        sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
    },
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{
    assignors::{TopicSizes, assign},
    member::{Member, Retries, millis},
    racks::{Racks, Subscriber},
    topic_ids::{NO_CREATION_FROM, describe},
};
use crate::{
    config::Assignor,
    consumer::partition::Key,
    coordinator::{Identity, by_topic},
    error::{Error, ErrorKind},
};

const PROTOCOL_TYPE: Str = Str::from_static("consumer");
/// The first version of JoinGroup that gives a new member its id at once (KIP-394).
const EARLY_ID_FROM: i16 = 4;
/// The first version of JoinGroup with static members.
const STATIC_FROM: i16 = 5;

/// The outcome of a rebalance.
struct Generation {
    /// The topics that the member subscribed to.
    topics: Vec<Arc<str>>,
    /// The partitions that the member owned when it joined. It may have lost them since.
    claimed: BTreeSet<Key>,
    assigned: BTreeSet<Key>,
    /// The topics that the member has divided. Empty unless it is the leader.
    divided: TopicSizes,
}

/// Takes part in one generation after the other.
pub(super) async fn run(member: &Member) -> Result<Infallible, Error> {
    let mut retries = member.retries("contacting the coordinator");
    loop {
        let expiry = async {
            member.until_expired().await;
            pending().await
        };
        let generation = tokio::select! {
            generation = join(member, &mut retries) => generation?,
            never = expiry => never,
        };
        let rebalance = Notify::new();
        tokio::select! {
            biased;
            () = member.until_expired() => {}
            expelled = send_heartbeats(member, &rebalance, &mut retries) => {
                expelled?;
                member.pause_after_expulsion().await;
            }
            over = work(member, &generation, &rebalance) => over?,
        }
    }
}

/// Leaves the group. A static member stays until its session expires.
pub(super) async fn leave(member: &Member, identity: &Identity) -> Result<(), Error> {
    if identity.instance_id.is_some() {
        return Ok(());
    }
    let request = |version| {
        let group_id = member.coordinator.group();
        let member_id = identity.member_id.clone();
        match version {
            0..=2 => LeaveGroupRequest { group_id, member_id, ..Default::default() },
            _ => LeaveGroupRequest {
                group_id,
                members: vec![MemberIdentity { member_id, ..Default::default() }],
                ..Default::default()
            },
        }
    };
    member.coordinator.ask(0, request, |it| it.error_code).await.map(drop)
}

/// Reads the assigned partitions. Completes when the member is ready to join again.
async fn work(member: &Member, generation: &Generation, rebalance: &Notify) -> Result<(), Error> {
    if !generation.claimed.is_subset(&generation.assigned) {
        // The leader has given these partitions to nobody, and waits for another round.
        member.keep_only(&generation.assigned).await;
        return Ok(());
    }
    tokio::select! {
        Err(error) = member.acquire(&generation.assigned) => return Err(error),
        () = rebalance.notified() => {}
        _ = member.topics(Some(&generation.topics)) => {}
        () = until_resized(member, &generation.divided), if !generation.divided.is_empty() => {}
    }
    if member.config.assignors().any(|assignor| assignor != Assignor::CooperativeSticky) {
        member.keep_only(&BTreeSet::new()).await;
    }
    Ok(())
}

/// Completes when the group has gone on without the member.
async fn send_heartbeats(
    member: &Member,
    rebalance: &Notify,
    retries: &mut Retries<'_>,
) -> Result<(), Error> {
    // A cooperative rebalance often has a second round. Early heartbeats find it sooner.
    let mut pause = member.config.heartbeat_interval / 16;
    loop {
        sleep(pause).await;
        pause = member.config.heartbeat_interval.min(pause * 2);
        loop {
            let sent_at = Instant::now();
            match heartbeat(member, member.identity()).await {
                Ok(code @ (ErrorCode::NONE | ErrorCode::REBALANCE_IN_PROGRESS)) => {
                    member.confirm(sent_at);
                    if !code.is_none() {
                        rebalance.notify_one();
                    }
                    break retries.succeeded();
                }
                Ok(code) if is_expelled(member, code) => return Ok(()),
                Ok(code) => retries.back_off(member.refusal::<HeartbeatRequest>(code, None)).await?,
                Err(error) => retries.back_off(error).await?,
            }
        }
    }
}

async fn heartbeat(member: &Member, identity: Identity) -> Result<ErrorCode, Error> {
    let request = HeartbeatRequest {
        group_id: member.coordinator.group(),
        generation_id: identity.generation,
        member_id: identity.member_id,
        group_instance_id: identity.instance_id,
        ..Default::default()
    };
    Ok(member.coordinator.ask(0, |_| request.clone(), |it| it.error_code).await?.error_code)
}

/// Whether a code says that the group has gone on without the member. If so, the member loses its partitions.
fn is_expelled(member: &Member, code: ErrorCode) -> bool {
    match code {
        ErrorCode::UNKNOWN_MEMBER_ID => member.set_identity(Str::EMPTY, -1),
        ErrorCode::ILLEGAL_GENERATION => member.identity.lock().generation = -1,
        _ => return false,
    }
    member.lose(&code);
    true
}

async fn join(member: &Member, retries: &mut Retries<'_>) -> Result<Generation, Error> {
    let mut restarts = 0;
    loop {
        let is_traceable = AtomicBool::new(false);
        let attempt = tokio::select! {
            biased;
            attempt = join_once(member, &is_traceable) => attempt,
            Err(error) = probe(member, &is_traceable) => {
                member.disconnect(member.rebalance_connection());
                Err(error)
            }
        };
        match attempt {
            Ok(Some(generation)) => {
                member.confirm(Instant::now());
                retries.succeeded();
                return Ok(generation);
            }
            // The first restart is usual: the coordinator has given the member its id.
            Ok(None) if restarts == 0 => {}
            Ok(None) => sleep(member.coordinator.backoff(restarts)).await,
            Err(error) => retries.back_off(error).await?,
        }
        restarts += 1;
    }
}

/// Checks that the coordinator still waits with the member, because a rebalance can take minutes. These heartbeats name no
/// generation, so they do not prolong the session if the response to the join was lost.
///
/// `is_traceable` says that a join was sent, and that the coordinator cannot be waiting with it under an unknown name.
async fn probe(member: &Member, is_traceable: &AtomicBool) -> Result<Infallible, Error> {
    loop {
        sleep(member.config.session_timeout / 3).await;
        let identity = member.identity();
        let sent_at = Instant::now();
        let must_be_known = !identity.member_id.is_empty() || is_traceable.load(Ordering::Relaxed);
        // A static member that waits for its first id gets FENCED_INSTANCE_ID here.
        match heartbeat(member, Identity { generation: -1, ..identity.clone() }).await? {
            ErrorCode::ILLEGAL_GENERATION | ErrorCode::REBALANCE_IN_PROGRESS => member.confirm(sent_at),
            code if must_be_known && identity == member.identity() && is_expelled(member, code) => {
                return Err(Error::new(ErrorKind::Retriable, "the group has gone on without the member"));
            }
            _ => {}
        }
    }
}

/// One round of JoinGroup and SyncGroup. `None` if the coordinator asks for another.
async fn join_once(member: &Member, is_traceable: &AtomicBool) -> Result<Option<Generation>, Error> {
    let coordinator = &member.coordinator;
    let connection = member.rebalance_connection();
    let topics = member.topics(None).await;
    let request = join_request(member, &topics)?;
    let claimed = member.owned();
    let least = if request.group_instance_id.is_some() { STATIC_FROM } else { 1 };
    let send = |version| {
        is_traceable.store(version >= EARLY_ID_FROM, Ordering::Relaxed);
        request.clone()
    };
    let joined = coordinator.ask_on(connection, least, send, |it| it.error_code).await?;
    if joined.error_code == ErrorCode::MEMBER_ID_REQUIRED {
        member.set_identity(joined.member_id, -1);
        return Ok(None);
    }
    if !is_accepted::<JoinGroupRequest>(member, joined.error_code)? {
        return Ok(None);
    }
    member.set_identity(joined.member_id.clone(), joined.generation_id);
    let (assignments, divided) =
        if joined.leader == joined.member_id { lead(member, &joined).await? } else { Default::default() };
    let request = SyncGroupRequest {
        group_id: request.group_id,
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        group_instance_id: request.group_instance_id,
        protocol_type: Some(PROTOCOL_TYPE),
        protocol_name: joined.protocol_name,
        assignments,
        ..Default::default()
    };
    let synced = coordinator.ask_on(connection, 0, |_| request.clone(), |it| it.error_code).await?;
    if !is_accepted::<SyncGroupRequest>(member, synced.error_code)? {
        return Ok(None);
    }
    let assigned: BTreeSet<Key> = match ConsumerProtocolAssignment::from_versioned_bytes(&synced.assignment) {
        Ok((_, assignment)) => keys(&assignment.assigned_partitions).collect(),
        // The leader has left the member out.
        Err(_) if synced.assignment.is_empty() => BTreeSet::new(),
        Err(error) => {
            return Err(Error::because(
                ErrorKind::DataCorruption,
                "the leader's assignment is invalid",
                error,
            ));
        }
    };
    // A static member gets its old assignment back, even if it returns with other topics.
    let is_wanted = assigned.iter().all(|key| topics.binary_search(&key.topic).is_ok());
    Ok(is_wanted.then_some(Generation { topics, claimed, assigned, divided }))
}

/// Whether a step of a rebalance has succeeded. If not, the member joins again.
fn is_accepted<R: Request>(member: &Member, code: ErrorCode) -> Result<bool, Error> {
    match code {
        ErrorCode::NONE => Ok(true),
        code if code == ErrorCode::REBALANCE_IN_PROGRESS || is_expelled(member, code) => Ok(false),
        code => Err(member.refusal::<R>(code, None)),
    }
}

fn join_request(member: &Member, topics: &[Arc<str>]) -> Result<JoinGroupRequest, Error> {
    let Identity { member_id, instance_id, generation } = member.identity();
    let protocol = |assignor: Assignor| {
        let subscription = ConsumerProtocolSubscription {
            topics: topics.iter().map(|topic| Str::from(&**topic)).collect(),
            // Java before 3.4 reads the generation from here.
            user_data: (assignor == Assignor::CooperativeSticky)
                .then(|| generation.to_be_bytes().to_vec().into()),
            owned_partitions: topic_partitions(&member.owned()),
            generation_id: generation,
            rack_id: member.kafka.config().client_rack.as_deref().map(Str::from),
            ..Default::default()
        };
        Ok(JoinGroupRequestProtocol {
            name: assignor.name().into(),
            metadata: encode(&subscription)?,
            ..Default::default()
        })
    };
    Ok(JoinGroupRequest {
        group_id: member.coordinator.group(),
        session_timeout_ms: millis(member.config.session_timeout),
        rebalance_timeout_ms: millis(member.config.max_poll_interval),
        member_id,
        group_instance_id: instance_id,
        protocol_type: PROTOCOL_TYPE,
        protocols: member.config.assignors().map(protocol).collect::<Result<_, Error>>()?,
        ..Default::default()
    })
}

/// Divides the partitions among all members.
async fn lead(
    member: &Member,
    joined: &JoinGroupResponse,
) -> Result<(Vec<SyncGroupRequestAssignment>, TopicSizes), Error> {
    let assignor = joined.protocol_name.as_deref().and_then(Assignor::named);
    let unknown = || Error::new(ErrorKind::DataCorruption, "the coordinator chose an unknown assignor");
    let assignor = assignor.ok_or_else(unknown)?;
    // As in Java, static members come first and in a fixed order. So they keep their partitions under new member ids.
    let mut all: Vec<_> = joined.members.iter().collect();
    all.sort_by_key(|it| (it.group_instance_id.is_none(), &it.group_instance_id, &it.member_id));
    let subscribers: Vec<Subscriber> = all.iter().copied().map(subscriber).collect();
    let topics: BTreeSet<_> = subscribers.iter().flat_map(|it| &it.topics).collect();
    let sizes = sizes(member, topics.into_iter().cloned().collect()).await?;
    let mut assignments = Vec::new();
    // A static leader that returns only watches the topics (KIP-814).
    if !joined.skip_assignment {
        let needs_racks = assignor != Assignor::RoundRobin && subscribers.iter().any(|it| it.rack.is_some());
        let racks = if needs_racks { racks(member, &sizes).await? } else { Racks::default() };
        for (other, partitions) in all.iter().zip(assign(assignor, &subscribers, &sizes, &racks)) {
            let assignment = ConsumerProtocolAssignment {
                assigned_partitions: topic_partitions(&partitions),
                ..Default::default()
            };
            assignments.push(SyncGroupRequestAssignment {
                member_id: other.member_id.clone(),
                assignment: encode(&assignment)?,
                ..Default::default()
            });
        }
    }
    Ok((assignments, sizes))
}

/// A member with an unreadable subscription gets no partitions, and does not stop the others.
fn subscriber(member: &JoinGroupResponseMember) -> Subscriber {
    let (version, subscription) =
        ConsumerProtocolSubscription::from_versioned_bytes(&member.metadata).unwrap_or_default();
    let old_generation =
        subscription.user_data.as_deref().and_then(|data| data.try_into().ok()).filter(|_| version < 2);
    Subscriber {
        topics: subscription.topics.iter().map(|topic| topic.as_str().into()).collect(),
        owned: keys(&subscription.owned_partitions).collect(),
        generation: old_generation.map_or(subscription.generation_id, i32::from_be_bytes),
        rack: subscription.rack_id.as_deref().filter(|it| !it.is_empty()).map(Arc::from),
    }
}

/// The current number of partitions of these topics. A missing topic has none.
async fn sizes(member: &Member, topics: Vec<Arc<str>>) -> Result<TopicSizes, Error> {
    let cluster = member.kafka.running()?.metadata.refresh(&topics, member.kafka.deadline(), 0).await?;
    let size =
        |topic: &Arc<str>| i32::try_from(cluster.topics.get(topic)?.as_ref().ok()?.partitions.len()).ok();
    Ok(topics.iter().map(|topic| (topic.clone(), size(topic).unwrap_or(0))).collect())
}

/// Asks for the replicas of these topics, because the client's metadata has only leaders.
async fn racks(member: &Member, sizes: &TopicSizes) -> Result<Racks, Error> {
    let request = describe(sizes.keys());
    Ok(Racks::of(&member.coordinator.ask(NO_CREATION_FROM, |_| request.clone(), |_| ErrorCode::NONE).await?))
}

/// Completes when a topic has been created or deleted, or has got more partitions.
async fn until_resized(member: &Member, divided: &TopicSizes) {
    loop {
        sleep(member.topic_check_interval(divided.values().any(|size| *size == 0))).await;
        if sizes(member, divided.keys().cloned().collect()).await.is_ok_and(|now| now != *divided) {
            return;
        }
    }
}

fn encode<T: ConsumerProtocol>(message: &T) -> Result<Bytes, Error> {
    let invalid = |error| Error::because(ErrorKind::Config, "the subscription cannot be sent", error);
    message.to_versioned_bytes(*T::VERSIONS.end()).map_err(invalid)
}

fn topic_partitions<'a>(keys: impl IntoIterator<Item = &'a Key>) -> Vec<TopicPartition> {
    let topics = by_topic(keys.into_iter().map(Key::to_pair));
    topics.map(|(topic, partitions)| TopicPartition { topic, partitions, ..Default::default() }).collect()
}

fn keys(topics: &[TopicPartition]) -> impl Iterator<Item = Key> {
    topics.iter().flat_map(|it| {
        let topic: Arc<str> = it.topic.as_str().into();
        it.partitions.iter().map(move |&partition| Key { topic: topic.clone(), partition })
    })
}
