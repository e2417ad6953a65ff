//! Appends the pending records that are due. The leader of the target does that, and then deletes them from the database. So a crash
//! can repeat a record, but loses none.

use std::{convert::Infallible, error::Error, fmt::Display, mem, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_budget::Worker;
use ottla_lean::{LeanSort, boxed};
use ottla_records::{BatchBuilder, RecordBatch, TimestampMs};
use ottla_storage::{
    Destination, PendingRecord, QueueChange, Route, RouteSummary, StateStoreError, Ticket, conditions::Named,
};
use tokio::time::{sleep, timeout};

use super::{context::Delivery, copies, routes::Obstacle};
use crate::{
    Reach, Topic, TopicRequest, WriteError,
    records::{BatchAppender, Origin},
    settings::DEAD_LETTERS_ENABLE,
};

/// About the most bytes of all routes that are appended together, and then deleted in one commit.
const ROUND_BYTES: usize = 2 * copies::STEP_BYTES;
/// How often a broker of a cluster looks for the records of others: if topics have queue settings, and otherwise.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The longest sleep while records wait, because the clock may be set. It is also the wait after a failure.
const SLEEP_MAX: Duration = Duration::from_secs(1);
const STOP_PATIENCE: Duration = Duration::from_secs(2);
/// The wait of a record that is too large for the memory budget.
const POSTPONEMENT: Duration = Duration::from_secs(60);
const FORWARDING: &str = "forwarding dead letters or scheduled records";

type AnyError = Box<dyn Error + Send + Sync>;

enum NextStep {
    /// Moves the records to this topic.
    Move(Arc<str>),
    Delete,
    Wait(Duration),
    Append(Arc<Topic>, i32),
}

/// A batch, with the numbers that its records have in the database.
type Joined = (Bytes, Vec<i64>);

/// Due records of a route whose appends have begun.
struct Appending<'a> {
    summary: &'a RouteSummary,
    bytes: usize,
    /// Each with the numbers of its records.
    tickets: Vec<(Ticket, Vec<i64>)>,
}

impl Delivery {
    /// Waits until no appended record is still in the database, and appends no more. So a clean stop repeats no record.
    #[boxed]
    pub async fn stop(&self) {
        let _turn = timeout(STOP_PATIENCE, self.appending.acquire()).await;
        self.appending.close();
    }

