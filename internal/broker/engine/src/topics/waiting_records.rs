//! The state of scheduled records and dead letters that producers and the deletion of topics need.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use ottla_storage::{Destination, QueueChange, Route};
use tokio::sync::{Notify, Semaphore};

use crate::{
    Catalog, Env, Topic,
    metadata::route_sources::{detached, is_outgoing},
};

pub(crate) struct WaitingRecords {
    env: Arc<Env>,
    catalog: Arc<Catalog>,
    /// Whether they have reached `queue.waiting.bytes`.
    pub(crate) is_full: AtomicBool,
    /// Makes delivery read all routes again.
    pub(crate) changed: Notify,
    /// Limits the memory of lists of scheduled records.
    pub(crate) listing: Semaphore,
}

impl WaitingRecords {
    pub(crate) fn new(env: Arc<Env>, catalog: Arc<Catalog>) -> Self {
        Self {
            env,
            catalog,
            is_full: AtomicBool::new(false),
            changed: Notify::new(),
            listing: Semaphore::new(2),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Cancels the scheduled records that have lost both their target and their schedule with these topics. It only renames their
    /// routes, so it is quick, and new topics with the same names get none of them. After a failure they stay.
    pub(crate) async fn cancel_scheduled_records(&self, deleted: &[Arc<Topic>]) {
        let exists = |name: &Arc<str>| self.catalog.topics().named(name).is_some();
        let target_of = |topic: &Arc<Topic>| topic.settings.schedule_target.clone();
        let rename = |route: Route| {
            let target = route
                .topic()
                .filter(|it| !route.has_dead_letters() && !is_outgoing(&route) && !exists(it))?;
            if self.catalog.topics().named(&route.source).and_then(target_of).is_some() {
                return None;
            }
            let find = |name: &Arc<str>| deleted.iter().find(|it| it.name == *name);
            let source = find(&route.source);
            source.or_else(|| find(target))?;
            let keeps_partitions = source.is_some_and(|it| it.given.schedule_keeps_partitions());
            // Records that were moving to a corrected target still get there.
            let destination = match (source.and_then(target_of).filter(exists), &route.destination) {
                (Some(topic), &Destination::Scheduled { partition, .. }) if keeps_partitions => {
                    Destination::Scheduled { topic, partition }
                }
                (Some(topic), _) => Destination::Unpartitioned { topic },
                (None, _) => Destination::Cancelled,
            };
            let unique = detached(&route, &*self.env.random);
            Some(QueueChange::Rename(route.to_row(), Route { source: unique, destination }.to_row()))
        };
        let renamed = async {
            let store = self.env.storage.groups();
            let changes = Vec::from_iter(store.routes().await?.into_iter().filter_map(|it| rename(it.route)));
            if changes.is_empty() { Ok(()) } else { store.change_queues(changes).await }
        };
        if let Err(error) = renamed.await {
            self.env.failures.failed("cancelling scheduled records", &error);
        }
        self.changed.notify_one();
    }
}
