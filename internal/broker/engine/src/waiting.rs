//! The state of scheduled records and dead letters that producers and the deletion of topics need.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use ottla_storage::{Lane, QueueChange};
use tokio::sync::Notify;

use crate::{Catalog, Env, Topic};

/// The partition of the lane for a target that does not exist yet.
pub(crate) const UNDECIDED: i32 = -1;

pub(crate) struct WaitingRecords {
    env: Arc<Env>,
    catalog: Arc<Catalog>,
    /// Whether they have reached `queue.waiting.bytes`.
    pub(crate) is_full: AtomicBool,
    pub(crate) changed: Notify,
}

impl WaitingRecords {
    pub(crate) fn new(env: Arc<Env>, catalog: Arc<Catalog>) -> Self {
        Self { env, catalog, is_full: AtomicBool::new(false), changed: Notify::new() }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Cancels the scheduled records that have lost both their target and their schedule with these topics. It only renames their
    /// lanes, so it is quick, and new topics with the same names get none of them. After a failure they stay.
    pub(crate) async fn cancel_scheduled_records(&self, deleted: &[Arc<Topic>]) {
        let exists = |name: &Arc<str>| self.catalog.topics().named(name).is_some();
        let rename = |lane: Lane| {
            if lane.has_dead_letters || exists(&lane.topic) || self.named_by_source(&lane).is_some() {
                return None;
            }
            let find = |name: &Arc<str>| deleted.iter().find(|it| it.name == *name);
            let source = find(&lane.source);
            source.or_else(|| find(&lane.topic))?;
            // Records that were moving to a corrected target still get there.
            let target = source.and_then(|it| it.settings.schedule_target.clone()).filter(exists);
            let unique = format!("#{:x}", self.env.random.next_u64());
            Some(QueueChange::Rename(lane, undecided(unique.into(), target.unwrap_or_default())))
        };
        let renamed = async {
            let store = self.env.storage.groups();
            let changes = Vec::from_iter(store.lanes().await?.into_iter().filter_map(|it| rename(it.lane)));
            if changes.is_empty() { Ok(()) } else { store.change_queues(changes).await }
        };
        if let Err(error) = renamed.await {
            self.env.failures.failed("cancelling scheduled records", &error);
        }
        self.changed.notify_one();
    }

    pub(crate) fn named_by_source(&self, lane: &Lane) -> Option<Arc<str>> {
        match lane.has_dead_letters {
            true => self.env.live_settings.queue_settings(&lane.source).dead_letters,
            false => self.catalog.topics().named(&lane.source)?.settings.schedule_target.clone(),
        }
    }
}

pub(crate) fn undecided(source: Arc<str>, topic: Arc<str>) -> Lane {
    Lane { topic, partition: UNDECIDED, has_dead_letters: false, source }
}
