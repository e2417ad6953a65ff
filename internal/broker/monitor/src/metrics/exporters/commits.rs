//! The committed offsets in the partitions that this broker leads.
//!
//! They are read before the response begins. So a failure of the store fails the scrape, and does not look like "no lag".

use std::{rc::Rc, sync::Arc, time::Duration};

use ottla_budget::Reservation;
use ottla_engine::lag::{GroupLag, Position, positions};
use ottla_health::queues::has_lag;
use ottla_storage::GroupKind;
use tokio::time::timeout;

use crate::{Monitor, Unavailable, lag::LagSnapshot, metrics::lag_series::is_label};

/// How long reading all offsets may take.
const READ_TIME_MAX: Duration = Duration::from_secs(30);

/// Reserves what a response still needs. It gets the size of the response, and the bytes that are reserved already.
pub(super) type Reserve<'a> = &'a dyn Fn(usize, usize) -> Result<Reservation, Unavailable>;

pub(super) struct Commits {
    pub(super) topics: Vec<TopicCommits>,
    snapshot: Rc<LagSnapshot>,
    _memory: Reservation,
}

/// The commits of a group in one topic.
pub(super) struct TopicCommits {
    pub(super) group: Arc<str>,
    pub(super) topic: Arc<str>,
    pub(super) partitions: Box<[Commit]>,
}

pub(super) struct Commit {
    pub(super) partition: usize,
    pub(super) offset: i64,
    pub(super) lag: i64,
}

impl Commits {
    pub(super) async fn read(monitor: &Monitor, reserve: Reserve<'_>) -> Result<Self, Unavailable> {
        let too_slow = |_| Unavailable(format!("the offsets were not read within {READ_TIME_MAX:?}"));
        timeout(READ_TIME_MAX, Self::read_all(monitor, reserve)).await.map_err(too_slow)?
    }

    /// The groups that have series.
    pub(super) fn groups(&self) -> impl Iterator<Item = &GroupLag> {
        shown(&self.snapshot)
    }

    /// Whether a consumer group has no series.
    pub(super) fn lacks_groups(&self) -> bool {
        self.snapshot.is_incomplete || self.groups().count() < consumer_groups(&self.snapshot).count()
    }

    async fn read_all(monitor: &Monitor, reserve: Reserve<'_>) -> Result<Self, Unavailable> {
        let _turn = monitor.scrapes.reading_commits.lock().await;
        let broker = &monitor.broker;
        let snapshot = monitor.lag.snapshot().await;
        if let Some(error) = &snapshot.error {
            return Err(Unavailable(error.to_string()));
        }
        let mut topics = Vec::new();
        let mut bytes = 0_usize;
        let mut memory = reserve(0, 0)?;
        for group in shown(&snapshot).map(|it| &it.overview.id) {
            let mut positions =
                positions(broker, group, false).await.map_err(|it| Unavailable(it.to_string()))?;
            positions.retain(|it| it.is_led);
            for of_topic in positions.chunk_by(|one, other| one.topic == other.topic) {
                // The list of topics grows by doubling.
                bytes += 2 * size_of::<TopicCommits>() + of_topic.len() * size_of::<Commit>();
                memory.merge(reserve(bytes, memory.bytes())?);
                let partitions = of_topic.iter().filter_map(Commit::of).collect();
                let topic = of_topic[0].topic.clone();
                topics.push(TopicCommits { group: group.clone(), topic, partitions });
            }
        }
        Ok(Self { topics, snapshot, _memory: memory })
    }
}

impl Commit {
    fn of(position: &Position) -> Option<Self> {
        Some(Self { partition: position.partition, offset: position.offset.0, lag: position.lag()? })
    }
}

fn consumer_groups(snapshot: &LagSnapshot) -> impl Iterator<Item = &GroupLag> {
    snapshot.groups.iter().filter(|it| it.overview.kind != GroupKind::Share && has_lag(&it.overview.id))
}

fn shown(snapshot: &LagSnapshot) -> impl Iterator<Item = &GroupLag> {
    consumer_groups(snapshot).filter(|it| is_label(&it.overview.id))
}
