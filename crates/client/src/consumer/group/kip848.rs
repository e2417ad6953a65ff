//! The group protocol of KIP-848. Heartbeats bring the assignment, and report the partitions that the member has.
//!
//! Every heartbeat has all fields. So the coordinator always answers with the whole assignment, and a lost response loses
//! nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    future::pending,
    sync::Arc,
    time::Duration,
};

use ottla_protocol::{
    ErrorCode, Str, Uuid,
    messages::consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest, TopicPartitions},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::member::{Member, Retries, millis};
use crate::{
    consumer::partition::Key,
    coordinator::Identity,
    error::{Error, ErrorKind},
    jitter::Jitter,
};

/// The first pause between heartbeats after a change. It doubles up to the coordinator's interval. So the member soon gets
/// the partitions that others are giving up.
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// Partitions by topic id.
type Assignment = BTreeMap<[u8; 16], BTreeSet<i32>>;

/// Joins, and joins again whenever the member is expelled.
pub(super) async fn run(member: &Member) -> Result<Infallible, Error> {
    let random = || u128::from(Jitter::new().next());
    let id = Uuid::from_bytes((random() << 64 | random()).to_be_bytes());
    member.set_identity(id.to_string().into(), 0);
    let mut retries = member.retries("contacting the coordinator");
    loop {
        let (target, targets) = watch::channel(Assignment::new());
        let (held, reports) = watch::channel(Assignment::new());
        // Some brokers refuse to admit a member without topics. A pattern may match none yet.
        member.topics(Some(&Vec::new())).await;
        let mut first_target = targets.clone();
        let expiry = async {
            let _ = first_target.changed().await;
            member.until_expired().await;
        };
        tokio::select! {
            biased;
            () = expiry => {}
            expelled = send_heartbeats(member, &target, reports, &mut retries) => expelled?,
            failed = reconcile(member, targets, &held) => return failed,
        }
        // The coordinator may still know the member, and would then refuse it as a new one.
        while let Err(error) = leave(member, &member.identity()).await {
            retries.back_off(error).await?;
        }
        member.identity.lock().generation = 0;
        retries
            .back_off(Error::new(ErrorKind::Retriable, "the group has gone on without the member"))
            .await?;
    }
}

/// Leaves the group. The partitions of a static member wait for it until its session expires.
pub(super) async fn leave(member: &Member, identity: &Identity) -> Result<(), Error> {
    let generation = if identity.instance_id.is_some() { -2 } else { -1 };
    let request = |_| bare_request(member, Identity { generation, ..identity.clone() });
    member.coordinator.ask(0, request, |it| it.error_code).await.map(drop)
}

/// Completes when the group has gone on without the member.
async fn send_heartbeats(
    member: &Member,
    target: &watch::Sender<Assignment>,
    mut held: watch::Receiver<Assignment>,
    retries: &mut Retries<'_>,
) -> Result<(), Error> {
    let mut pause = FIRST_PAUSE;
    let mut taken_since = None;
    loop {
        let topics = member.topics(None).await;
        let request = full_request(member, &topics, &held.borrow_and_update());
        let sent_at = Instant::now();
        let answer = match member.coordinator.ask(0, |_| request.clone(), |it| it.error_code).await {
            Ok(answer) if answer.error_code.is_none() => answer,
            Ok(answer) if is_expelled(answer.error_code, request.member_epoch) => {
                member.lose(&answer.error_code);
                return Ok(());
            }
            // After a crash, the old member keeps the name until its session expires.
            Ok(answer)
                if answer.error_code == ErrorCode::UNRELEASED_INSTANCE_ID
                    && sent_at > *taken_since.get_or_insert(sent_at) + 2 * member.config.session_timeout =>
            {
                return Err(Error::new(ErrorKind::Fenced, "another member has the same group_instance_id"));
            }
            failed => {
                let refusal = |code, reason: Option<Str>| {
                    member.refusal::<ConsumerGroupHeartbeatRequest>(code, reason.as_deref())
                };
                retries
                    .back_off(
                        failed.map_or_else(|error| error, |it| refusal(it.error_code, it.error_message)),
                    )
                    .await?;
                continue;
            }
        };
        retries.succeeded();
        member.confirm(sent_at);
        member.set_identity(answer.member_id.unwrap_or(request.member_id), answer.member_epoch);
        if let Some(assignment) = answer.assignment {
            let topics = assignment.topic_partitions.into_iter();
            let new: Assignment =
                topics.map(|it| (it.topic_id.into(), it.partitions.into_iter().collect())).collect();
            if *target.borrow() != new {
                target.send_replace(new);
            }
        }
        let interval = Duration::from_millis(answer.heartbeat_interval_ms.max(0).unsigned_abs().into());
        pause = match answer.member_epoch == request.member_epoch {
            true => (pause * 2).min(interval).min(member.config.session_timeout / 3).max(FIRST_PAUSE),
            false => FIRST_PAUSE,
        };
        tokio::select! {
            () = sleep(pause) => {}
            _ = held.changed() => {}
            _ = member.topics(Some(&topics)) => {}
        }
    }
}

