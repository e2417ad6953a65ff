//! The lag of all groups, as a snapshot that lists and metrics share.
//!
//! A snapshot reads every committed offset from the store. Its lifetime grows with its cost: a small broker shows a commit at
//! once, and a large one spends little of its time here.
//!
//! The lag of a share group is its backlog: the records that are not finished.
//!
//! Stored groups have no limit, so a snapshot ends at the group that would take it beyond its share of memory.
//!
//! In a cluster, a broker reads the offsets of all groups. Metrics use only the ends of its own partitions, so that they add up over
//! the brokers. Lists use the snapshot of a [survey](crate::cluster::survey), which has all ends.

mod reading;
mod total;

use std::{
    cell::{Cell, RefCell},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use ottla_engine::{
    Broker, Topic, Topics,
    groups::{GroupDescription, GroupError, GroupOverview, Groups},
    is_internal,
    queues::Progress,
};
use ottla_lean::{SortedMap, task::spawn_local};
use ottla_records::{BatchHeader, Offset, TimestampMs, batch::HEADER_SIZE};
use ottla_storage::{GroupKind, GroupListing, Log, OffsetRow, ReadRequest};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout, timeout_at},
};

pub(crate) use self::{reading::Reading, total::Total};
use crate::{
    api::partitions::led_bounds,
    cluster::{Missing, survey::Others},
    services::Services,
};

/// The state of a group with members, if its coordinator has not reported it.
pub(crate) const UNKNOWN_STATE: &str = "Unknown";

/// Each group and each offset makes a snapshot last this much longer.
const LIFETIME_PER_GROUP: Duration = Duration::from_millis(10);
const LIFETIME_PER_OFFSET: Duration = Duration::from_micros(500);
/// A snapshot of a few groups is cheap, so this much of the lifetime does not count.
pub(crate) const LIFETIME_IGNORED: Duration = Duration::from_millis(50);
const LIFETIME_MAX: Duration = Duration::from_secs(30);
/// If a new snapshot takes longer, the caller gets the previous one.
const PATIENCE: Duration = Duration::from_millis(100);
/// A snapshot that has expired this long ago is of no use for that. The sampler of an idle broker renews it sooner.
const STALENESS_MAX: Duration = Duration::from_secs(90);
/// How many offsets are read from the store at a time.
const PAGE: usize = 1000;
/// The same for groups, whose ids can have 32 KiB.
const GROUP_PAGE: usize = 64;
/// The overhead of a group's allocations, in bytes.
const GROUP_OVERHEAD: usize = 48;

/// A snapshot, and the time at which it expires.
type Expiring = (Rc<LagSnapshot>, Instant);

/// The latest snapshot.
#[derive(Default)]
pub(crate) struct Lag {
    latest: Rc<RefCell<Option<Expiring>>>,
    /// Held while a snapshot is taken.
    turn: Arc<Mutex<()>>,
    /// How many snapshots have been started.
    started: Cell<u64>,
    /// Whether a change has happened since the last one was started.
    is_outdated: Cell<bool>,
}

/// All groups with their lag.
#[derive(Default)]
pub(crate) struct LagSnapshot {
    /// Sorted by id.
    pub(crate) groups: Vec<GroupLag>,
    /// Whether later groups are missing, because the snapshot has reached its limit.
    pub(crate) is_incomplete: bool,
    /// Why there are no groups, if the store has failed.
    pub(crate) error: Option<GroupError>,
    /// The gaps in the figures of other brokers.
    pub(crate) missing: Missing,
    /// When it was begun, on the monotonic clock.
    pub(crate) taken: Duration,
    lifetime: Duration,
}

/// A group, and its lag in each topic for which it has offsets or uncommitted records.
pub(crate) struct GroupLag {
    /// With [`UNKNOWN_STATE`], the number of members is only a lower bound.
    pub(crate) overview: GroupOverview,
    /// Whether this broker coordinates it.
    pub(crate) is_own: bool,
    pub(crate) topics: Vec<TopicLag>,
}

