//! Serves the routes in rounds: appends the records that are due, and moves those of outdated routes. All routes of a round share
//! its syncs. `outgoing.rs` has the steps of one append.

use std::{collections::BTreeSet, fmt::Display, sync::Arc, time::Duration};

use ottla_records::TimestampMs;
use ottla_storage::{Destination, Route, RouteSummary, StateStoreError, conditions::Named};
use tokio::time::{sleep, timeout};

use super::{
    context::Delivery,
    copies,
    outgoing::{AnyError, Attempt, DueRoute, POSTPONEMENT},
    routes::Obstacle,
};
use crate::{
    Topic, TopicRequest,
    metadata::route_sources::{JobTopic, Outgoing, is_retry},
    records::BatchAppender,
    services::periodic,
    settings::DEAD_LETTERS_ENABLE,
};

/// About the most bytes of all routes that are appended together, and then deleted in one commit.
const ROUND_BYTES: usize = 2 * copies::STEP_BYTES;
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
const FORWARDING: &str = "forwarding dead letters or scheduled records";

enum NextStep {
    /// Moves the records to this topic.
    Move(Arc<str>),
    Delete,
    Wait(Duration),
    Append(Arc<Topic>, i32),
}

impl Delivery {
    /// Waits until no appended record is still in the database, and appends no more. So an export after a clean stop has each record once.
    pub async fn stop(&self) {
        let _turn = timeout(STOP_TIMEOUT, self.appending.acquire()).await;
        self.appending.close();
    }

    /// The time up to which the records of a route are due. Only a clock that has moved back makes a dead letter or a retry wait
    /// longer than a postponement.
    fn due_until(&self, summary: &RouteSummary) -> TimestampMs {
        let now = self.env.clock.wall();
        let is_far = summary.first_due.0.saturating_sub(now.0) > POSTPONEMENT.as_millis() as i64;
        let is_urgent = summary.route.has_dead_letters() || is_retry(&summary.route);
        if is_far && is_urgent { TimestampMs(i64::MAX) } else { now }
    }

    /// Never returns.
    pub(super) async fn append_pending(&self, appender: &BatchAppender) {
        let mut topics = self.catalog.topic_changes();
        loop {
            topics.mark_unchanged();
            let wait = self.serve_routes(appender).await.unwrap_or_else(|error| {
                if self.env.ownership.is_in_touch() {
                    self.env.failures.failed(FORWARDING, &error);
                }
                Some(periodic::DELIVERY)
            });
            if wait == Some(Duration::ZERO) {
                continue;
            }
            let is_idle = wait.is_none();
            let poll = (!self.env.ownership.owns_all_shards()).then(|| {
                let has_settings =
                    |it: &Arc<Topic>| it.settings.takes_dead_letters || it.settings.schedule_target.is_some();
                if self.catalog.topics().all().any(has_settings) {
                    periodic::DELIVERY_POLL
                } else {
                    periodic::IDLE_DELIVERY_POLL
                }
            });
            let wait = wait.into_iter().chain(poll).min();
            tokio::select! {
                biased;
                () = self.waiting.changed.notified() => {}
                () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
                // Thousands of topics may be created one after the other.
                _ = topics.changed(), if !is_idle || poll.is_some() => sleep(periodic::DELIVERY_POLL / 4).await,
            }
        }
    }

