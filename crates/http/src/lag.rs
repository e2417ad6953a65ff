//! The lag of all groups, as a snapshot that lists and metrics share.
//!
//! A snapshot reads every committed offset from the store. Its lifetime grows with its cost: a small broker shows a commit at
//! once, and a large one spends little of its time here.
//!
//! Stored groups have no limit, so a snapshot ends at the group that would take it beyond its share of memory.

use std::{
    cell::{Cell, RefCell},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use ottla_engine::{
    Broker, Topics,
    groups::{GroupDescription, GroupError, GroupOverview, Groups},
};
use ottla_records::Offset;
use ottla_storage::{GroupKind, GroupListing, GroupStore, Log, OffsetRow, Storage};
use tokio::{
    sync::Mutex,
    task::spawn_local,
    time::{Instant, timeout},
};

use crate::services::Services;

/// What each group and each offset add to the lifetime of a snapshot.
const LIFETIME_PER_GROUP: Duration = Duration::from_millis(10);
const LIFETIME_PER_OFFSET: Duration = Duration::from_micros(500);
/// A snapshot of a few groups is cheap, so this much of the lifetime does not count.
const LIFETIME_IGNORED: Duration = Duration::from_millis(50);
const LIFETIME_MAX: Duration = Duration::from_secs(30);
/// If a new snapshot takes longer, the caller gets the previous one.
const PATIENCE: Duration = Duration::from_millis(100);
/// How many offsets are read from the store at a time.
const PAGE: usize = 1000;
/// The same for groups, whose ids can have 32 KiB.
const GROUP_PAGE: usize = 64;
/// What the allocations of a group take beyond their contents, in bytes.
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
    lifetime: Duration,
}

/// A group, and its lag in each topic for which it has offsets.
pub(crate) struct GroupLag {
    pub(crate) overview: GroupOverview,
    pub(crate) topics: Vec<(Arc<str>, i64)>,
}

/// A committed offset, and the end of its partition.
pub(crate) struct Position {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: usize,
    pub(crate) offset: Offset,
    pub(crate) end: Offset,
}

type Measuring = Pin<Box<dyn Future<Output = Result<LagSnapshot, GroupError>>>>;

impl Lag {
    /// A recent snapshot. It ignores permissions.
    pub(crate) async fn snapshot<S: Storage>(&self, services: &Services<S>) -> Rc<LagSnapshot> {
        self.renew_if_expired(Box::pin(measure(services.broker().clone(), services.groups.clone())));
        let patience = if self.latest.borrow().is_some() { PATIENCE } else { Duration::MAX };
        let _turn = timeout(patience, self.turn.lock()).await;
        self.latest.borrow().as_ref().map(|(snapshot, _)| snapshot.clone()).unwrap_or_default()
    }

    /// Takes a snapshot that has all changes up to now. Callers that wait at the same time share one.
    pub(crate) async fn renew<S: Storage>(&self, services: &Services<S>) {
        let started_before = self.started.get();
        let _turn = self.turn.lock().await;
        if self.started.get() > started_before {
            return;
        }
        self.started.update(|it| it + 1);
        let measuring: Measuring = Box::pin(measure(services.broker().clone(), services.groups.clone()));
        self.latest.replace(Some(with_expiry(measuring.await)));
    }

    fn renew_if_expired(&self, measuring: Measuring) {
        if self.latest.borrow().as_ref().is_none_or(|(_, expiry)| *expiry <= Instant::now())
            && let Ok(turn) = self.turn.clone().try_lock_owned()
        {
            self.started.update(|it| it + 1);
            let latest = self.latest.clone();
            spawn_local(async move {
                latest.replace(Some(with_expiry(measuring.await)));
                drop(turn);
            });
        }
    }
}

impl LagSnapshot {
    /// Each group with each of its topics, and the lag in records.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str, i64)> {
        self.groups
            .iter()
            .flat_map(|group| group.topics.iter().map(|(topic, lag)| (&*group.overview.id, &**topic, *lag)))
    }

    pub(crate) fn has_members(&self, group: &str) -> bool {
        let found = self.groups.binary_search_by(|it| (*it.overview.id).cmp(group));
        found.is_ok_and(|at| self.groups[at].overview.members > 0)
    }
}

impl Position {
    pub(crate) fn lag(&self) -> i64 {
        (self.end.0 - self.offset.0).max(0)
    }