/// The lag of a group in one topic.
pub(crate) struct TopicLag {
    pub(crate) name: Arc<str>,
    /// The sum over the partitions that this broker leads.
    pub(crate) led: i64,
    /// The records in those of them that have no commit.
    pub(crate) led_uncommitted: i64,
    /// The sum of the offsets in the others, and their number.
    pub(crate) committed: u64,
    pub(crate) own_partitions: u32,
    /// Whether any partition has a commit.
    pub(crate) has_commits: bool,
    /// The sum over all partitions.
    pub(crate) total: Total,
}

/// A committed offset or the start of a share group, and the end of its partition.
pub(crate) struct Position {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: usize,
    /// Negative without a commit.
    pub(crate) offset: Offset,
    /// The start of the log, once the end is known.
    start: Offset,
    /// For another broker's partition, `None` until that broker has told it.
    pub(crate) end: Option<Offset>,
    /// Whether this broker leads the partition.
    pub(crate) is_led: bool,
    /// Only for a share group.
    pub(crate) backlog: Option<Backlog>,
}

/// The unfinished records of a share group in a partition. See [`Progress`].
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Backlog {
    records: Option<i64>,
    pub(crate) in_flight: Option<i64>,
}

type Measuring = Pin<Box<dyn Future<Output = Result<LagSnapshot, GroupError>>>>;

impl Lag {
    /// A recent snapshot. It ignores permissions.
    pub(crate) async fn snapshot(&self, services: &Services) -> Rc<LagSnapshot> {
        self.renew_if_expired(services, Rc::default());
        self.latest(PATIENCE).await
    }

    /// Waits for the snapshot that is being taken, but only this long if there is an earlier one.
    pub(crate) async fn latest(&self, patience: Duration) -> Rc<LagSnapshot> {
        let patience = if self.latest.borrow().is_some() { patience } else { Duration::MAX };
        let _turn = timeout(patience, self.turn.lock()).await;
        self.latest.borrow().as_ref().map(|(snapshot, _)| snapshot.clone()).unwrap_or_default()
    }

    /// Takes a snapshot that has all changes up to now. Callers that wait at the same time share one.
    pub(crate) async fn renew(&self, services: &Services) {
        let started_before = self.started.get();
        let _turn = self.turn.lock().await;
        if self.started.get() > started_before {
            return;
        }
        self.started.update(|it| it + 1);
        let measuring = measuring(services, Rc::default());
        self.latest.replace(Some(with_expiry(measuring.await)));
    }

    pub(crate) fn outdate(&self) {
        self.is_outdated.set(true);
    }

    pub(crate) fn renew_if_expired(&self, services: &Services, others: Rc<Others>) {
        let now = Instant::now();
        let is_current = |(it, expiry): &Expiring| now < *expiry && it.missing == others.missing;
        if (self.is_outdated.get() || !self.latest.borrow().as_ref().is_some_and(is_current))
            && let Ok(turn) = self.turn.clone().try_lock_owned()
        {
            self.started.update(|it| it + 1);
            let is_outdated = self.is_outdated.take();
            self.latest.borrow_mut().take_if(|(_, expiry)| is_outdated || *expiry + STALENESS_MAX < now);
            let (latest, measuring) = (self.latest.clone(), measuring(services, others));
            spawn_local(async move {
                latest.replace(Some(with_expiry(measuring.await)));
                drop(turn);
            });
        }
    }
}

impl LagSnapshot {
    /// Each group with each of its topics, and the lag in records on this broker's partitions.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str, i64)> {
        self.own_pairs().map(|(group, topic)| (&*group.id, &*topic.name, topic.led))
    }

    /// The same pairs with all that is known of them.
    pub(crate) fn own_pairs(&self) -> impl Iterator<Item = (&GroupOverview, &TopicLag)> {
        self.groups.iter().flat_map(|group| {
            group.topics.iter().filter(|it| it.own_partitions > 0).map(|it| (&group.overview, it))
        })
    }

    /// Each group and topic with uncommitted records in this broker's partitions, and their number.
    pub(crate) fn uncommitted(&self) -> impl Iterator<Item = (&str, &str, i64)> {
        self.groups.iter().flat_map(|group| {
            let topics = group.topics.iter().filter(|it| it.led_uncommitted > 0);
            topics.map(|it| (&*group.overview.id, &*it.name, it.led_uncommitted))
        })
    }

    /// Why groups are missing, if some are.
    pub(crate) fn gap(&self) -> Option<String> {
        match &self.error {
            Some(error) => Some(format!("the groups cannot be read: {error}")),
            None => self
                .is_incomplete
                .then(|| format!("the memory holds only the first {} groups", self.groups.len())),
        }
    }

    pub(crate) fn has(&self, group: &str) -> bool {
        self.groups.binary_search_by(|it| (*it.overview.id).cmp(group)).is_ok()
    }
}

