//! The state of scheduled records and dead letters that producers and the deletion of topics need.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use ottla_storage::{
    Destination, GroupStore, QueueChange, Random, Route, RouteSummary, ShareKey, StateStoreError, TopicRow,
};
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

    /// Cancels the scheduled records that come from these topics. Once the topics are gone, it also cancels the records that have
    /// neither a schedule nor a target any more.
    ///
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
        cancel_where(store, &*self.env.random, |it| self.ends_with(it, deleted)).await
    }

    /// Whether the deletion of these topics cancels the records of a route.
    fn ends_with(&self, route: &Route, deleted: &[Arc<Topic>]) -> bool {
        let topics = self.catalog.topics();
        let find = |name: &str| deleted.iter().find(|it| *it.name == *name);
        // In a cluster, a new topic may have the name already.
        let loses_source = find(source_name(route))
            .is_some_and(|old| topics.named(&old.name).is_none_or(|it| it.id == old.id));
        let has_lost_target =
            route.topic().is_some_and(|it| find(it).is_some() && topics.named(it).is_none());
        let has_schedule =
            topics.named(&route.source).is_some_and(|it| it.settings.schedule_target.is_some());
        loses_source || (has_lost_target && !has_schedule)
    }
}

/// Cancels the scheduled records that come from these topics, while no broker runs. Call it before you mark the topics.
///
/// # Errors
/// If the store fails.
pub async fn cancel_scheduled_offline(
    store: &dyn GroupStore,
    random: &dyn Random,
    doomed: &[&TopicRow],
) -> Result<(), StateStoreError> {
    cancel_where(store, random, |route| doomed.iter().any(|it| it.name == source_name(route))).await
}

/// Cancels the chosen routes of scheduled records, unless their delivery has begun.
async fn cancel_where(
    store: &dyn GroupStore,
    random: &dyn Random,
    is_chosen: impl Fn(&Route) -> bool,
) -> Result<(), StateStoreError> {
    for _ in 0..PASSES_MAX {
        let mut changes = Vec::new();
        for RouteSummary { route, .. } in store.routes().await? {
            if route.topic().is_some()
                && !route.has_dead_letters()
                && !is_outgoing(&route)
                && is_chosen(&route)
            {
                let cancelled =
                    Route { source: detached(&route, random), destination: Destination::Cancelled };
                changes.push(QueueChange::Rename(route.to_row(), cancelled.to_row()));
            }
        }
        if changes.is_empty() {
            break;
        }
        store.change_queues(changes).await?;
    }
    Ok(())
}
