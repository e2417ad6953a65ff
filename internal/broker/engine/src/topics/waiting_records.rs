//! The state of scheduled records and dead letters that producers and the deletion of topics need.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use ottla_storage::{Destination, QueueChange, Route, ShareKey, StateStoreError};
use tokio::sync::{Notify, Semaphore};

use crate::{
    Catalog, Env, Topic,
    metadata::route_sources::{detached, is_outgoing, source_name},
};

/// How often a cancellation reads the routes. Records that are moving to a corrected target can add a route after the first read.
const PASSES_MAX: usize = 3;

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

    /// Cancels the scheduled records that come from these topics, and those that have lost their schedule and now lose their target.
    /// It only renames their routes, so it is quick, and new topics with the same names get none of them. After a failure they stay.
    pub(crate) async fn cancel_scheduled_records(&self, deleted: &[Arc<Topic>]) {
        if let Err(error) = self.cancel_routes(deleted).await {
            self.env.failures.failed("cancelling scheduled records", &error);
        }
        self.changed.notify_one();
    }

    async fn cancel_routes(&self, deleted: &[Arc<Topic>]) -> Result<(), StateStoreError> {
        let store = self.env.storage.groups();
        // A leader may still be copying records. Another version of its position makes that commit fail.
        for topic in deleted.iter().filter(|it| it.settings.schedule_target.is_some()) {
            let claims = Vec::from_iter((0..topic.partitions.len() as i32).map(|partition| {
                let key = ShareKey { group: Arc::default(), partition: topic.offset_key(partition) };
                store.claim_share(key, 0, None)
            }));
            for claim in claims {
                claim.await?;
            }
        }
        let cancel = |route: Route| {
            let source = detached(&route, &*self.env.random);
            QueueChange::Rename(
                route.to_row(),
                Route { source, destination: Destination::Cancelled }.to_row(),
            )
        };
        for _ in 0..PASSES_MAX {
            let routes = store.routes().await?.into_iter().map(|it| it.route);
            let changes = Vec::from_iter(routes.filter(|it| self.ends_with(it, deleted)).map(cancel));
            if changes.is_empty() {
                break;
            }
            store.change_queues(changes).await?;
        }
        Ok(())
    }

    /// Whether the deletion of these topics cancels the records of a route.
    fn ends_with(&self, route: &Route, deleted: &[Arc<Topic>]) -> bool {
        let Some(target) = route.topic().filter(|_| !route.has_dead_letters() && !is_outgoing(route)) else {
            return false;
        };
        let topics = self.catalog.topics();
        let is_deleted =
            |name: &str| deleted.iter().any(|it| *it.name == *name) && topics.named(name).is_none();
        let has_schedule =
            topics.named(&route.source).is_some_and(|it| it.settings.schedule_target.is_some());
        is_deleted(source_name(route)) || (is_deleted(target) && !has_schedule)
    }
}
