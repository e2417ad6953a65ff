//! Appends the due records of lanes to their topics. The leader of the target does that, and then deletes them. So a crash can
//! repeat a record, but loses none.

use std::{
    error::Error,
    fmt::Display,
    mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_lean::{LeanSort, boxed, task::spawn_blocking};
use ottla_records::{BatchBuilder, ProduceLimits, RecordBatch, TimestampMs};
use ottla_storage::{Forward, Lane, LaneSummary, QueueChange, StateStoreError, Ticket, conditions::Named};
use thiserror::Error;
use tokio::time::{sleep, timeout};

use super::{copies, health::Oversized};
use crate::{
    Broker, BrokerHandle, Topic, TopicRequest, compressed_if_possible, settings::DEAD_LETTERS_ENABLE,
};

/// About the most bytes of all lanes that are appended together, and then deleted in one commit.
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

/// Why the records of a lane stay there.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum Obstacle {
    #[error("the topic does not exist")]
    Missing,
    #[error("the topic lacks {DEAD_LETTERS_ENABLE}=true")]
    NotEnabled,
    #[error("the name of the topic must begin with {0} (errors.deadletterqueue.topic.name.prefix)")]
    WrongPrefix(Arc<str>),
    #[error("the topic has a schedule.target itself")]
    Scheduled,
    #[error("{0}")]
    ReadOnly(String),
}

/// Records that wait for a partition.
#[derive(Clone, Debug)]
pub struct LaneStatus {
    pub summary: LaneSummary,
    pub obstacle: Option<Obstacle>,
}

enum NextStep {
    /// Moves the records to the lanes of this topic.
    Move(Arc<str>),
    Delete,
    Wait(Duration),
    Append(Arc<Topic>, i32),
}

/// A batch, with the numbers that its records have in their lane.
type Joined = (bytes::Bytes, Vec<i64>);

/// Due records of a lane whose appends have begun.
struct Appending<'a> {
    lane: &'a Lane,
    bytes: usize,
    /// Each with the numbers of its records.
    tickets: Vec<(Ticket, Vec<i64>)>,
}

impl Broker {
    /// The dead letters and scheduled records of the whole cluster that have not reached their topics yet.
    #[boxed]
    pub async fn lanes(&self) -> Result<Vec<LaneStatus>, StateStoreError> {
        let status =
            |summary: LaneSummary| LaneStatus { obstacle: self.target_of(&summary.lane).err(), summary };
        let lanes = self.storage().groups().lanes().await?;
        Ok(lanes.into_iter().filter(|it| !it.lane.is_cancelled()).map(status).collect())
    }

    /// Waits until no appended record is still in its lane, and appends no more. So a clean stop repeats no record.
    #[boxed]
    pub async fn stop_forwarding(&self) {
        let _turn = timeout(STOP_PATIENCE, self.queues.forwarding.acquire()).await;
        self.queues.forwarding.close();
    }

    /// Reads all lanes, and notes whether they are full.
    pub(super) async fn measure_lanes(&self) -> Result<Vec<LaneSummary>, StateStoreError> {
        let lanes = self.storage().groups().lanes().await?;
        let bytes: u64 = lanes.iter().map(|it| it.disk_bytes()).sum();
        self.waiting.is_full.store(bytes >= self.settings().queues.waiting_bytes_max, Ordering::Relaxed);
        Ok(lanes)
    }

    /// The time up to which the records of a lane are due. Only a clock that has moved back makes a dead letter wait longer than a
    /// postponement.
    fn due_until(&self, summary: &LaneSummary) -> TimestampMs {
        let now = self.clock().wall();
        let is_far = summary.first_due.0.saturating_sub(now.0) > POSTPONEMENT.as_millis() as i64;
        if is_far && summary.lane.has_dead_letters { TimestampMs(i64::MAX) } else { now }
    }

    pub(super) fn target_of(&self, lane: &Lane) -> Result<(Arc<Topic>, i32), Obstacle> {
        let prefix = &self.settings().queues.dead_letter_prefix;
        if lane.has_dead_letters && !lane.topic.starts_with(&**prefix) {
            return Err(Obstacle::WrongPrefix(prefix.clone()));
        }
        let topic = self.topics().named(&lane.topic).cloned().ok_or(Obstacle::Missing)?;
        topic.check_writable().map_err(|error| Obstacle::ReadOnly(error.to_string()))?;
        match topic.settings.schedule_target {
            Some(_) => Err(Obstacle::Scheduled),
            None if lane.has_dead_letters && !topic.settings.takes_dead_letters => Err(Obstacle::NotEnabled),
            None => Ok((topic.clone(), lane.partition.max(0) % topic.partitions.len() as i32)),
        }
    }
}

