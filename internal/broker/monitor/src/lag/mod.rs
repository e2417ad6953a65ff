//! The lag of all groups, as a snapshot that lists and metrics share.
//!
//! A snapshot reads every committed offset from the store. Its lifetime grows with its cost: a small broker shows a commit at
//! once, and a large one spends little of its time here.
//!
//! In a cluster, metrics use only the ends of this broker's partitions, so that they add up over
//! the brokers. Lists use the snapshot of a [survey](survey), which has all ends.

mod extent;
mod survey;

use std::{
    cell::{Cell, RefCell},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use ottla_engine::{
    Broker,
    groups::{GroupError, GroupOverview, Groups},
    lag::{GroupLag, Measured, PeerFigures, TopicLag, measure},
};
use tokio::{
    sync::Mutex,
    task::spawn_local,
    time::{Instant, timeout},
};

pub use self::{
    extent::{Extent, known_bounds, led_bounds},
    survey::{Others, Share, Survey, Surveys},
};
use crate::answers::Missing;

/// Each group and each offset makes a snapshot last this much longer.
const LIFETIME_PER_GROUP: Duration = Duration::from_millis(10);
const LIFETIME_PER_OFFSET: Duration = Duration::from_micros(500);
/// A snapshot of a few groups is cheap, so this much of the lifetime does not count.
pub(crate) const LIFETIME_IGNORED: Duration = Duration::from_millis(50);
const LIFETIME_MAX: Duration = Duration::from_secs(30);
/// If a new snapshot takes longer, the caller gets the previous one.
const RENEWAL_WAIT_MAX: Duration = Duration::from_millis(100);
/// How long a report waits for the lag, which needs the disk.
pub(crate) const LAG_TIMEOUT: Duration = Duration::from_secs(2);
/// A snapshot that has expired this long ago is of no use for that. The sampler of an idle broker renews it sooner.
const STALENESS_MAX: Duration = Duration::from_secs(90);

/// A snapshot, and the time at which it expires.
type Expiring = (Rc<LagSnapshot>, Instant);

/// The latest snapshot.
pub struct Lag {
    broker: Arc<Broker>,
    groups: Groups,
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
pub struct LagSnapshot {
    /// Sorted by id.
    pub groups: Vec<GroupLag>,
    /// Whether later groups are missing, because the snapshot has reached its limit.
    pub is_incomplete: bool,
    /// Why there are no groups, if the store has failed.
    pub error: Option<GroupError>,
    /// The gaps in the figures of other brokers.
    pub(crate) missing: Missing,
    /// When it was begun, on the monotonic clock.
    pub(crate) taken: Duration,
    lifetime: Duration,
}

type Measuring = Pin<Box<dyn Future<Output = Result<LagSnapshot, GroupError>>>>;

impl Lag {
    pub(crate) fn new(broker: Arc<Broker>, groups: Groups) -> Self {
        let (latest, turn, started, is_outdated) = Default::default();
        Self { broker, groups, latest, turn, started, is_outdated }
    }

    /// A recent snapshot. It ignores permissions.
    pub(crate) async fn snapshot(&self) -> Rc<LagSnapshot> {
        self.renew_if_expired(None, Missing::default());
        self.latest(RENEWAL_WAIT_MAX).await
    }

    /// The same for a report. `None` while the disk hangs or fails, because the other facts matter most then.
    pub(crate) async fn for_report(&self) -> Option<Rc<LagSnapshot>> {
        timeout(LAG_TIMEOUT, self.snapshot()).await.ok().filter(|lag| lag.error.is_none())
    }

    /// Waits for the snapshot that is being taken, but only this long if there is an earlier one.
    pub(crate) async fn latest(&self, wait_max: Duration) -> Rc<LagSnapshot> {
        let wait_max = if self.latest.borrow().is_some() { wait_max } else { Duration::MAX };
        let _turn = timeout(wait_max, self.turn.lock()).await;
        self.latest.borrow().as_ref().map(|(snapshot, _)| snapshot.clone()).unwrap_or_default()
    }

    /// Takes a snapshot that has all changes up to now. Callers that wait at the same time share one.
    pub async fn renew(&self) {
        let started_before = self.started.get();
        let _turn = self.turn.lock().await;
        if self.started.get() > started_before {
            return;
        }
        self.started.update(|it| it + 1);
        let measuring = self.measure(None, Missing::default());
        self.latest.replace(Some(with_expiry(measuring.await)));
    }

    pub fn outdate(&self) {
        self.is_outdated.set(true);
    }

    pub(crate) fn renew_if_expired(&self, others: Option<Rc<dyn PeerFigures>>, missing: Missing) {
        let now = Instant::now();
        let is_current = |(it, expiry): &Expiring| now < *expiry && it.missing == missing;
        if (self.is_outdated.get() || !self.latest.borrow().as_ref().is_some_and(is_current))
            && let Ok(turn) = self.turn.clone().try_lock_owned()
        {
            self.started.update(|it| it + 1);
            let is_outdated = self.is_outdated.take();
            self.latest.borrow_mut().take_if(|(_, expiry)| is_outdated || *expiry + STALENESS_MAX < now);
            let latest = self.latest.clone();
            let measuring = self.measure(others, missing);
            spawn_local(async move {
                latest.replace(Some(with_expiry(measuring.await)));
                drop(turn);
            });
        }
    }

    fn measure(&self, others: Option<Rc<dyn PeerFigures>>, missing: Missing) -> Measuring {
        let broker = self.broker.clone();
        let groups = self.groups.clone();
        Box::pin(async move {
            let taken = broker.clock().monotonic();
            let Measured { groups, is_incomplete, positions } =
                measure(&broker, &groups, others.as_deref()).await?;
            let lifetime = LIFETIME_PER_GROUP * groups.len() as u32 + LIFETIME_PER_OFFSET * positions as u32;
            Ok(LagSnapshot { groups, is_incomplete, error: None, missing, taken, lifetime })
        })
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
    pub fn gap(&self) -> Option<String> {
        match &self.error {
            Some(error) => Some(format!("the groups cannot be read: {error}")),
            None => self
                .is_incomplete
                .then(|| format!("the memory holds only the first {} groups", self.groups.len())),
        }
    }

    pub fn has(&self, group: &str) -> bool {
        self.groups.binary_search_by(|it| (*it.overview.id).cmp(group)).is_ok()
    }
}

fn with_expiry(measured: Result<LagSnapshot, GroupError>) -> (Rc<LagSnapshot>, Instant) {
    let snapshot =
        measured.unwrap_or_else(|error| LagSnapshot { error: Some(error), ..LagSnapshot::default() });
    let expiry = Instant::now() + snapshot.lifetime.saturating_sub(LIFETIME_IGNORED).min(LIFETIME_MAX);
    (Rc::new(snapshot), expiry)
}