    /// Serves each route once. Returns how long it can wait then, or `None` if no record waits.
    async fn serve_routes(&self, appender: &BatchAppender) -> Result<Option<Duration>, StateStoreError> {
        let routes = self.measure_routes().await?;
        if self.controller.security.checks_permissions() {
            // The broker that has added the records may know a newer owner.
            if routes.iter().any(|it| it.first_due <= self.due_until(it)) {
                self.controller.catch_up().await?;
            }
            let letters = Vec::from_iter(
                routes
                    .iter()
                    .filter(|it| it.route.has_dead_letters() && self.willing_target(&it.route).is_ok()),
            );
            self.find_denied_copies(&letters).await?;
        }
        // A route waits for its outgoing batch, to keep its order.
        let busy = BTreeSet::from_iter(
            routes.iter().filter_map(|it| Some(Outgoing::of(&it.route)?.origin.to_row())),
        );
        let mut wait = periodic::DELIVERY;
        let mut due = Vec::new();
        let mut outdated = Vec::new();
        for summary in &routes {
            if busy.contains(&summary.route.to_row()) {
                continue;
            }
            match self.next_step(summary).await {
                Ok(NextStep::Move(topic)) => outdated.push((summary, Some(topic))),
                Ok(NextStep::Delete) => outdated.push((summary, None)),
                Ok(NextStep::Wait(time)) => wait = wait.min(time),
                Ok(NextStep::Append(topic, partition)) => due.push(DueRoute {
                    route: &summary.route,
                    topic,
                    partition,
                    until: self.due_until(summary),
                }),
                Err(error) => self.report(&summary.route, &error),
            }
        }
        // New records must not overtake earlier ones that have yet to move.
        for (earlier, topic) in outdated.iter().filter(|it| it.0.first_due <= self.due_until(it.0)) {
            due.retain(|it| it.route.source != earlier.route.source || it.route.topic() != topic.as_ref());
        }
        // Each route gets an equal part of a round, so that a backlog in some does not delay the others.
        let bytes_each = (ROUND_BYTES / due.len().max(1)).min(copies::STEP_BYTES);
        while !due.is_empty() {
            let Ok(_turn) = self.appending.acquire().await else { return Ok(None) };
            if self.append_round(appender, &mut due, bytes_each).await? {
                wait = Duration::ZERO;
            }
        }
        // A round has one step of a move, so that a large move delays neither due records nor small moves.
        let is_own = |it: &Route| self.env.ownership.coordinates(it.topic().map_or("", |it| it));
        outdated.sort_by_key(|it| it.0.records);
        for route in outdated.iter().map(|it| &it.0.route).filter(|it| is_own(it)) {
            let Ok(_turn) = self.appending.acquire().await else { return Ok(None) };
            match self.move_some(route).await {
                Ok(()) => return Ok(Some(Duration::ZERO)),
                Err(error) => self.report(route, &error),
            }
        }
        Ok((!routes.is_empty()).then_some(wait))
    }

    /// Also creates a missing dead-letter topic if the settings allow that.
    async fn next_step(&self, summary: &RouteSummary) -> Result<NextStep, AnyError> {
        let route = &summary.route;
        if let Some(outgoing) = Outgoing::of(route) {
            return self.resume(route, outgoing).await;
        }
        let (name, partition) = match (&route.destination, self.moves_to(route)) {
            (Destination::Cancelled, _) => return Ok(NextStep::Delete),
            (_, Some(topic)) => return Ok(NextStep::Move(topic)),
            (Destination::Unpartitioned { .. } | Destination::WindowPages { .. }, None) => {
                return Ok(NextStep::Wait(periodic::DELIVERY));
            }
            (
                Destination::DeadLetters { topic, partition } | Destination::Scheduled { topic, partition },
                None,
            ) => (topic, *partition),
        };
        let jobs = JobTopic::of(route);
        let target = match &jobs {
            Some(jobs) => self.default_partition(&route.source, jobs),
            None => self.target_of(route).map(|topic| {
                let partition = partition.max(0) % topic.partitions.len() as i32;
                (topic, partition)
            }),
        };
        match target {
            Ok((topic, partition)) if self.env.ownership.leads(&topic.partitions[partition as usize]) => {
                let wait_ms = summary.first_due.0.saturating_sub(self.due_until(summary).0);
                let wait = Duration::from_millis(wait_ms.max(0).unsigned_abs());
                Ok(if wait.is_zero() { NextStep::Append(topic, partition) } else { NextStep::Wait(wait) })
            }
            Err(Obstacle::Missing) if jobs.is_some() => {
                if !self.env.ownership.coordinates(&route.source) {
                    return Ok(NextStep::Wait(periodic::DELIVERY_POLL));
                }
                let Ok(_turn) = self.appending.acquire().await else {
                    return Ok(NextStep::Wait(periodic::DELIVERY));
                };
                // The deletion of the queue may have cancelled the letters.
                if !self
                    .env
                    .storage
                    .groups()
                    .pending_records(route, TimestampMs(i64::MAX), 0)
                    .await?
                    .is_empty()
                {
                    self.prepare_default_topic(route).await?;
                }
                Ok(NextStep::Wait(Duration::ZERO))
            }
            Err(Obstacle::Missing) if self.creates_target(route) && self.env.ownership.coordinates(name) => {
                let name = name.to_string();
                let settings = vec![(DEAD_LETTERS_ENABLE.into(), Some("true".into()))];
                let request = TopicRequest { name, partitions: None, replication_factor: None, settings };
                self.controller.create(request).await?;
                Ok(NextStep::Wait(Duration::ZERO))
            }
            _ => Ok(NextStep::Wait(periodic::DELIVERY)),
        }
    }

