//! The lag of all groups, as a snapshot that lists and metrics share.
//!
//! A snapshot reads every committed offset from the store. Its lifetime grows with its cost: a small broker shows a commit at
//! once, and a large one spends little of its time here.

use std::{cell::RefCell, pin::Pin, rc::Rc, sync::Arc, time::Duration};

use ottla_engine::{
    Broker, Topics,
    groups::{GroupError, GroupOverview, Groups},
};
use ottla_records::Offset;
use ottla_storage::{Log, OffsetRow, Storage};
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

/// A snapshot, and the time at which it expires.
type Expiring = (Rc<LagSnapshot>, Instant);

/// The latest snapshot.
#[derive(Default)]
pub(crate) struct Lag {
    latest: Rc<RefCell<Option<Expiring>>>,
    /// Held while a snapshot is taken.
    turn: Arc<Mutex<()>>,
}

/// All groups with their lag.
#[derive(Default)]
pub(crate) struct LagSnapshot {
    /// Sorted by id.
    pub(crate) groups: Vec<GroupLag>,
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

    /// Takes a snapshot that has all changes up to now.
    pub(crate) async fn renew<S: Storage>(&self, services: &Services<S>) {
        let _turn = self.turn.lock().await;
        let measuring: Measuring = Box::pin(measure(services.broker().clone(), services.groups.clone()));
        self.latest.replace(Some(with_expiry(measuring.await)));
    }

    fn renew_if_expired(&self, measuring: Measuring) {
        if self.latest.borrow().as_ref().is_none_or(|(_, expiry)| *expiry <= Instant::now())
            && let Ok(turn) = self.turn.clone().try_lock_owned()
        {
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
    let mut snapshot = LagSnapshot::default();
    for overview in groups.list().await? {
        let positions = positions(&broker, &groups, &overview.id).await?;
        snapshot.lifetime += LIFETIME_PER_GROUP + LIFETIME_PER_OFFSET * positions.len() as u32;
        snapshot.groups.push(GroupLag { overview, topics: by_topic(&positions) });
    }
    Ok(snapshot)
}

fn with_expiry(measured: Result<LagSnapshot, GroupError>) -> (Rc<LagSnapshot>, Instant) {
    let snapshot =
        measured.unwrap_or_else(|error| LagSnapshot { error: Some(error), ..LagSnapshot::default() });
    let expiry = Instant::now() + snapshot.lifetime.saturating_sub(LIFETIME_IGNORED).min(LIFETIME_MAX);
    (Rc::new(snapshot), expiry)
}
