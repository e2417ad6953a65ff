//! Decides where pending records go, and moves the records whose route is outdated.
//!
//! Records whose topic cannot take them follow the topic that their source names now.

use std::{
    collections::BTreeMap,
    error::Error,
    sync::{Arc, atomic::Ordering},
};

pub use ottla_health::queues::Obstacle;
use ottla_health::queues::{Target, obstacle};
use ottla_records::TimestampMs;
use ottla_storage::{Destination, QueueChange, Route, RouteSummary, StateStoreError};

use super::{context::Delivery, copies::STEP_BYTES};
use crate::{
    Topic,
    metadata::route_sources::{JobTopic, Outgoing, is_retry},
    records::TopicKeys,
};

/// The pending records of one kind that wait for a topic, in the whole cluster.
#[derive(Debug)]
pub struct Waiting {
    pub topic: Arc<str>,
    /// Otherwise they are scheduled records.
    pub has_dead_letters: bool,
    pub records: u64,
    /// The space that counts against `queue.waiting.bytes`.
    pub bytes: u64,
    pub first_due: TimestampMs,
    pub obstacle: Option<Obstacle>,
    /// Whether it is the default topic of a group whose letters have copies. Naming another topic would turn them off.
    pub(crate) has_default_copies: bool,
}

impl Delivery {
    /// Sorted by topic.
    pub async fn waiting(&self) -> Result<Vec<Waiting>, StateStoreError> {
        let mut sums = BTreeMap::new();
        for mut summary in self.env.storage.groups().routes().await? {
            if let Some(outgoing) = Outgoing::of(&summary.route) {
                summary.route = outgoing.origin;
                summary.records = outgoing.records;
            }
            let Some(topic) = self.target_name(&summary.route) else { continue };
            let has_dead_letters = summary.route.has_dead_letters();
            let first_due = summary.first_due;
            let sum = sums.entry((topic.clone(), has_dead_letters)).or_insert_with(|| Waiting {
                topic,
                has_dead_letters,
                records: 0,
                bytes: 0,
                first_due,
                obstacle: None,
                has_default_copies: false,
            });
            sum.has_default_copies |= JobTopic::of(&summary.route).is_some()
                && self.env.live_settings.queue_settings(&summary.route.source).copies_records;
            // Each route has its own owner.
            if matches!(sum.obstacle, None | Some(Obstacle::Missing)) {
                let is_prepared =
                    |it: &Obstacle| *it == Obstacle::Missing && JobTopic::of(&summary.route).is_some();
                sum.obstacle = self.target_of(&summary.route).err().filter(|it| !is_prepared(it));
            }
            sum.records += summary.records;
            sum.bytes += summary.disk_bytes();
            sum.first_due = sum.first_due.min(first_due);
        }
        Ok(sums.into_values().collect())
    }

    /// Reads all routes, and notes whether their records have reached `queue.waiting.bytes`.
    pub(super) async fn measure_routes(&self) -> Result<Vec<RouteSummary>, StateStoreError> {
        let mut routes = self.env.storage.groups().routes().await?;
        routes.retain(|it| !matches!(it.route.destination, Destination::WindowPages { .. }));
        let bytes: u64 = routes.iter().map(|it| it.disk_bytes()).sum();
        self.waiting.is_full.store(bytes >= self.env.settings().queues.waiting_bytes_max, Ordering::Relaxed);
        Ok(routes)
    }

    /// The name of the topic that the records of a route wait for.
    pub(super) fn target_name(&self, route: &Route) -> Option<Arc<str>> {
        match JobTopic::of(route) {
            Some(_) => Some(self.default_topic(&route.source).name),
            None => route.topic().cloned(),
        }
    }

    pub(crate) fn target_of(&self, route: &Route) -> Result<Arc<Topic>, Obstacle> {
        self.denial(route).map_or_else(|| self.willing_target(route), |why| Err(Obstacle::ReadOnly(why)))
    }

    /// The target of a route if it takes such records, whoever owns the route.
    pub(super) fn willing_target(&self, route: &Route) -> Result<Arc<Topic>, Obstacle> {
        if let Some(jobs) = JobTopic::of(route) {
            return self.default_partition(&route.source, &jobs).map(|(topic, _)| topic);
        }
        let name = route.topic().ok_or(Obstacle::Missing)?;
        let topic = self.catalog.topics().named(name).cloned();
        self.check_target(name, topic.as_deref(), route.has_dead_letters(), is_retry(route))?;
        topic.ok_or(Obstacle::Missing)
    }

    pub(super) fn check_target(
        &self,
        name: &str,
        topic: Option<&Topic>,
        has_dead_letters: bool,
        is_retry: bool,
    ) -> Result<(), Obstacle> {
        let target = topic.map(|topic| Target {
            refusal: topic.check_takes_records().err().map(|error| error.to_string()),
            // A retry cannot circle, because each one needs a request.
            has_schedule: topic.settings.schedule_target.is_some() && !is_retry,
            takes_dead_letters: topic.settings.takes_dead_letters,
        });
        obstacle(name, target, has_dead_letters, &self.env.settings().queues.dead_letter_prefix)
            .map_or(Ok(()), Err)
    }

    /// The topic to which the records of a route must move. `None` if the route is right.
    pub(super) fn moves_to(&self, route: &Route) -> Option<Arc<str>> {
        let named_by_source = match (&route.destination, self.target_of(route)) {
            (Destination::Unpartitioned { topic }, Ok(_)) => return Some(topic.clone()),
            (Destination::Cancelled, _) | (_, Ok(_)) => None,
            (Destination::DeadLetters { .. }, Err(_)) => {
                self.env.live_settings.queue_settings(&route.source).dead_letters
            }
            (_, Err(_)) => self.catalog.topics().named(&route.source)?.settings.schedule_target.clone(),
        };
        named_by_source.filter(|it| Some(it) != route.topic())
    }

    /// Moves the first records of an outdated route, or deletes them if they are cancelled.
    pub(super) async fn move_some(&self, route: &Route, keys: &TopicKeys) -> Result<(), Box<dyn Error>> {
        let store = self.env.storage.groups();
        let records = store.pending_records(route, TimestampMs(i64::MAX), STEP_BYTES).await?;
        if records.is_empty() {
            return Err("the database counts them, but does not have them".into());
        }
        // The broker that has added them may know newer topics and settings.
        self.controller.catch_up().await?;
        let (mut numbers, records): (Vec<_>, Vec<_>) = records.into_iter().unzip();
        let mut changes = Vec::new();
        match (&route.destination, self.moves_to(route)) {
            (Destination::Cancelled, _) => {}
            (_, None) => return Ok(()),
            (&Destination::DeadLetters { partition, .. }, Some(topic)) => {
                let route =
                    Route { destination: Destination::DeadLetters { topic, partition }, ..route.clone() };
                changes.push(QueueChange::Add(route.to_row(), records));
            }
            (destination, Some(topic)) => {
                let partition = match destination {
                    Destination::Scheduled { topic: old, partition }
                        if self.keeps_partitions(&route.source, old) =>
                    {
                        Some(*partition)
                    }
                    _ => None,
                };
                let partitioner =
                    Box::pin(self.partitioner(keys, &route.source, partition, &topic, &records)).await;
                let mut turn = numbers[0] as usize;
                let (additions, added) = partitioner.add(&route.source, &topic, records, &mut turn);
                numbers.truncate(added);
                changes.extend(additions);
            }
        }
        changes.insert(0, QueueChange::Take(route.to_row(), numbers));
        Ok(store.change_queues(changes).await?)
    }
}