impl Backlog {
    pub(crate) fn of(progress: &Progress) -> Self {
        Self { records: progress.lag, in_flight: progress.in_flight }
    }
}

impl Position {
    pub(crate) fn is_committed(&self) -> bool {
        self.offset.0 >= 0
    }

    pub(crate) fn lag(&self) -> Option<i64> {
        // Each leader of `__consumer_offsets` skips many offsets, which are no lag.
        let from = if is_internal(&self.topic) { self.offset.max(self.start) } else { self.offset };
        let behind = || self.end.filter(|_| self.is_committed()).map(|end| (end.0 - from.0).max(0));
        self.backlog.map_or_else(behind, |it| it.records)
    }

    /// How many offsets the group has dealt with. A share group also finishes records after its start.
    fn done(&self) -> i64 {
        let finished = self.backlog.and_then(|it| Some(self.end?.0 - it.records?));
        finished.unwrap_or(self.offset.0)
    }

    /// `None` if the topic has no such partition.
    pub(crate) fn new(broker: &Broker, topic: &Topic, partition: i32, offset: Offset) -> Option<Self> {
        let bounds = led_bounds(broker, topic.partition(partition)?);
        let (topic, partition, is_led) = (topic.name.clone(), partition as usize, bounds.is_some());
        let mut position =
            Self { topic, partition, offset, start: Offset::ZERO, end: None, is_led, backlog: None };
        bounds.iter().for_each(|it| position.set_bounds(it.log_start.0, it.high_watermark.0));
        Some(position)
    }

    pub(crate) fn set_bounds(&mut self, start: i64, end: i64) {
        self.start = Offset(start);
        self.end = Some(Offset(end));
    }

    fn of_queue(broker: &Broker, progress: &Progress) -> Option<Self> {
        let position = Self::new(broker, &progress.topic, progress.partition, progress.start)?;
        Some(Self { backlog: Some(Backlog::of(progress)), ..position })
    }

    /// A negative offset stands for none.
    fn of(broker: &Broker, row: &OffsetRow, topics: &Topics) -> Option<Self> {
        let topic = topics.with_id(row.key.topic).filter(|_| row.offset.0 >= 0)?;
        Self::new(broker, topic, row.key.partition.0, row.offset)
    }

    fn log<'a>(&self, topics: &'a Topics) -> Option<&'a Arc<dyn Log>> {
        topics.named(&self.topic)?.partitions.get(self.partition)
    }
}

/// The time of the next batch, from its header. A marker at the end is nothing that a group could read.
/// The time is negative if there is none. `None` if the log cannot be read.
pub(crate) async fn first_unread_time(log: &Arc<dyn Log>, offset: Offset) -> Option<TimestampMs> {
    let mut offset = offset.max(log.bounds().log_start);
    // Consumers of transactions usually commit the offset of a marker.
    for _ in 0..2 {
        if offset >= log.bounds().high_watermark {
            break;
        }
        let read = log.read_now_or_later(ReadRequest::new(offset, HEADER_SIZE)).await.ok()?;
        let Ok(header) = BatchHeader::parse(&read.load(HEADER_SIZE).ok()?) else { break };
        if !header.is_control() && header.max_timestamp.0 >= 0 {
            return Some(header.max_timestamp);
        }
        offset = header.next_offset();
    }
    Some(TimestampMs::NONE)
}

