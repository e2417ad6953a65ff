//! Reads where a group stands in its partitions.

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_health::lag::LAG_MAX;
use ottla_records::{Offset, TimestampMs};
use ottla_storage::{GroupKind, GroupListing, Log, StateStoreError};

use crate::{
    Broker, Topic,
    consumers::{
        fetch_positions::Fetcher, has_never_committed, history::GroupKey, start_positions::Notice,
        stored_interests,
    },
    groups::{GroupSettings, Subscription, stored_subscription},
    topics::losses::{offsets_of, uncommitted_since},
};

/// A topic, a partition and an offset.
type FetchPosition = (Arc<Topic>, i32, Offset);

/// The fetch positions by which a review judges the members that do not commit.
#[derive(Default)]
pub(super) struct Fetches {
    /// The clients that have not kept up.
    pub(super) late: HashMap<Fetcher, Vec<FetchPosition>>,
    /// The late clients that have just started in a group, even if they have left it again.
    pub(super) started: HashMap<GroupKey, Vec<FetchPosition>>,
    /// The positions of the late members that earlier reviews have seen.
    pub(super) earlier: HashMap<GroupKey, Vec<FetchPosition>>,
    /// A client has got past such a position when it has fetched for this long without going back.
    pub(super) steady_time: Duration,
}

pub(super) struct GroupPositions {
    /// Those of a topic follow each other.
    pub(super) positions: Vec<GroupPosition>,
    /// A topic in which a group that has never committed shows a lag that doctor would report.
    pub(super) given_lag_in: Option<Arc<str>>,
}

/// The position of a group in a partition.
pub(super) struct GroupPosition {
    pub(super) topic: Arc<Topic>,
    pub(super) partition: i32,
    pub(super) kind: PositionKind,
}

#[derive(Clone, Copy)]
pub(super) enum PositionKind {
    Committed {
        offset: Offset,
        at: TimestampMs,
    },
    /// The position of a member that has not committed here.
    Fetching(Offset),
    /// The last known position of such a member. It has left, or has only just come back.
    Fetched(Offset),
    /// The group commits only in other partitions of the topic. See [`uncommitted_since`].
    Uncommitted {
        since: TimestampMs,
    },
    Queue {
        /// The first unfinished job.
        start: Offset,
        /// How many jobs a worker holds or could get.
        jobs: i64,
        /// A number that changes with each kind of progress.
        work: i64,
    },
}

/// The members of a group, as the store has them.
pub(super) struct Members {
    pub(super) fetchers: Vec<Fetcher>,
    pub(super) subscription: Subscription,
}

impl GroupPosition {
    pub(super) fn log(&self) -> &Arc<dyn Log> {
        &self.topic.partitions[self.partition as usize]
    }

    pub(super) fn committed_at(&self) -> Option<TimestampMs> {
        match self.kind {
            PositionKind::Committed { at, .. } => Some(at),
            _ => None,
        }
    }
}

impl Members {
    pub(super) async fn load(
        broker: &Broker,
        settings: &GroupSettings,
        group: &GroupListing,
    ) -> Result<Option<Self>, StateStoreError> {
        if !group.has_members {
            return Ok(None);
        }
        let stored = broker.storage().groups().load_group(&group.id).await?;
        Ok(stored.filter(|it| !it.members.is_empty()).map(|stored| Self {
            fetchers: stored.members.iter().map(|it| Fetcher::new(&it.client_id, &it.client_host)).collect(),
            subscription: stored_subscription(&stored, settings),
        }))
    }
}

pub(super) async fn read(
    broker: &Broker,
    settings: &GroupSettings,
    group: &GroupListing,
    fetches: &Fetches,
) -> Result<GroupPositions, StateStoreError> {
    let GroupPositions { mut positions, given_lag_in } = match group.kind {
        Some(GroupKind::Share) => {
            GroupPositions { positions: of_queue(broker, &group.id).await?, given_lag_in: None }
        }
        _ => of_group(broker, group).await?,
    };
    let key = GroupKey::of(&group.id);
    if group.kind != Some(GroupKind::Share)
        && (fetches.earlier.contains_key(&key)
            || fetches.started.contains_key(&key)
            || !fetches.late.is_empty())
    {
        let members = Members::load(broker, settings, group).await?;
        add_fetches(broker, &mut positions, members, key, fetches);
    }
    Ok(GroupPositions { positions, given_lag_in })
}