fn is_expelled(code: ErrorCode, epoch: i32) -> bool {
    matches!(code, ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH)
        || (code == ErrorCode::GROUP_ID_NOT_FOUND && epoch > 0)
}

/// Follows the coordinator's assignments. `held` always contains every partition that the member may be reading.
async fn reconcile(
    member: &Member,
    mut targets: watch::Receiver<Assignment>,
    held: &watch::Sender<Assignment>,
) -> Result<Infallible, Error> {
    let mut names = BTreeMap::new();
    loop {
        let target = targets.borrow_and_update().clone();
        names.retain(|id, _| target.contains_key(id));
        member.keep_only(&keys(&target, &names)).await;
        let acquiring = async {
            if *held.borrow() != target {
                held.send_replace(target.clone());
            }
            acquire(member, &target, &mut names).await?;
            pending().await
        };
        tokio::select! {
            biased;
            _ = targets.changed() => {}
            failed = acquiring => return failed,
        }
    }
}

/// Starts reading the partitions of each topic as soon as the metadata has its name.
async fn acquire(
    member: &Member,
    target: &Assignment,
    names: &mut BTreeMap<[u8; 16], Arc<str>>,
) -> Result<(), Error> {
    let kafka = &member.kafka;
    for failures in 0.. {
        let topics = member.topics(None).await;
        let cluster = match failures {
            0 => kafka.cluster(&topics, kafka.deadline()).await,
            _ => kafka.running()?.metadata.refresh(&topics, kafka.deadline(), 0).await,
        };
        // The metadata task logs failures.
        for (name, topic) in cluster.iter().flat_map(|cluster| &cluster.topics) {
            names.extend(
                topic.iter().filter(|it| target.contains_key(&it.id)).map(|it| (it.id, name.clone())),
            );
        }
        member.acquire(&keys(target, names)).await?;
        if names.len() == target.len() {
            break;
        }
        sleep(member.coordinator.backoff(failures + 1)).await;
    }
    Ok(())
}

/// The partitions of the topics whose names are known.
fn keys(assignment: &Assignment, names: &BTreeMap<[u8; 16], Arc<str>>) -> BTreeSet<Key> {
    let topics = assignment.iter().filter_map(|(id, partitions)| Some((names.get(id)?, partitions)));
    topics
        .flat_map(|(topic, all)| all.iter().map(|&partition| Key { topic: topic.clone(), partition }))
        .collect()
}

fn bare_request(member: &Member, identity: Identity) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: member.coordinator.group(),
        member_id: identity.member_id,
        member_epoch: identity.generation,
        instance_id: identity.instance_id,
        ..Default::default()
    }
}

fn full_request(member: &Member, topics: &[Arc<str>], held: &Assignment) -> ConsumerGroupHeartbeatRequest {
    let held = held.iter().map(|(id, partitions)| TopicPartitions {
        topic_id: (*id).into(),
        partitions: partitions.iter().copied().collect(),
        ..Default::default()
    });
    ConsumerGroupHeartbeatRequest {
        rack_id: member.kafka.config().client_rack.as_deref().map(Str::from),
        rebalance_timeout_ms: millis(member.config.max_poll_interval),
        subscribed_topic_names: Some(topics.iter().map(|topic| Str::from(&**topic)).collect()),
        server_assignor: member.config.remote_assignor.as_deref().map(Str::from),
        topic_partitions: Some(held.collect()),
        ..bare_request(member, member.identity())
    }
}