/// The current offsets of a group. Those of a topic follow each other.
pub(crate) async fn positions(
    broker: &Broker,
    group: &str,
    is_share_group: bool,
) -> Result<Vec<Position>, GroupError> {
    if is_share_group {
        return Ok(broker
            .queue_progress(group)
            .await?
            .iter()
            .filter_map(|it| Position::of_queue(broker, it))
            .collect());
    }
    let (mut positions, mut from) = (Vec::new(), None);
    loop {
        let page = broker.storage().groups().read_offset_page(group, from, PAGE).await?;
        let topics = broker.topics();
        positions.extend(page.rows.iter().filter_map(|row| Position::of(broker, row, &topics)));
        from = page.next;
        if from.is_none() {
            return Ok(positions);
        }
    }
}

/// The age of the oldest unread record in milliseconds, or 0. `None` if it is unknown, or was not found by the deadline.
pub(crate) async fn oldest_ms<'a>(
    broker: &Broker,
    positions: impl Iterator<Item = &'a Position>,
    deadline: Instant,
) -> Option<i64> {
    let (topics, now, mut oldest) = (broker.topics(), broker.clock().wall(), 0);
    for position in positions.filter(|it| it.lag() != Some(0)) {
        let log = position.log(&topics).filter(|_| position.is_led && Instant::now() < deadline)?;
        let time = timeout_at(deadline, first_unread_time(log, position.offset)).await.ok()??;
        if time.0 >= 0 {
            oldest = oldest.max(now.0.saturating_sub(time.0));
        }
    }
    Some(oldest)
}

/// Adds up the lag of each topic.
pub(crate) fn by_topic(positions: &[Position]) -> Vec<TopicLag> {
    let topics = positions.chunk_by(|one, other| one.topic == other.topic);
    let lag = |positions: &[Position]| {
        let own = || positions.iter().filter(|it| it.is_led && it.is_committed());
        let led = positions.iter().filter(|it| it.is_led).map(Total::of).fold(Total::default(), Total::plus);
        TopicLag {
            name: positions[0].topic.clone(),
            led: led.known,
            led_uncommitted: led.uncommitted,
            // A client can commit any number.
            committed: own().fold(0, |sum: u64, it| sum.saturating_add_signed(it.done())),
            own_partitions: own().count() as u32,
            has_commits: positions.iter().any(Position::is_committed),
            total: positions.iter().filter(|it| !it.is_led).map(Total::of).fold(led, Total::plus),
        }
    };
    let mut topics = Vec::from_iter(topics.map(lag).filter(|it| it.has_commits || it.total.is_incomplete()));
    topics.shrink_to_fit();
    topics
}

fn measuring(services: &Services, others: Rc<Others>) -> Measuring {
    Box::pin(measure(services.broker().clone(), services.groups.clone(), others))
}

async fn measure(broker: Arc<Broker>, groups: Groups, others: Rc<Others>) -> Result<LagSnapshot, GroupError> {
    let (mut room, taken) = (broker.settings().memory_shares().stored, broker.clock().monotonic());
    let (stored, is_incomplete) = first_stored(&broker, room).await?;
    let (own, foreign): (Vec<_>, Vec<_>) = stored.into_iter().partition(|it| broker.coordinates(&it.id));
    let own = if is_incomplete {
        overviews_of(&groups, own).await?
    } else {
        drop(own);
        groups.list().await?
    };
    let mut overviews = SortedMap::new();
    for GroupListing { id, kind, protocol_type, has_members } in foreign {
        let (kind, members) = (kind.unwrap_or(GroupKind::Classic), has_members.into());
        let state = if has_members { UNKNOWN_STATE } else { "Empty" };
        overviews.insert(id.clone(), (GroupOverview { id, kind, protocol_type, state, members }, false));
    }
    for overview in &others.groups {
        overviews.insert(overview.id.clone(), (overview.clone(), false));
    }
    for overview in own {
        overviews.insert(overview.id.clone(), (overview, true));
    }
    let mut snapshot =
        LagSnapshot { is_incomplete, taken, missing: others.missing.clone(), ..LagSnapshot::default() };
    for (overview, is_own) in overviews.into_values() {
        let mut positions = positions(&broker, &overview.id, overview.kind == GroupKind::Share).await?;
        reading(&groups, &overview, is_own, &others).await?.complete(&broker, &mut positions);
        let known = broker.topics();
        for position in positions.iter_mut().filter(|it| !it.is_led) {
            if let Some(extent) = position.log(&known).and_then(|log| others.extent(&broker, log)) {
                position.set_bounds(extent.start, extent.end);
            }
        }
        let topics = by_topic(&positions);
        let Some(rest) =
            room.checked_sub(group_bytes(&overview.id, &overview.protocol_type) + size_of_val(&*topics))
        else {
            snapshot.is_incomplete = true;
            break;
        };
        room = rest;
        snapshot.lifetime += LIFETIME_PER_GROUP + LIFETIME_PER_OFFSET * positions.len() as u32;
        snapshot.groups.push(GroupLag { overview, is_own, topics });
    }
    Ok(snapshot)
}

