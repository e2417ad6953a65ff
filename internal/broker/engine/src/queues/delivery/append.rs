//! Serves the routes in rounds: appends the records that are due, and moves those of outdated routes. All routes of a round share
//! its syncs. `outgoing.rs` has the steps of one append.

use std::{collections::BTreeSet, fmt::Display, sync::Arc, time::Duration};

use futures_util::FutureExt;
use ottla_records::TimestampMs;
use ottla_storage::{Destination, Route, RouteSummary, StateStoreError, conditions::Named, deletion_notes};
use tokio::time::{sleep, timeout};

use super::{
    agenda::Agenda,
    context::Delivery,
    copies,
    outgoing::{AnyError, Attempt, DueRoute, POSTPONEMENT},
    routes::Obstacle,
};
use crate::{
    Topic, TopicRequest,
    metadata::route_sources::{JobTopic, Outgoing, is_outgoing, is_retry},
    records::{BatchAppender, TopicKeys},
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
    /// The route is blocked, or it is the work of another broker.
    Wait(Duration),
    NotDue,
    Append(Arc<Topic>, i32),
}

/// The outcome of the appends in a round.
#[derive(Default)]
struct Served {
    /// The number of routes whose batch has been appended, and has left the database.
    appended: usize,
    /// Whether records have gone elsewhere instead.
    has_diverted: bool,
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
    pub(super) async fn append_pending(&self, appender: &BatchAppender, keys: &TopicKeys) {
        let mut topics = self.catalog.topic_changes();
        let mut agenda = Agenda::new();
        loop {
            // In a cluster, other brokers change the routes too.
            if self.waiting.changed.notified().now_or_never().is_some()
                || topics.has_changed().unwrap_or(true)
                || !self.env.ownership.owns_all_shards()
            {
                agenda.expire();
            }
            topics.mark_unchanged();
            let wait = self.serve_routes(appender, &mut agenda, keys).await.unwrap_or_else(|error| {
                agenda.expire();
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
                () = self.waiting.changed.notified() => agenda.expire(),
                () = self.additions.noted.notified() => {}
                () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
                // Thousands of topics may be created one after the other.
                _ = topics.changed(), if !is_idle || poll.is_some() => {
                    agenda.expire();
                    sleep(periodic::DELIVERY_POLL / 4).await;
                }
            }
        }
    }

    /// Reads the routes that the agenda lists as due. Their summaries count only the first record. `None` if a survey is needed.
    async fn due_routes(&self, agenda: &mut Agenda) -> Result<Option<Vec<RouteSummary>>, StateStoreError> {
        for added in self.additions.take() {
            agenda.bytes += added.disk_bytes();
            agenda.list(&added.route, added.first_due);
            if self.moves_to(&added.route).is_some() {
                agenda.expire();
            }
        }
        if self.waiting.is_full() || agenda.bytes >= self.env.settings().queues.waiting_bytes_max {
            return Ok(None);
        }
        let Some(due) = agenda.take_due(self.env.clock.wall()) else { return Ok(None) };
        let mut routes = Vec::new();
        for route in due {
            let first = self.env.storage.groups().pending_records(&route, TimestampMs(i64::MAX), 0).await?;
            if let Some((_, first)) = first.first() {
                let bytes = first.batch.len() as u64;
                routes.push(RouteSummary { route, records: 1, bytes, first_due: first.due });
            }
        }
        Ok(Some(routes))
    }

    /// Reads all routes, and begins a new agenda.
    async fn survey(&self, agenda: &mut Agenda) -> Result<Vec<RouteSummary>, StateStoreError> {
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
        agenda.renew(&routes);
        Ok(routes)
    }

    /// Serves each due route once. Returns how long it can wait then, or `None` if no record waits.
    async fn serve_routes(
        &self,
        appender: &BatchAppender,
        agenda: &mut Agenda,
        keys: &TopicKeys,
    ) -> Result<Option<Duration>, StateStoreError> {
        let (routes, is_survey) = match self.due_routes(agenda).await? {
            Some(routes) => (routes, false),
            None => (self.survey(agenda).await?, true),
        };
        // A route waits for its outgoing batch, to keep its order.
        let busy = BTreeSet::from_iter(
            routes.iter().filter_map(|it| Some(Outgoing::of(&it.route)?.origin.to_row())),
        );
        let now = self.env.clock.wall();
        let mut due = Vec::new();
        let mut outdated = Vec::new();
        for summary in &routes {
            let route = &summary.route;
            if busy.contains(&route.to_row()) {
                agenda.hold(route);
                continue;
            }
            match self.next_step(summary).await {
                Ok(NextStep::NotDue) => {
                    agenda.list(route, summary.first_due);
                    continue;
                }
                Ok(NextStep::Append(topic, partition)) => {
                    let until = self.due_until(summary);
                    due.push((DueRoute { route, topic, partition, until }, summary.first_due.min(now)));
                    continue;
                }
                Ok(NextStep::Move(topic)) => outdated.push((summary, Some(topic))),
                Ok(NextStep::Delete) => outdated.push((summary, None)),
                Ok(NextStep::Wait(time)) => agenda.expire_within(time),
                Err(error) => self.report(route, &error),
            }
            agenda.hold(route);
        }
        // New records must not overtake earlier ones that have yet to move.
        for (earlier, topic) in outdated.iter().filter(|it| it.0.first_due <= self.due_until(it.0)) {
            due.retain(|(it, _)| {
                it.route.source != earlier.route.source || it.route.topic() != topic.as_ref()
            });
        }
        // The routes stay listed after their appends, so the next round finds the rest of their records.
        due.iter().for_each(|(it, time)| agenda.list(it.route, *time));
        if !due.is_empty() && agenda.linger().is_zero() {
            agenda.begin_round(now);
            let tried = Vec::from_iter(due.iter().map(|it| it.0.route));
            let mut due = Vec::from_iter(due.into_iter().map(|it| it.0));
            // Each route gets an equal part of a round, so that a backlog in some does not delay the others.
            let bytes_each = (ROUND_BYTES / due.len()).min(copies::STEP_BYTES);
            let mut served = Served::default();
            while !due.is_empty() {
                let Ok(_turn) = self.appending.acquire().await else { return Ok(None) };
                self.append_round(appender, &mut due, bytes_each, &mut served).await?;
            }
            if served.appended < tried.len() || tried.iter().any(|it| is_outgoing(it)) {
                tried.iter().for_each(|it| agenda.hold(it));
                // If nothing got further after a survey, another one would not help yet.
                if served.appended > 0 || served.has_diverted || !is_survey {
                    agenda.expire();
                }
            }
        }
        // A round has one step of a move, so that a large move delays neither due records nor small moves.
        let is_own = |it: &Route| self.env.ownership.coordinates(it.topic().map_or("", |it| it));
        outdated.sort_by_key(|it| it.0.records);
        for route in outdated.iter().map(|it| &it.0.route).filter(|it| is_own(it)) {
            let Ok(_turn) = self.appending.acquire().await else { return Ok(None) };
            match self.move_some(route, keys).await {
                Ok(()) => {
                    agenda.expire();
                    break;
                }
                Err(error) => self.report(route, &error),
            }
        }
        let is_idle = is_survey && routes.is_empty();
        Ok((!is_idle).then(|| agenda.wait(self.env.clock.wall())))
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
            // The restore point of the deletion has these records as waiting, so an undelete would deliver them again.
            Ok(_) if self.is_source_closed(route) => Ok(NextStep::Wait(periodic::DELIVERY_POLL)),
            Ok((topic, partition)) if self.env.ownership.leads(&topic.partitions[partition as usize]) => {
                let is_due = summary.first_due <= self.due_until(summary);
                Ok(if is_due { NextStep::Append(topic, partition) } else { NextStep::NotDue })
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

    /// Whether a deletion has closed the topic from which these scheduled records come.
    fn is_source_closed(&self, route: &Route) -> bool {
        let topics = self.catalog.topics();
        let source = topics.named(&route.source).filter(|_| !route.has_dead_letters());
        source.and_then(|it| it.partition(0)).is_some_and(|log| deletion_notes(&**log).is_closed())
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

    /// Appends one batch for each of the last routes, and removes these routes from `due`.
    async fn append_round(
        &self,
        appender: &BatchAppender,
        due: &mut Vec<DueRoute<'_>>,
        bytes_each: usize,
        served: &mut Served,
    ) -> Result<(), StateStoreError> {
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
        for (mut attempt, commit) in begun {
            match self.append_outgoing(appender, &mut attempt, commit).await {
                Ok(Some(ticket)) => tickets.push((attempt, ticket)),
                Ok(None) => served.has_diverted = true,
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
            return Ok(());
        }
        let removals = appended.iter().map(Attempt::removal).collect();
        self.env.storage.groups().change_queues(removals).await?;
        appended.iter().for_each(|it| self.finish_attempt(it));
        served.appended += appended.len();
        Ok(())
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
