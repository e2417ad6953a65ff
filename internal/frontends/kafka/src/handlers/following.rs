//! Decides which broker serves a reader: the leader of the log, or a follower in the reader's zone.
//!
//! A client reaches a follower in two ways. The leader names it as the preferred replica for the client's rack (KIP-392),
//! or Metadata names it as the leader for a client that has told its zone, or [for KafkaJS](crate::one_leader).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use ottla_engine::rules::{Operation, ResourceKind};
use ottla_protocol::ErrorCode;
use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::{Following, Log, Shard};
use tokio::time::{Instant, timeout_at};

use crate::{context::Context, zone::has_shards};

/// How long a request waits for leaders. A dead one must not hold up the other partitions for long.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(2);

/// This broker's right to serve reads of a log.
#[derive(Clone)]
pub(super) enum Role {
    Leader(LeaderEpoch),
    Follower(Following),
}

/// The logs of other leaders that a request may read, sorted by id.
#[derive(Default)]
pub(super) struct FollowedLogs(Vec<(LogId, Following)>);

impl FollowedLogs {
    /// Follows those of the logs that other brokers lead. It asks the leader about a log, unless this broker already
    /// knows the log up to the given offset.
    pub(super) async fn of<'a>(
        context: &Context,
        logs: impl Iterator<Item = (&'a Arc<dyn Log>, Option<Offset>)>,
    ) -> Self {
        let cluster = context.broker().ownership().peers();
        let mut followed = Vec::new();
        let mut unknown = BTreeSet::new();
        for (log, needed) in logs.filter(|(log, _)| !context.broker().ownership().leads(log)) {
            match cluster.following(log.id()) {
                Some(it) if needed.is_some_and(|end| end <= log.bounds().high_watermark) => {
                    followed.push((log.id(), it))
                }
                _ => drop(unknown.insert(log.id())),
            }
        }
        followed.retain(|(log, _)| !unknown.contains(log));
        let deadline = Instant::now() + LEADER_WAIT_MAX;
        for (log, call) in Vec::from_iter(unknown.into_iter().map(|log| (log, cluster.follow(log)))) {
            if let Ok(Ok(_)) = timeout_at(deadline, call).await {
                // The call also succeeds if this broker has just become the leader.
                followed.extend(cluster.following(log).map(|it| (log, it)));
            }
        }
        followed.sort_by_key(|(log, _)| *log);
        Self(followed)
    }

    /// The current state of these partitions, if Metadata may have told the client that this broker leads them.
    pub(super) async fn in_zone<'a>(
        context: &Context,
        partitions: impl Iterator<Item = (&'a str, i32)>,
    ) -> Self {
        if !context.is_stand_in() {
            return Self::default();
        }
        let topics = context.broker().topics();
        let logs = partitions
            .filter(|(topic, _)| context.allows_silently(Operation::Describe, ResourceKind::Topic, topic))
            .filter_map(|(topic, index)| Some((topics.named(topic)?.partition(index)?, None)));
        Self::of(context, logs).await
    }

    /// This broker's role for a log. The client must claim its leader epoch, or -1 (KIP-320).
    pub(super) fn role(
        &self,
        context: &Context,
        log: &Arc<dyn Log>,
        claimed: i32,
    ) -> Result<Role, ErrorCode> {
        let follower = || {
            let at = self.0.binary_search_by_key(&log.id(), |(log, _)| *log).ok()?;
            Some(Role::Follower(self.0[at].1.clone()))
        };
        let role = context.broker().ownership().leader_epoch_of(log).map(Role::Leader).or_else(follower);
        let role = role.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        match claimed {
            -1 => Ok(role),
            older if older < role.epoch().0 => Err(ErrorCode::FENCED_LEADER_EPOCH),
            newer if newer > role.epoch().0 => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
            _ => Ok(role),
        }
    }
}

impl Role {
    pub(super) fn epoch(&self) -> LeaderEpoch {
        match self {
            Self::Leader(epoch) => *epoch,
            Self::Follower(following) => following.epoch,
        }
    }

    /// Checks that this broker has had the role ever since. If not, what the log has said meanwhile is wrong.
    pub(super) fn check(&self, context: &Context, log: &Arc<dyn Log>) -> Result<(), ErrorCode> {
        match (self, context.broker().ownership().leader_epoch_of(log)) {
            (Self::Leader(epoch), Some(current)) if *epoch == current => Ok(()),
            (Self::Follower(following), None) if !following.is_over() => Ok(()),
            _ => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    /// The error for the client. A follower without shards stands in for no leader, and KafkaJS would not look for the next
    /// one after a storage error.
    pub(super) fn shown_error(&self, context: &Context, error: ErrorCode) -> ErrorCode {
        let has_withdrawn = error == ErrorCode::KAFKA_STORAGE_ERROR
            && matches!(self, Self::Follower(_))
            && !has_shards(&context.broker().ownership().view(), context.identity.node_id);
        if has_withdrawn { ErrorCode::NOT_LEADER_OR_FOLLOWER } else { error }
    }

    /// The leader, if a follower should send its client there after this error. An error would not do, because franz-go
    /// and KafkaJS would stay with the follower. librdkafka resets at the leader, which must have seen its offset out of range.
    pub(super) fn way_back(&self, context: &Context, log: &Arc<dyn Log>, error: ErrorCode) -> Option<i32> {
        let has_failed = matches!(error, ErrorCode::KAFKA_STORAGE_ERROR | ErrorCode::CORRUPT_MESSAGE);
        let resets =
            error == ErrorCode::OFFSET_OUT_OF_RANGE && context.is_librdkafka() && !context.is_in_zone();
        let goes_back = (has_failed || resets) && matches!(self, Self::Follower(_)) && !context.is_stand_in();
        goes_back.then(|| context.broker().ownership().view().leader(Shard::of_log(log.id())).node)?
    }
}

/// Whether this broker stands in for the leaders, or is in the zone of a client that fetches with this rack.
pub(super) fn is_near(context: &Context, rack: &str) -> bool {
    context.is_stand_in()
        || (!rack.is_empty() && context.broker().settings().cluster.zone.as_deref() == Some(rack))
}

/// For each log with its replication factor, the broker that should serve a client in another rack. Empty if this broker serves all.
pub(super) async fn preferred_replicas(
    context: &Context,
    rack: &str,
    logs: impl Iterator<Item = Option<(LogId, Option<i16>)>>,
) -> Vec<Option<i32>> {
    if !context.broker().ownership().has_followers() {
        return Vec::new();
    }
    let cluster = context.broker().ownership().peers();
    let placement = context.placement();
    let followers = Vec::from_iter(logs.map(|log| {
        let (log, replicas) = log?;
        placement
            .followers
            .in_zone(rack, log, context.identity.node_id, placement.replication_factor(replicas))
            .map(|node| (node, log))
    }));
    let nodes = BTreeSet::from_iter(followers.iter().flatten().map(|(node, _)| *node));
    let willing =
        join_all(nodes.into_iter().map(async |node| cluster.takes_readers(node).await.then_some(node))).await;
    // A recall interrupts the partition's other clients for a moment, so it is only for readers that may need it.
    let returns = context.returns_to_leader();
    let name = |(node, log)| {
        (willing.contains(&Some(node)) && (returns || cluster.recall_readers_after(node, log)))
            .then_some(node)
    };
    followers.into_iter().map(|follower| follower.and_then(name)).collect()
}