/// Only the coordinator knows the assignments. Other brokers learn them from a survey.
async fn reading(
    groups: &Groups,
    group: &GroupOverview,
    is_own: bool,
    others: &Others,
) -> Result<Reading, GroupError> {
    if is_own && group.members > 0 {
        match groups.describe(&group.id).await {
            Ok(Some(described)) => return Ok(Reading::of(&described, groups.embedded_protocol())),
            Ok(None) | Err(GroupError::Moved) => {}
            Err(error) => return Err(error),
        }
    }
    let assigned = others.assigned.get(&group.id).into_iter().flatten().cloned().collect();
    Ok(Reading { assigned, has_subscribed: group.members > 0 || !group.protocol_type.is_empty() })
}

/// The first stored groups that fit into `room` bytes, and whether there are more. If so, it is not safe to list all groups at once.
async fn first_stored(broker: &Broker, mut room: usize) -> Result<(Vec<GroupListing>, bool), GroupError> {
    let mut first = Vec::<GroupListing>::new();
    loop {
        let page = broker.storage().groups().list_groups(first.last().map(|it| &*it.id), GROUP_PAGE).await?;
        if page.is_empty() {
            return Ok((first, false));
        }
        for group in page {
            let Some(rest) = room.checked_sub(group_bytes(&group.id, &group.protocol_type)) else {
                return Ok((first, true));
            };
            room = rest;
            first.push(group);
        }
    }
}

/// Adds the current state and members to stored groups.
async fn overviews_of(groups: &Groups, stored: Vec<GroupListing>) -> Result<Vec<GroupOverview>, GroupError> {
    let mut overviews = Vec::new();
    for GroupListing { id, kind, protocol_type, has_members } in stored {
        let (kind, state, members) = match if has_members { groups.describe(&id).await? } else { None } {
            Some(GroupDescription::Classic(it)) => (GroupKind::Classic, it.state.as_str(), it.members.len()),
            Some(GroupDescription::Consumer(it)) => (GroupKind::Consumer, it.state.name(), it.members.len()),
            Some(GroupDescription::Streams(it)) => (GroupKind::Streams, it.state.name(), it.members.len()),
            Some(GroupDescription::Share(it)) => (GroupKind::Share, it.state.name(), it.members.len()),
            None => (kind.unwrap_or(GroupKind::Classic), "Empty", 0),
        };
        overviews.push(GroupOverview { id, kind, protocol_type, state, members });
    }
    Ok(overviews)
}

/// The memory of a group in a snapshot, without its topics.
pub(crate) fn group_bytes(id: &str, protocol_type: &str) -> usize {
    size_of::<GroupLag>() + GROUP_OVERHEAD + id.len() + protocol_type.len()
}

fn with_expiry(measured: Result<LagSnapshot, GroupError>) -> (Rc<LagSnapshot>, Instant) {
    let snapshot =
        measured.unwrap_or_else(|error| LagSnapshot { error: Some(error), ..LagSnapshot::default() });
    let expiry = Instant::now() + snapshot.lifetime.saturating_sub(LIFETIME_IGNORED).min(LIFETIME_MAX);
    (Rc::new(snapshot), expiry)
}
