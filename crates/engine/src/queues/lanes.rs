//! Appends the due records of lanes to their topics. The leader of the target does that, and then deletes them. So a crash can
//! repeat a record, but loses none.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use ottla_records::{BatchBuilder, ProduceLimits, RecordBatch};
use ottla_storage::{Forward, Lane, LaneSummary, QueueChange, StateStoreError};
use thiserror::Error;
use tokio::time::sleep;

use super::{copies, rows};
use crate::{Broker, BrokerHandle, Topic, TopicRequest, settings::DEAD_LETTERS_ENABLE};

/// How many lanes are served at a time.
const LANES_AT_ONCE: usize = 4;
/// How often a broker of a cluster looks for the records of others: if topics have queue settings, and otherwise.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The longest sleep while records wait, because the clock may be set. It is also the wait after a failure.
const SLEEP_MAX: Duration = Duration::from_secs(1);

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

impl Broker {
    /// The dead letters and scheduled records of the whole cluster that have not reached their topics yet.
    pub async fn lanes(&self) -> Result<Vec<LaneStatus>, StateStoreError> {
        let status =
            |summary: LaneSummary| LaneStatus { obstacle: self.target_of(&summary.lane).err(), summary };
        Ok(self.storage().groups().lanes().await?.into_iter().map(status).collect())
    }

    fn target_of(&self, lane: &Lane) -> Result<(Arc<Topic>, i32), Obstacle> {
        let prefix = &self.settings().queues.dead_letter_prefix;
        if lane.has_dead_letters && !lane.topic.starts_with(&**prefix) {
            return Err(Obstacle::WrongPrefix(prefix.clone()));
        }
        let topic = self.topics().named(&lane.topic).cloned().ok_or(Obstacle::Missing)?;
        topic.check_writable().map_err(|error| Obstacle::ReadOnly(error.to_string()))?;
        match topic.settings.schedule_target {
            Some(_) => Err(Obstacle::Scheduled),
            None if lane.has_dead_letters && !topic.settings.takes_dead_letters => Err(Obstacle::NotEnabled),
            None => Ok((topic.clone(), lane.partition % topic.partitions.len() as i32)),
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
                    broker.notices().failed("forwarding dead letters or scheduled records", &error);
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
                () = broker.queues.lanes_changed.notified() => {}
                () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
                // Thousands of topics may be created one after the other.
                _ = topics.changed(), if !is_idle || poll.is_some() => sleep(POLL_INTERVAL / 4).await,
            }
        }
    }

    /// Serves each lane once. Returns how long it can wait then, or `None` if no record waits.
    async fn forward_due(&self) -> Result<Option<Duration>, String> {
        let broker = &self.broker;
        let lanes = broker.storage().groups().lanes().await.map_err(|error| error.to_string())?;
        let bytes: u64 = lanes.iter().map(|it| it.disk_bytes()).sum();
        broker
            .queues
            .are_lanes_full
            .store(bytes >= broker.settings().queues.waiting_bytes_max, Ordering::Relaxed);
        let mut served = stream::iter(&lanes).map(|it| self.serve(it)).buffer_unordered(LANES_AT_ONCE);
        let mut least: Option<Duration> = None;
        while let Some(wait) = served.next().await {
            let wait = wait.unwrap_or_else(|error| {
                broker.notices().failed("forwarding dead letters or scheduled records", &error);
                SLEEP_MAX
            });
            least = Some(least.unwrap_or(SLEEP_MAX).min(wait));
        }
        Ok(least)
    }

    /// Returns how long the lane can wait.
    async fn serve(&self, summary: &LaneSummary) -> Result<Duration, String> {
        let (broker, lane) = (&self.broker, &summary.lane);
        let failed =
            |error: &dyn std::fmt::Display| format!("records wait for the topic {}: {error}", lane.topic);
        let (topic, partition) = match broker.target_of(lane) {
            Ok((topic, partition)) if broker.leads(&topic.partitions[partition as usize]) => {
                (topic, partition)
            }
            Err(obstacle) if broker.coordinates(&lane.topic) => {
                if obstacle != Obstacle::Missing
                    || !lane.has_dead_letters
                    || !broker.settings().queues.creates_dead_letter_topics
                {
                    return Err(failed(&obstacle));
                }
                let (name, settings) =
                    (lane.topic.to_string(), vec![(DEAD_LETTERS_ENABLE.into(), Some("true".into()))]);
                let created = broker
                    .create(TopicRequest { name, partitions: None, replication_factor: None, settings })
                    .await;
                return created.map(|_| Duration::ZERO).map_err(|error| failed(&error));
            }
            _ => return Ok(SLEEP_MAX),
        };
        let wait = rows::until(summary.first_due, &**broker.clock());
        if !wait.is_zero() {
            return Ok(wait);
        }
        let store = broker.storage().groups();
        let due = store
            .forwards(lane, broker.clock().wall(), copies::STEP_BYTES)
            .await
            .map_err(|error| failed(&error))?;
        let (numbers, forwards): (Vec<_>, Vec<_>) = due.into_iter().unzip();
        for batch in self.batches(&topic, &forwards).map_err(|error| failed(&error))? {
            self.ready(batch.len()).await;
            // The source has accepted the records, and refusing one now would block its lane for ever.
            let ticket = self.append(&topic, partition, &batch, &ProduceLimits::default(), None);
            ticket.map_err(|error| failed(&error))?.await.map_err(|error| failed(&error))?;
        }
        store
            .change_queues(vec![QueueChange::Remove(lane.clone(), numbers)])
            .await
            .map_err(|error| failed(&error))?;
        Ok(Duration::ZERO)
    }

    /// Joins records into batches of the topic's size. They get the present time, so that its retention counts from now.
    fn batches(
        &self,
        topic: &Topic,
        forwards: &[Forward],
    ) -> Result<Vec<bytes::Bytes>, Box<dyn std::error::Error>> {
        let (now, mut batches, mut batch) = (self.broker.clock().wall(), Vec::new(), BatchBuilder::new());
        for forward in forwards {
            if batch.record_count() > 0
                && batch.size() + forward.batch.len() > topic.settings.max_message_bytes as usize
            {
                batches.push(std::mem::replace(&mut batch, BatchBuilder::new()).build()?);
            }
            for record in RecordBatch::parse(forward.batch.clone())?.records()? {
                copies::renewed(&record?, now, |record| batch.push(record))?;
            }
        }
        if batch.record_count() > 0 {
            batches.push(batch.build()?);
        }
        Ok(batches)
    }
}