    /// The time up to which the records of a route are due. Only a clock that has moved back makes a dead letter wait longer than a
    /// postponement.
    fn due_until(&self, summary: &RouteSummary) -> TimestampMs {
        let now = self.env.clock.wall();
        let is_far = summary.first_due.0.saturating_sub(now.0) > POSTPONEMENT.as_millis() as i64;
        if is_far && summary.route.has_dead_letters() { TimestampMs(i64::MAX) } else { now }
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
                Some(SLEEP_MAX)
            });
            if wait == Some(Duration::ZERO) {
                continue;
            }
            let is_idle = wait.is_none();
            let poll = (!self.env.ownership.owns_all_shards()).then(|| {
                let has_settings =
                    |it: &Arc<Topic>| it.settings.takes_dead_letters || it.settings.schedule_target.is_some();
                if self.catalog.topics().all().any(has_settings) { POLL_INTERVAL } else { IDLE_INTERVAL }
            });
            let wait = wait.into_iter().chain(poll).min();
            tokio::select! {
                biased;
                () = self.waiting.changed.notified() => {}
                () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
                // Thousands of topics may be created one after the other.
                _ = topics.changed(), if !is_idle || poll.is_some() => sleep(POLL_INTERVAL / 4).await,
            }
        }
    }

    /// Serves each route once. Returns how long it can wait then, or `None` if no record waits.
    async fn serve_routes(&self, appender: &BatchAppender) -> Result<Option<Duration>, StateStoreError> {
        let routes = self.measure_routes().await?;
        let (mut wait, mut due, mut outdated) = (SLEEP_MAX, Vec::new(), Vec::new());
        for summary in &routes {
            match self.next_step(summary).await {
                Ok(NextStep::Move(topic)) => outdated.push((summary, Some(topic))),
                Ok(NextStep::Delete) => outdated.push((summary, None)),
                Ok(NextStep::Wait(time)) => wait = wait.min(time),
                Ok(NextStep::Append(topic, partition)) => due.push((summary, topic, partition)),
                Err(error) => self.report(&summary.route, &error),
            }
        }
        // New records must not overtake earlier ones that have yet to move.
        for (earlier, topic) in outdated.iter().filter(|it| it.0.first_due <= self.due_until(it.0)) {
            due.retain(|(it, ..)| {
                it.route.source != earlier.route.source || it.route.topic() != topic.as_ref()
            });
        }
        // Each route gets an equal part of a round, so that a backlog in some does not delay the others.
        let bytes_each = (ROUND_BYTES / due.len().max(1)).min(copies::STEP_BYTES);
        while !due.is_empty() {
            let Ok(_turn) = self.appending.acquire().await else { return Ok(None) };
            let (mut round, mut bytes) = (Vec::new(), 0);
            while bytes < 2 * ROUND_BYTES
                && let Some((summary, topic, partition)) = due.pop()
            {
                let mut appending = Appending { summary, bytes: 0, tickets: Vec::new() };
                let begun = self.append_due(appender, &mut appending, (&topic, partition), bytes_each).await;
                begun.unwrap_or_else(|error| self.report(&summary.route, &error));
                bytes += appending.bytes;
                round.push(appending);
            }
            if self.remove_appended(round).await? {
                wait = Duration::ZERO;
            }
        }
        // A round has one step of a move, so that a large move delays neither due records nor small moves.
        let is_own = |it: &Route| self.env.ownership.coordinates(it.topic().map_or("", |it| it));
        outdated.lean_sort_by_key(|it| it.0.records);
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
        let (name, partition) = match (&route.destination, self.moves_to(route)) {
            (Destination::Cancelled, _) => return Ok(NextStep::Delete),
            (_, Some(topic)) => return Ok(NextStep::Move(topic)),
            (Destination::Unpartitioned { .. }, None) => return Ok(NextStep::Wait(SLEEP_MAX)),
            (
                Destination::DeadLetters { topic, partition } | Destination::Scheduled { topic, partition },
                None,
            ) => (topic, *partition),
        };
        let may_create = route.has_dead_letters() && self.env.settings().queues.creates_dead_letter_topics;
        match self.target_of(route).map(|topic| (partition.max(0) % topic.partitions.len() as i32, topic)) {
            Ok((partition, topic)) if self.env.ownership.leads(&topic.partitions[partition as usize]) => {
                let wait_ms = summary.first_due.0.saturating_sub(self.due_until(summary).0);
                let wait = Duration::from_millis(wait_ms.max(0).unsigned_abs());
                Ok(if wait.is_zero() { NextStep::Append(topic, partition) } else { NextStep::Wait(wait) })
            }
            Err(Obstacle::Missing) if may_create && self.env.ownership.coordinates(name) => {
                let name = name.to_string();
                let settings = vec![(DEAD_LETTERS_ENABLE.into(), Some("true".into()))];
                let request = TopicRequest { name, partitions: None, replication_factor: None, settings };
                self.controller.create(request).await?;
                Ok(NextStep::Wait(Duration::ZERO))
            }
            _ => Ok(NextStep::Wait(SLEEP_MAX)),
        }
    }

    /// Reads about `bytes` of due records, and joins them into batches of the topic's size.
    async fn due_batches(
        &self,
        summary: &RouteSummary,
        topic: &Topic,
        bytes: usize,
    ) -> Result<Vec<Joined>, AnyError> {
        let store = self.env.storage.groups();
        let mut due = store.pending_records(&summary.route, self.due_until(summary), bytes).await?;
        // An earlier reading of the clock could precede the due time of a record.
        let now = self.env.clock.wall();
        let bytes_max = self.writer.batch_bytes_max(topic).min(topic.settings.max_message_bytes as usize);
        let memory = due.iter().map(|it| 2 * it.1.batch.len()).sum();
        let job = move |_: &mut Worker| Ok::<_, Infallible>(join(mem::take(&mut due), bytes_max, now));
        self.writer.workers.run(memory, job).await?
    }

    /// Begins to append the due records of a route. After a failure, `appending` has the appends that began before it.
    async fn append_due(
        &self,
        appender: &BatchAppender,
        appending: &mut Appending<'_>,
        (topic, partition): (&Topic, i32),
        bytes: usize,
    ) -> Result<(), AnyError> {
        for (batch, numbers) in self.due_batches(appending.summary, topic, bytes).await? {
            appending.bytes += batch.len();
            match appender.write(topic, partition, &batch, Origin::DELIVERY, Reach::Led).await {
                Err(WriteError::TooLargeForBudget { bytes, limit }) if numbers.len() == 1 => {
                    let text = format!(
                        "a record of {bytes} bytes waits for this topic, whose batches may have {limit}. The other records pass it. \
                         The broker tries it once a minute, also after a restart"
                    );
                    self.note_oversized(&topic.name, bytes, text, POSTPONEMENT * 3 / 2);
                    self.postpone(&appending.summary.route, numbers[0], batch).await?;
                }
                ticket => appending.tickets.push((ticket?, numbers)),
            }
        }
        Ok(())
    }

    /// Lets the other records pass one that is too large even when it is compressed.
    async fn postpone(&self, route: &Route, number: i64, batch: Bytes) -> Result<(), StateStoreError> {
        let due = TimestampMs(self.env.clock.wall().0.saturating_add(POSTPONEMENT.as_millis() as i64));
        let changes = vec![
            QueueChange::Take(route.to_row(), vec![number]),
            QueueChange::Add(route.to_row(), vec![PendingRecord { due, batch }]),
        ];
        self.env.storage.groups().change_queues(changes).await?;
        self.waiting.changed.notify_one();
        Ok(())
    }

    /// Deletes the records whose appends succeed. Returns whether there were any.
    async fn remove_appended(&self, round: Vec<Appending<'_>>) -> Result<bool, StateStoreError> {
        let mut removals = Vec::new();
        for Appending { summary: RouteSummary { route, .. }, tickets, .. } in round {
            let mut appended = Vec::new();
            for (ticket, numbers) in tickets {
                match ticket.await {
                    Ok(_) => appended.extend(numbers),
                    Err(error) => self.report(route, &error),
                }
            }
            removals.extend((!appended.is_empty()).then(|| QueueChange::Remove(route.to_row(), appended)));
        }
        if removals.is_empty() {
            return Ok(false);
        }
        self.env.storage.groups().change_queues(removals).await.map(|()| true)
    }

    fn report(&self, route: &Route, error: &dyn Display) {
        let Some(topic) = route.topic() else { return self.env.failures.failed(FORWARDING, error) };
        let why = format!("records wait for the topic {topic}: {error}");
        self.env.failures.failed_for(vec![Named::Topic(topic.to_string())], FORWARDING, &why);
    }
}

/// A record above `bytes_max` gets its own batch. All records get the time `now`, so that the target's retention counts from then.
fn join(due: Vec<(i64, PendingRecord)>, bytes_max: usize, now: TimestampMs) -> Result<Vec<Joined>, AnyError> {
    let (mut batches, mut batch, mut numbers) = (Vec::new(), BatchBuilder::new(), Vec::new());
    for (number, pending) in due {
        if batch.record_count() > 0 && batch.size() + pending.batch.len() > bytes_max {
            batches.push((mem::replace(&mut batch, BatchBuilder::new()).build()?, mem::take(&mut numbers)));
        }
        numbers.push(number);
        for record in RecordBatch::parse(pending.batch)?.records()? {
            copies::renewed(&record?, now, |record| batch.push(record))?;
        }
    }
    if batch.record_count() > 0 {
        batches.push((batch.build()?, numbers));
    }
    Ok(batches)
}
