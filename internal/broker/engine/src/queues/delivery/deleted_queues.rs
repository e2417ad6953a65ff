//! Makes sure that no pending record outlives its queue, because a new queue of the same name would get it.

use std::time::Duration;

use ottla_storage::{Destination, QueueChange, Route, StateStoreError};
use tokio::time::{Instant, sleep};

use super::{context::Delivery, routes::Obstacle};
use crate::{
    metadata::route_sources::{JobTopic, Outgoing, is_retry},
    quoted,
};

/// How long a deletion waits for the letters that are on their way to a topic that stays.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Delivery {
    /// Cancels the pending letters of a queue, and the retried jobs for its deleted topic. With `keeps_letters`, it awaits the letters
    /// that can reach their topic. Returns `false` if some still wait.
    ///
    /// Other brokers move records between a route and its outgoing batch meanwhile. So only a list without any of them proves the end.
    pub(crate) async fn settle_pending(
        &self,
        queue: &str,
        keeps_letters: bool,
    ) -> Result<bool, StateStoreError> {
        let store = self.env.storage.groups();
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        loop {
            // This broker must not create the queue's default topic for letters that are being cancelled.
            let turn = self.appending.acquire().await;
            let mut changes = Vec::new();
            let mut is_awaiting = false;
            for summary in store.routes().await? {
                let origin =
                    Outgoing::of(&summary.route).map_or_else(|| summary.route.clone(), |it| it.origin);
                if !self.belongs_to(&origin, queue) {
                    continue;
                } else if keeps_letters && origin.has_dead_letters() && self.can_arrive(&origin) {
                    is_awaiting = true;
                } else {
                    changes.push(self.cancellation(&summary.route));
                }
            }
            if changes.is_empty() && !is_awaiting {
                return Ok(true);
            } else if !changes.is_empty() {
                store.change_queues(changes).await?;
            }
            drop(turn);
            self.waiting.changed.notify_one();
            if Instant::now() > deadline {
                return Ok(false);
            } else if is_awaiting {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Cancels the letters of a deleted group that wait for its default topic. They would have the broker create a topic for nobody,
    /// or take space for ever. Letters that their topic can take go on.
    pub(crate) async fn cancel_default_letters(&self, group: &str) -> Result<(), StateStoreError> {
        let store = self.env.storage.groups();
        let find = || async move {
            let mut routes = store.routes().await?;
            let has_topic = || self.letter_topic(group).is_some_and(|it| it.topic.is_some());
            routes.retain(|it| *it.route.source == *group && JobTopic::of(&it.route).is_some());
            routes.retain(|it| !(has_topic() && self.can_arrive(&it.route)));
            Ok::<_, StateStoreError>(routes)
        };
        // Most groups have none, and need not wait for a round of appends.
        if find().await?.is_empty() {
            return Ok(());
        }
        let _turn = self.appending.acquire().await;
        let routes = find().await?;
        if !routes.is_empty() {
            store.change_queues(routes.iter().map(|it| self.cancellation(&it.route)).collect()).await?;
            self.waiting.changed.notify_one();
            let letters: u64 = routes.iter().map(|it| it.records).sum();
            tracing::info!(
                letters,
                "cancelled the waiting dead letters of the deleted group {}",
                quoted(&group)
            );
        }
        Ok(())
    }

    fn cancellation(&self, route: &Route) -> QueueChange {
        let source = format!("#{:x}", self.env.random.next_u64()).into();
        QueueChange::Rename(route.to_row(), Route { source, destination: Destination::Cancelled }.to_row())
    }

    fn belongs_to(&self, route: &Route, queue: &str) -> bool {
        if route.has_dead_letters() {
            return *route.source == *queue;
        }
        is_retry(route)
            && route.topic().is_some_and(|it| **it == *queue)
            && self.catalog.topics().named(queue).is_none()
    }

    fn can_arrive(&self, route: &Route) -> bool {
        match (self.target_of(route), self.moves_to(route), &route.destination) {
            (Ok(_), ..) => true,
            (_, Some(topic), &Destination::DeadLetters { partition, .. }) => {
                let destination = Destination::DeadLetters { topic, partition };
                self.target_of(&Route { destination, ..route.clone() }).is_ok()
            }
            (Err(obstacle), ..) => obstacle == Obstacle::Missing && JobTopic::of(route).is_some(),
        }
    }
}