impl BrokerHandle {
    /// Never returns.
    pub(super) async fn forward(&self) {
        let (broker, mut topics) = (&self.broker, self.broker.topic_changes());
        loop {
            topics.mark_unchanged();
            let wait = self.forward_due().await.unwrap_or_else(|error| {
                if broker.is_in_touch() {
                    broker.failed(FORWARDING, &error);
                }
                Some(SLEEP_MAX)
            });
            if wait == Some(Duration::ZERO) {
                continue;
            }
            let is_idle = wait.is_none();
            let poll = broker.cluster().map(|_| {
                let has_settings =
                    |it: &Arc<Topic>| it.settings.takes_dead_letters || it.settings.schedule_target.is_some();
                if broker.topics().all().any(has_settings) { POLL_INTERVAL } else { IDLE_INTERVAL }
            });
            let wait = wait.into_iter().chain(poll).min();
            tokio::select! {
                biased;
                () = broker.waiting.changed.notified() => {}
                () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
                // Thousands of topics may be created one after the other.
                _ = topics.changed(), if !is_idle || poll.is_some() => sleep(POLL_INTERVAL / 4).await,
            }
        }
    }

    /// Serves each lane once. Returns how long it can wait then, or `None` if no record waits.
    async fn forward_due(&self) -> Result<Option<Duration>, StateStoreError> {
        let broker = &self.broker;
        let lanes = broker.measure_lanes().await?;
        let (mut wait, mut due, mut wrong) = (SLEEP_MAX, Vec::new(), Vec::new());
        for summary in &lanes {
            match self.next_step(summary).await {
                Ok(NextStep::Move(topic)) => wrong.push((summary, Some(topic))),
                Ok(NextStep::Delete) => wrong.push((summary, None)),
                Ok(NextStep::Wait(time)) => wait = wait.min(time),
                Ok(NextStep::Append(topic, partition)) => due.push((summary, topic, partition)),
                Err(error) => self.report(&summary.lane, &error),
            }
        }
        // New records must not overtake earlier ones that have yet to move.
        for (earlier, topic) in wrong.iter().filter(|it| it.0.first_due <= broker.due_until(it.0)) {
            due.retain(|(LaneSummary { lane, .. }, ..)| {
                lane.source != earlier.lane.source || Some(&lane.topic) != topic.as_ref()
            });
        }
        // Each lane gets an equal part of a round, so that a backlog in some does not delay the others.
        let bytes_each = (ROUND_BYTES / due.len().max(1)).min(copies::STEP_BYTES);
        while !due.is_empty() {
            let Ok(_turn) = broker.queues.forwarding.acquire().await else { return Ok(None) };
            let (mut round, mut bytes) = (Vec::new(), 0);
            while bytes < 2 * ROUND_BYTES
                && let Some((summary @ LaneSummary { lane, .. }, topic, partition)) = due.pop()
            {
                match self.append_due(summary, &topic, partition, bytes_each).await {
                    Ok(appending) => {
                        bytes += appending.bytes;
                        round.push(appending);
                    }
                    Err(error) => self.report(lane, &error),
                }
            }
            if self.remove_appended(round).await? {
                wait = Duration::ZERO;
            }
        }
        // A round has one step of a move, so that a large lane delays neither due records nor small lanes.
        wrong.lean_sort_by_key(|it| it.0.records);
        for lane in wrong.iter().map(|it| &it.0.lane).filter(|it| broker.coordinates(&it.topic)) {
            let Ok(_turn) = broker.queues.forwarding.acquire().await else { return Ok(None) };
            match broker.move_some(lane).await {
                Ok(()) => return Ok(Some(Duration::ZERO)),
                Err(error) => self.report(lane, &error),
            }
        }
        Ok((!lanes.is_empty()).then_some(wait))
    }

    /// It also creates a missing topic for dead letters if the settings allow that.
    async fn next_step(&self, summary: &LaneSummary) -> Result<NextStep, Box<dyn Error + Send + Sync>> {
        let (broker, lane) = (&self.broker, &summary.lane);
        if lane.is_cancelled() {
            return Ok(NextStep::Delete);
        } else if let Some(topic) = broker.moves_to(lane) {
            return Ok(NextStep::Move(topic));
        }
        let may_create = lane.has_dead_letters && broker.settings().queues.creates_dead_letter_topics;
        match broker.target_of(lane) {
            // Its topic has just appeared.
            Ok(_) if lane.partition < 0 => Ok(NextStep::Wait(Duration::ZERO)),
            Ok((topic, partition)) if broker.leads(&topic.partitions[partition as usize]) => {
                let wait_ms = summary.first_due.0.saturating_sub(broker.due_until(summary).0);
                let wait = Duration::from_millis(wait_ms.max(0).unsigned_abs());
                Ok(if wait.is_zero() { NextStep::Append(topic, partition) } else { NextStep::Wait(wait) })
            }
            Err(Obstacle::Missing) if may_create && broker.coordinates(&lane.topic) => {
                let (name, settings) =
                    (lane.topic.to_string(), vec![(DEAD_LETTERS_ENABLE.into(), Some("true".into()))]);
                broker
                    .create(TopicRequest { name, partitions: None, replication_factor: None, settings })
                    .await?;
                Ok(NextStep::Wait(Duration::ZERO))
            }
            _ => Ok(NextStep::Wait(SLEEP_MAX)),
        }
    }