    /// A negative offset stands for none.
    fn of<S: Storage>(row: &OffsetRow, topics: &Topics<S>) -> Option<Self> {
        let topic = topics.with_id(row.key.topic).filter(|_| row.offset.0 >= 0)?;
        let end = topic.partition(row.key.partition.0)?.bounds().high_watermark;
        Some(Self {
            topic: topic.name.clone(),
            partition: row.key.partition.0 as usize,
            offset: row.offset,
            end,
        })
    }
}

/// The current offsets of a group. Those of a topic follow each other.
pub(crate) async fn positions<S: Storage>(
    broker: &Broker<S>,
    groups: &Groups<S>,
    group: &str,
) -> Result<Vec<Position>, GroupError> {
    let (mut positions, mut from) = (Vec::new(), None);
    loop {
        let page = groups.fetch_offset_page(group, None, from, PAGE).await?;
        let topics = broker.topics();
        positions.extend(page.rows.iter().filter_map(|row| Position::of(row, &topics)));
        from = page.next;
        if from.is_none() {
            return Ok(positions);
        }
    }
}

/// Adds up the lag of each topic.
pub(crate) fn by_topic(positions: &[Position]) -> Vec<(Arc<str>, i64)> {
    let topics = positions.chunk_by(|one, other| one.topic == other.topic);
    topics.map(|it| (it[0].topic.clone(), it.iter().map(Position::lag).sum())).collect()
}

async fn measure<S: Storage>(broker: Arc<Broker<S>>, groups: Groups<S>) -> Result<LagSnapshot, GroupError> {
    let mut room = broker.settings().memory_shares().stored;
    let (overviews, is_incomplete) = match stored_if_too_many(&broker, room).await? {
        Some(first) => (overviews_of(&groups, first).await?, true),
        None => (groups.list().await?, false),
    };
    let mut snapshot = LagSnapshot { is_incomplete, ..LagSnapshot::default() };
    for overview in overviews {
        let positions = positions(&broker, &groups, &overview.id).await?;
        let topics = by_topic(&positions);
        let Some(rest) =
            room.checked_sub(group_bytes(&overview.id, &overview.protocol_type) + size_of_val(&*topics))
        else {
            snapshot.is_incomplete = true;
            break;
        };
        room = rest;
        snapshot.lifetime += LIFETIME_PER_GROUP + LIFETIME_PER_OFFSET * positions.len() as u32;
        snapshot.groups.push(GroupLag { overview, topics });
    }
    Ok(snapshot)
}

/// The first stored groups that fit into `room` bytes, or `None` if all do. Only then is it safe to list all groups at once.
async fn stored_if_too_many<S: Storage>(
    broker: &Broker<S>,
    mut room: usize,
) -> Result<Option<Vec<GroupListing>>, GroupError> {
    let mut first = Vec::<GroupListing>::new();
    loop {
        let page = broker.storage().groups().list_groups(first.last().map(|it| &*it.id), GROUP_PAGE).await?;
        if page.is_empty() {
            return Ok(None);
        }
        for group in page {
            let Some(rest) = room.checked_sub(group_bytes(&group.id, &group.protocol_type)) else {
                return Ok(Some(first));
            };
            room = rest;
            first.push(group);
        }
    }
}

/// Adds the current state and members to stored groups.
async fn overviews_of<S: Storage>(
    groups: &Groups<S>,
    stored: Vec<GroupListing>,
) -> Result<Vec<GroupOverview>, GroupError> {
    let mut overviews = Vec::new();
    for GroupListing { id, kind, protocol_type, has_members } in stored {
        let (kind, state, members) = match if has_members { groups.describe(&id).await? } else { None } {
            Some(GroupDescription::Classic(it)) => (GroupKind::Classic, it.state.as_str(), it.members.len()),
            Some(GroupDescription::Consumer(it)) => (GroupKind::Consumer, it.state.name(), it.members.len()),
            None => (kind.unwrap_or(GroupKind::Classic), "Empty", 0),
        };
        overviews.push(GroupOverview { id, kind, protocol_type, state, members });
    }
    Ok(overviews)
}

/// The memory of a group in a snapshot, without its topics.
fn group_bytes(id: &str, protocol_type: &str) -> usize {
    size_of::<GroupLag>() + GROUP_OVERHEAD + id.len() + protocol_type.len()
}

fn with_expiry(measured: Result<LagSnapshot, GroupError>) -> (Rc<LagSnapshot>, Instant) {
    let snapshot =
        measured.unwrap_or_else(|error| LagSnapshot { error: Some(error), ..LagSnapshot::default() });
    let expiry = Instant::now() + snapshot.lifetime.saturating_sub(LIFETIME_IGNORED).min(LIFETIME_MAX);
    (Rc::new(snapshot), expiry)
}
