//! Checks that the owner of a route could itself do what the broker does for it. A route without an owner may do everything.
//!
//! A letter whose copy the owner may not read moves aside, to a route for the topic of its job. So it holds no other letter back.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use ottla_records::TimestampMs;
use ottla_security::{CLUSTER, Operation, ResourceKind};
use ottla_storage::{
    Destination, PendingRecord, QueueChange, Route, RouteRow, RouteSummary, StateStoreError,
};

use super::{context::Delivery, letter};
use crate::{
    RouteOwner,
    metadata::{live_settings::RouteKey, route_sources::source_name},
};

impl Delivery {
    /// Says which permission the owner lacks. The text names no other topic, because everyone who sees the target gets it.
    pub(super) fn denial(&self, route: &Route) -> Option<String> {
        let owner = self.owner_of(route)?;
        let target = route.topic()?;
        let may_read = match route.has_dead_letters() {
            true => !self.denied_copies.lock().contains_key(&route.to_row()),
            false => self.allows(&owner, Operation::Read, source_name(route)),
        };
        let may_create = || {
            self.allows(&owner, Operation::Create, target)
                || self.controller.security.allows(
                    owner.client(),
                    Operation::Create,
                    ResourceKind::Cluster,
                    CLUSTER,
                )
        };
        let lacking = if !self.allows(&owner, Operation::Write, target) {
            "Write on this topic"
        } else if !may_read {
            "Read on the topic that the records come from"
        } else if self.creates_target(route) && self.catalog.topics().named(target).is_none() && !may_create()
        {
            "Create on this missing topic"
        } else {
            return None;
        };
        Some(format!("{:?} has set up the route, and lacks the permission {lacking}", owner.principal))
    }

    /// Whether the owner may learn where the target has its keys.
    pub(super) fn may_read_target(&self, route: &Route) -> bool {
        let owned = self.owner_of(route).zip(route.topic());
        owned.is_none_or(|(owner, target)| self.allows(&owner, Operation::Read, target))
    }

    /// Whether the settings let the broker create the missing target of a route.
    pub(super) fn creates_target(&self, route: &Route) -> bool {
        route.has_dead_letters() && self.env.settings().queues.creates_dead_letter_topics
    }

    /// How many of the first records the owner may pass on. The letters of one route can have copies from several topics.
    pub(super) fn permitted(&self, route: &Route, records: &[(i64, PendingRecord)]) -> usize {
        match self.owner_of(route) {
            Some(_) if self.denial(route).is_some() => 0,
            Some(owner) if route.has_dead_letters() => {
                records.iter().take_while(|it| self.denied_source(&owner, &it.1).is_none()).count()
            }
            _ => records.len(),
        }
    }

    /// Moves those letters aside whose copy the owner may not read. Returns whether there were any.
    pub(super) async fn move_denied_aside(
        &self,
        route: &Route,
        records: &[(i64, PendingRecord)],
    ) -> Result<bool, StateStoreError> {
        let Some(owner) = self.owner_of(route).filter(|_| route.has_dead_letters()) else { return Ok(false) };
        let mut numbers = Vec::new();
        let mut moved = BTreeMap::<_, Vec<_>>::new();
        for (number, letter) in records {
            if let Some(aside) = self.denied_source(&owner, letter).and_then(|it| self.aside(route, &it)) {
                numbers.push(*number);
                moved.entry(aside).or_default().push(letter.clone());
            }
        }
        if numbers.is_empty() {
            return Ok(false);
        }
        let mut changes = vec![QueueChange::Take(route.to_row(), numbers)];
        changes.extend(moved.into_iter().map(|(aside, letters)| QueueChange::Add(aside, letters)));
        self.env.storage.groups().change_queues(changes).await?;
        self.waiting.changed.notify_one();
        Ok(true)
    }

    /// The route for the denied letters of one topic. `None` if it is the given one. Only its partition differs, by a multiple of the
    /// target's number of partitions. So it has the same owner, and leads to the same log.
    fn aside(&self, route: &Route, source: &str) -> Option<RouteRow> {
        let Destination::DeadLetters { topic, partition } = &route.destination else { return None };
        let count = self.catalog.topics().named(topic)?.partitions.len() as i32;
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(source);
        let turns = 1 + (hash % (i32::MAX / count - 1) as u64) as i32;
        let aside = partition.max(&0) % count + turns * count;
        (aside != *partition).then(|| RouteRow { partition: aside, ..route.to_row() })
    }

    /// The routes that the settings name, and whose writes nobody checks although the broker checks permissions.
    pub(crate) fn unowned_routes(&self) -> Vec<RouteKey> {
        if !self.controller.security.checks_permissions() {
            return Vec::new();
        }
        let settings = &self.env.live_settings;
        let topics = self.catalog.topics();
        let schedules = topics
            .all()
            .filter_map(|it| Some(RouteKey::of_schedule(&it.name, it.settings.schedule_target.as_ref()?)));
        let letters = settings.groups_with_settings().into_iter().filter_map(|source| {
            Some(RouteKey {
                has_dead_letters: true,
                target: settings.queue_settings(&source).dead_letters?,
                source,
            })
        });
        schedules.chain(letters).filter(|key| !settings.route_owners.read().contains_key(key)).collect()
    }

    /// Notes which of these dead-letter routes wait at a letter whose copy their owner may not read.
    pub(super) async fn find_denied_copies(&self, routes: &[&RouteSummary]) -> Result<(), StateStoreError> {
        let mut denied = BTreeMap::new();
        for RouteSummary { route, first_due, .. } in routes {
            let Some(owner) = self.owner_of(route) else { continue };
            let known = self.denied_copies.lock().get(&route.to_row()).cloned();
            let source = match known {
                Some((due, source))
                    if due == *first_due && !self.allows(&owner, Operation::Read, &source) =>
                {
                    Some(source)
                }
                _ => {
                    let first =
                        self.env.storage.groups().pending_records(route, TimestampMs(i64::MAX), 0).await?;
                    let source = first.first().and_then(|it| self.denied_source(&owner, &it.1));
                    source.filter(|it| self.aside(route, it).is_none())
                }
            };
            denied.extend(source.map(|source| (route.to_row(), (*first_due, source))));
        }
        *self.denied_copies.lock() = denied;
        Ok(())
    }

    fn denied_source(&self, owner: &RouteOwner, letter: &PendingRecord) -> Option<String> {
        letter::copied_topic(&letter.batch).filter(|topic| !self.allows(owner, Operation::Read, topic))
    }

    fn owner_of(&self, route: &Route) -> Option<RouteOwner> {
        self.env.live_settings.route_owners.read().get(&RouteKey::of(route)?).cloned()
    }

    fn allows(&self, owner: &RouteOwner, operation: Operation, topic: &str) -> bool {
        self.controller.security.allows(owner.client(), operation, ResourceKind::Topic, topic)
    }
}