    async fn append_due<'a>(
        &self,
        summary: &'a LaneSummary,
        topic: &Topic,
        partition: i32,
        bytes: usize,
    ) -> Result<Appending<'a>, Box<dyn Error>> {
        let lane = &summary.lane;
        let due =
            self.broker.storage().groups().forwards(lane, self.broker.due_until(summary), bytes).await?;
        let bytes_max = self.broker.batch_bytes_max(topic);
        let (due, too_large): (Vec<_>, Vec<_>) =
            due.into_iter().partition(|it| it.1.batch.len() <= bytes_max);
        for (number, forward) in too_large {
            self.postpone(lane, number, forward, bytes_max).await?;
        }
        let mut tickets = Vec::new();
        for (mut batch, numbers) in self.batches(topic, &due)? {
            // Letters stay uncompressed, because a small budget could otherwise lack the memory to send them again.
            if let Some(level) = topic.settings.compression.filter(|_| !lane.has_dead_letters) {
                let limits = ProduceLimits { size_max: bytes_max, ..ProduceLimits::default() };
                batch = spawn_blocking(move || compressed_if_possible(batch, level, &limits)).await?;
            }
            self.ready(batch.len()).await;
            // The source has accepted the records, and refusing one now would block its lane for ever.
            tickets.push((
                self.append_validated(topic, partition, &batch, &ProduceLimits::default(), None)?,
                numbers,
            ));
        }
        Ok(Appending { lane, bytes: due.iter().map(|it| it.1.batch.len()).sum(), tickets })
    }

    /// Lets the other records pass one that is too large.
    async fn postpone(
        &self,
        lane: &Lane,
        number: i64,
        Forward { batch, .. }: Forward,
        limit: usize,
    ) -> Result<(), StateStoreError> {
        self.broker.note_oversized(
            &lane.topic,
            Oversized::Record { bytes: batch.len(), limit },
            POSTPONEMENT * 3 / 2,
        );
        let due = TimestampMs(self.broker.clock().wall().0.saturating_add(POSTPONEMENT.as_millis() as i64));
        let changes = vec![
            QueueChange::Take(lane.clone(), vec![number]),
            QueueChange::Add(lane.clone(), vec![Forward { due, batch }]),
        ];
        self.broker.storage().groups().change_queues(changes).await?;
        self.broker.waiting.changed.notify_one();
        Ok(())
    }

    /// Deletes the records whose appends succeed. Returns whether there were any.
    async fn remove_appended(&self, round: Vec<Appending<'_>>) -> Result<bool, StateStoreError> {
        let mut removals = Vec::new();
        for Appending { lane, tickets, .. } in round {
            let mut appended = Vec::new();
            for (ticket, numbers) in tickets {
                match ticket.await {
                    Ok(_) => appended.extend(numbers),
                    Err(error) => self.report(lane, &error),
                }
            }
            removals.extend((!appended.is_empty()).then(|| QueueChange::Remove(lane.clone(), appended)));
        }
        if removals.is_empty() {
            return Ok(false);
        }
        self.broker.storage().groups().change_queues(removals).await.map(|()| true)
    }

    fn report(&self, lane: &Lane, error: &dyn Display) {
        self.broker.failed_for(
            vec![Named::Topic(lane.topic.to_string())],
            FORWARDING,
            &format!("records wait for the topic {}: {error}", lane.topic),
        );
    }

    /// Joins records into batches of the topic's size. They get the present time, so that its retention counts from now.
    fn batches(&self, topic: &Topic, forwards: &[(i64, Forward)]) -> Result<Vec<Joined>, Box<dyn Error>> {
        let (now, mut batches, mut batch) = (self.broker.clock().wall(), Vec::new(), BatchBuilder::new());
        let bytes_max = self.broker.batch_bytes_max(topic).min(topic.settings.max_message_bytes as usize);
        let mut numbers = Vec::new();
        for (number, forward) in forwards {
            if batch.record_count() > 0 && batch.size() + forward.batch.len() > bytes_max {
                batches
                    .push((mem::replace(&mut batch, BatchBuilder::new()).build()?, mem::take(&mut numbers)));
            }
            numbers.push(*number);
            for record in RecordBatch::parse(forward.batch.clone())?.records()? {
                copies::renewed(&record?, now, |record| batch.push(record))?;
            }
        }
        if batch.record_count() > 0 {
            batches.push((batch.build()?, numbers));
        }
        Ok(batches)
    }
}