    /// The step for a batch that an earlier round has left behind. If its topic is deleted, its records return to their route.
    async fn resume(&self, route: &Route, outgoing: Outgoing) -> Result<NextStep, AnyError> {
        let find = || {
            self.catalog
                .topics()
                .with_id(outgoing.topic)
                .filter(|it| it.partition(outgoing.partition).is_some())
                .cloned()
        };
        if let Some(topic) = find() {
            if self.env.ownership.leads(&topic.partitions[outgoing.partition as usize]) {
                return Ok(NextStep::Append(topic, outgoing.partition));
            }
        } else if route.topic().is_some_and(|it| self.env.ownership.coordinates(it)) {
            self.controller.catch_up().await?;
            if find().is_none() {
                let Ok(_turn) = self.appending.acquire().await else {
                    return Ok(NextStep::Wait(periodic::DELIVERY));
                };
                self.give_back(route, None).await?;
            }
            return Ok(NextStep::Wait(periodic::DELIVERY_POLL));
        }
        Ok(NextStep::Wait(periodic::DELIVERY))
    }

    /// Appends one batch for each of the last routes, and removes these routes from `due`. Returns whether any route got further.
    async fn append_round(
        &self,
        appender: &BatchAppender,
        due: &mut Vec<DueRoute<'_>>,
        bytes_each: usize,
    ) -> Result<bool, StateStoreError> {
        let mut begun = Vec::new();
        let mut bytes = 0;
        while bytes < 2 * ROUND_BYTES
            && let Some(next) = due.pop()
        {
            let route = next.route;
            match self.begin_attempt(next, bytes_each).await {
                Ok(attempt) => begun.extend(attempt.inspect(|it| bytes += it.0.header.length)),
                Err(error) => self.report(route, &error),
            }
        }
        let mut tickets = Vec::new();
        let mut appended = Vec::new();
        let mut has_changed = false;
        for (mut attempt, commit) in begun {
            match self.append_outgoing(appender, &mut attempt, commit).await {
                Ok(Some(ticket)) => tickets.push((attempt, ticket)),
                Ok(None) => has_changed = true,
                Err(error) => self.report(attempt.due.route, &error),
            }
        }
        for (attempt, ticket) in tickets {
            match self.await_append(&attempt, ticket).await {
                Ok(()) => appended.push(attempt),
                Err(error) => self.report(attempt.due.route, &error),
            }
        }
        if appended.is_empty() {
            return Ok(has_changed);
        }
        let removals = appended.iter().map(Attempt::removal).collect();
        self.env.storage.groups().change_queues(removals).await?;
        appended.iter().for_each(|it| self.finish_attempt(it));
        Ok(true)
    }

    pub(super) fn report(&self, route: &Route, error: &dyn Display) {
        let origin = Outgoing::of(route).map_or_else(|| route.clone(), |it| it.origin);
        let Some(topic) = self.target_name(&origin) else {
            return self.env.failures.failed(FORWARDING, error);
        };
        let why = format!("records wait for the topic {topic}: {error}");
        self.env.failures.failed_for(vec![Named::Topic(topic.to_string())], FORWARDING, &why);
    }
}
