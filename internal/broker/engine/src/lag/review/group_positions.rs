//! Reads where a group stands in the partitions that this broker leads.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use ottla_records::{Offset, TimestampMs};
use ottla_storage::{GroupKind, GroupListing, Log, StateStoreError};

use crate::{
    Broker, Topic,
    consumers::{fetch_positions::Fetcher, history::GroupKey},
    groups::{GroupSettings, Subscription, split_interests, stored_subscription},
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
    pub(super) patience: Duration,
}

/// A group in a partition.
pub(super) struct Place {
    pub(super) topic: Arc<Topic>,
    pub(super) partition: i32,
    pub(super) stand: Stand,
}

#[derive(Clone, Copy)]
pub(super) enum Stand {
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

impl Place {
    pub(super) fn log(&self) -> &Arc<dyn Log> {
        &self.topic.partitions[self.partition as usize]
    }

    pub(super) fn committed_at(&self) -> Option<TimestampMs> {
        match self.stand {
            Stand::Committed { at, .. } => Some(at),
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

/// The places of a topic follow each other.
pub(super) async fn read(
    broker: &Broker,
    settings: &GroupSettings,
    group: &GroupListing,
    fetches: &Fetches,
) -> Result<Vec<Place>, StateStoreError> {
    let mut places = match group.kind {
        Some(GroupKind::Share) => of_queue(broker, &group.id).await?,
        _ => of_group(broker, group).await?,
    };
    let key = GroupKey::of(&group.id);
    if group.kind != Some(GroupKind::Share)
        && (fetches.earlier.contains_key(&key)
            || fetches.started.contains_key(&key)
            || !fetches.late.is_empty())
    {
        let members = Members::load(broker, settings, group).await?;
        add_fetches(broker, &mut places, members, key, fetches);
    }
    places.retain(|it| !it.topic.is_internal && broker.ownership().leads(it.log()));
    Ok(places)
}

async fn of_group(broker: &Broker, group: &GroupListing) -> Result<Vec<Place>, StateStoreError> {
    let mut rows = offsets_of(broker.env(), &group.id).await?;
    let topics = broker.topics();
    let mut places = Vec::new();
    rows.retain(|it| it.offset.0 >= 0);
    for rows in rows.chunk_by(|one, other| one.key.topic == other.key.topic) {
        let Some(topic) = topics.with_id(rows[0].key.topic) else { continue };
        let since = uncommitted_since(rows, !group.protocol_type.is_empty());
        let mut rows = rows.iter().peekable();
        for partition in 0..topic.partitions.len() as i32 {
            let stand = match (rows.next_if(|it| it.key.partition.0 == partition), since) {
                (Some(row), _) => Stand::Committed { offset: row.offset, at: row.committed_at },
                (None, Some(since)) => Stand::Uncommitted { since },
                (None, None) => continue,
            };
            places.push(Place { topic: topic.clone(), partition, stand });
        }
    }
    if group.kind.is_some() && !group.has_members {
        add_positions(broker, &group.id, &mut places).await?;
    }
    Ok(places)
}

/// Adds the positions of a stopped group in the topics that lack its commits, such as one that was created again. They count like commits.
async fn add_positions(broker: &Broker, group: &str, places: &mut Vec<Place>) -> Result<(), StateStoreError> {
    let stored = broker.storage().groups().load_group(group).await?;
    // The coordinator reports an unreadable group.
    let stored = stored.and_then(|it| split_interests(&it.row).ok());
    let Some((row, interests)) = stored.filter(|(_, it)| it.has_committed()) else { return Ok(()) };
    let topics = broker.topics();
    let at = row.empty_since.unwrap_or(TimestampMs(0));
    let committed: HashSet<_> = places.iter().map(|it| it.topic.id).collect();
    for topic in interests.names().filter_map(|it| topics.named(it)).filter(|it| !committed.contains(&it.id))
    {
        let place = |(partition, offset)| Place {
            topic: topic.clone(),
            partition,
            stand: Stand::Committed { offset, at },
        };
        places.extend(interests.positions_in(topic).map(place));
    }
    Ok(())
}

async fn of_queue(broker: &Broker, group: &str) -> Result<Vec<Place>, StateStoreError> {
    let all = broker.queues().progress(group).await?;
    let places = all.into_iter().filter_map(|it| {
        let waiting = it.in_backoff.unwrap_or(0);
        let counts = it.outcomes.unwrap_or_default();
        // The oldest job may wait for its next attempt. Otherwise it must be finished, or one hung job would hide among quick ones.
        let work = match waiting {
            0 => it.start.0.wrapping_sub_unsigned(counts.deleted),
            _ => [counts.accepted, counts.retried, counts.dead, counts.dropped]
                .into_iter()
                .fold(0, i64::wrapping_sub_unsigned),
        };
        let stand = Stand::Queue { start: it.start, jobs: it.lag? - waiting, work };
        Some(Place { topic: it.topic, partition: it.partition, stand })
    });
    Ok(places.collect())
}

fn add_fetches(
    broker: &Broker,
    places: &mut Vec<Place>,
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
        let positions = &broker.env().fetch_positions;
        let steady = positions.furthest(log, fetchers, now, &|it| it.steady_time() >= fetches.patience);
        steady.map_or(Stand::Fetched(*offset), Stand::Fetching)
    };
    let stands =
        late.map(|it| (it, Stand::Fetching(it.2), true)).chain(earlier.map(|it| (it, follow(it), false)));
    let mut known: HashMap<_, _> = places.iter().enumerate().map(|(at, it)| (it.log().id(), at)).collect();
    for ((topic, partition, offset), stand, is_late) in stands {
        let place = Place { topic: topic.clone(), partition: *partition, stand };
        let at = *known.entry(place.log().id()).or_insert(places.len());
        match places.get(at).map(|it| it.stand) {
            None => places.push(place),
            Some(Stand::Uncommitted { .. }) => places[at] = place,
            // The partition has moved on to another member.
            Some(Stand::Fetching(other)) if is_late && other < *offset => places[at] = place,
            Some(_) => {}
        }
    }
    places.sort_by_key(|it| it.topic.id);
}