async fn of_group(broker: &Broker, group: &GroupListing) -> Result<GroupPositions, StateStoreError> {
    let mut rows = offsets_of(broker.env(), &group.id).await?;
    let topics = broker.topics();
    let mut positions = Vec::new();
    let mut given_lag_in = None;
    rows.retain(|it| it.offset.0 >= 0);
    let store = broker.storage().groups();
    if has_never_committed(store, &group.id, &rows).await? {
        let led = rows.iter().filter_map(|it| topics.with_id(it.key.topic)?.partition(it.key.partition.0));
        let bounds = Vec::from_iter(led.filter(|log| broker.ownership().leads(log)).map(|log| log.bounds()));
        // If the whole lag exceeds the limit, one broker has at least its share of that.
        let share = LAG_MAX / broker.ownership().view().nodes.len().max(1) as i64;
        let is_large = bounds.iter().map(|it| it.high_watermark.0).sum::<i64>() > share;
        if is_large || bounds.iter().any(|it| it.log_start > Offset::ZERO) {
            given_lag_in = Some(rows[0].topic_name.clone());
        }
        rows.clear();
    }
    for rows in rows.chunk_by(|one, other| one.key.topic == other.key.topic) {
        let Some(topic) = topics.with_id(rows[0].key.topic) else { continue };
        let since = uncommitted_since(rows, !group.protocol_type.is_empty());
        let mut rows = rows.iter().peekable();
        for partition in 0..topic.partitions.len() as i32 {
            let kind = match (rows.next_if(|it| it.key.partition.0 == partition), since) {
                (Some(row), _) => PositionKind::Committed { offset: row.offset, at: row.committed_at },
                (None, Some(since)) => PositionKind::Uncommitted { since },
                (None, None) => continue,
            };
            positions.push(GroupPosition { topic: topic.clone(), partition, kind });
        }
    }
    // The coordinator follows the topics only for the groups in its memory.
    if group.kind.is_some()
        && !group.has_members
        && broker.ownership().coordinates(&group.id)
        && stored_interests(store, &group.id).await?.is_behind(&topics)
    {
        broker.env().consumer_watch.outbox.add(&group.id, Notice::NewPartitions);
    }
    Ok(GroupPositions { positions, given_lag_in })
}

async fn of_queue(broker: &Broker, group: &str) -> Result<Vec<GroupPosition>, StateStoreError> {
    let all = broker.queues().progress(group).await?;
    let positions = all.into_iter().filter_map(|it| {
        let waiting = it.in_backoff.unwrap_or(0);
        let counts = it.outcomes.unwrap_or_default();
        // The oldest job may wait for its next attempt. Otherwise it must be finished, or one hung job would hide among quick ones.
        let work = match waiting {
            0 => it.start.0.wrapping_sub_unsigned(counts.deleted),
            _ => [counts.accepted, counts.retried, counts.dead, counts.dropped]
                .into_iter()
                .fold(0, i64::wrapping_sub_unsigned),
        };
        let kind = PositionKind::Queue { start: it.start, jobs: it.lag? - waiting, work };
        Some(GroupPosition { topic: it.topic, partition: it.partition, kind })
    });
    Ok(positions.collect())
}

fn add_fetches(
    broker: &Broker,
    positions: &mut Vec<GroupPosition>,
    members: Option<Members>,
    group: GroupKey,
    fetches: &Fetches,
) {
    let (mut fetchers, subscription) = members.map(|it| (it.fetchers, it.subscription)).unzip();
    let fetchers = fetchers.get_or_insert_default();
    let now = broker.clock().monotonic();
    fetchers.dedup();
    let is_read =
        |topic: &Topic| matches!(&subscription, Some(Subscription::Topics(all)) if all.contains(&topic.name));
    let late = fetchers.iter().filter_map(|it| fetches.late.get(it)).flatten().filter(|it| is_read(&it.0));
    let late = late.chain(fetches.started.get(&group).into_iter().flatten());
    let earlier = fetches.earlier.get(&group).into_iter().flatten();
    let follow = |(topic, partition, offset): &FetchPosition| {
        let log = topic.partitions[*partition as usize].id();
        let fetched = &broker.env().fetch_positions;
        let steady = fetched.furthest(log, fetchers, now, &|it| it.steady_time() >= fetches.steady_time);
        steady.map_or(PositionKind::Fetched(*offset), PositionKind::Fetching)
    };
    let kinds = late
        .map(|it| (it, PositionKind::Fetching(it.2), true))
        .chain(earlier.map(|it| (it, follow(it), false)));
    let mut known: HashMap<_, _> = positions.iter().enumerate().map(|(at, it)| (it.log().id(), at)).collect();
    for ((topic, partition, offset), kind, is_late) in kinds {
        let position = GroupPosition { topic: topic.clone(), partition: *partition, kind };
        let at = *known.entry(position.log().id()).or_insert(positions.len());
        match positions.get(at).map(|it| it.kind) {
            None => positions.push(position),
            Some(PositionKind::Uncommitted { .. }) => positions[at] = position,
            // The partition has moved on to another member.
            Some(PositionKind::Fetching(other)) if is_late && other < *offset => positions[at] = position,
            Some(_) => {}
        }
    }
    positions.sort_by_key(|it| it.topic.id);
}
