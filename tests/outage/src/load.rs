//! The load: for each partition, one task that offers records, and one that awaits their deliveries.
//!
//! The program itself uses little memory for records. For each partition, at most one record waits for space.
//! For an accepted record, it only keeps the number and the [`Delivery`] until the outcome is known. That is
//! about 100 bytes for every 10 KiB of the client's budget. Outcomes are stored in a file. With `ottla-client`, one
//! delivery out of sixteen is dropped, so that its failure goes to `on_failure`.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    runtime::Runtime,
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, timeout},
};

use crate::{
    client::{Client, Delivery, OttlaProducer, Producer},
    error::{Doing, Result},
    ledger::{Ledger, Outcome, RecordId},
    options::{Fault, Options},
};

/// The topic for all records.
pub const TOPIC: &str = "outage";
/// The number of partitions.
pub const PARTITIONS: i32 = 12;
/// The size of each value in bytes.
pub const VALUE_BYTES: usize = 10 << 10;

/// One out of this many deliveries is dropped.
const LEAVES_ONE_OF: u64 = 16;
/// How long closing may take beyond the timeouts of the client.
const CLOSE_GRACE: Duration = Duration::from_secs(30);

/// A running load.
pub struct Load {
    /// `None` for other clients, which are not closed.
    ottla: Option<ottla_client::producer::Producer>,
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

/// The reports about records so far.
pub struct Reports {
    pub ledger: Ledger,
    /// Offered records.
    pub offered: AtomicU64,
    /// Accepted records.
    pub accepted: AtomicU64,
    /// Awaited deliveries that succeeded, by partition.
    pub delivered: [AtomicU64; PARTITIONS as usize],
    /// Awaited deliveries that failed.
    pub failed: AtomicU64,
    /// Since when the brokers are available again.
    back: OnceLock<Instant>,
    /// The first delivery after that, by partition.
    first: [OnceLock<Instant>; PARTITIONS as usize],
}

/// The value of a record, from which the record can be identified.
pub fn value(id: RecordId) -> Bytes {
    let mut word = [0; 16];
    word[..8].copy_from_slice(&i64::from(id.partition).to_le_bytes());
    word[8..].copy_from_slice(&id.number.to_le_bytes());
    word.repeat(VALUE_BYTES / word.len()).into()
}

/// Identifies a record by its value. `None` if the value does not come from this program, or was changed.
pub fn id_of(bytes: &[u8]) -> Option<RecordId> {
    let (partition, rest) = bytes.split_first_chunk::<8>()?;
    let (number, _) = rest.split_first_chunk::<8>()?;
    let partition = i32::try_from(i64::from_le_bytes(*partition)).ok()?;
    let id = RecordId { partition, number: u64::from_le_bytes(*number) };
    (bytes == value(id)).then_some(id)
}

impl Reports {
    pub fn new() -> Result<Arc<Self>> {
        Ok(Arc::new(Self {
            ledger: Ledger::new().doing("a file for outcomes")?,
            offered: AtomicU64::new(0),
            accepted: AtomicU64::new(0),
            delivered: [const { AtomicU64::new(0) }; PARTITIONS as usize],
            failed: AtomicU64::new(0),
            back: OnceLock::new(),
            first: [const { OnceLock::new() }; PARTITIONS as usize],
        }))
    }

    /// Records that the brokers are available again.
    pub fn are_back(&self, since: Instant) {
        self.back.get_or_init(|| since);
    }

    /// When the first record was delivered to one of these partitions after the brokers came back.
    pub fn first(&self, partitions: &[i32]) -> Option<Instant> {
        partitions.iter().filter_map(|partition| self.first[*partition as usize].get()).min().copied()
    }

    /// When each of these partitions had received a record. `None` if one has not.
    pub fn first_of_all(&self, partitions: &[i32]) -> Option<Instant> {
        let firsts: Option<Vec<_>> =
            partitions.iter().map(|partition| self.first[*partition as usize].get()).collect();
        firsts?.into_iter().max().copied()
    }

    fn delivered(&self, partition: i32) {
        self.delivered[partition as usize].fetch_add(1, Relaxed);
        if self.back.get().is_some() {
            self.first[partition as usize].get_or_init(Instant::now);
        }
    }
}

impl Load {
    /// Starts offering records.
    ///
    /// # Errors
    /// The client refuses its settings.
    pub fn start(
        options: &Options,
        client: &Client,
        reports: &Arc<Reports>,
        runtime: &Runtime,
    ) -> Result<Self> {
        let (ottla, producer): (_, Arc<dyn Producer>) = match client {
            Client::Ottla(kafka) => {
                let noting = reports.clone();
                let producer = kafka
                    .producer()
                    .delivery_timeout(options.delivery_timeout)
                    .max_wait(options.delivery_timeout)
                    .on_failure(move |record, error| match record.value.as_deref().and_then(id_of) {
                        Some(id) => noting.ledger.note(id, Outcome::of(&error)),
                        None => tracing::error!(?record, "an unknown record was returned"),
                    })
                    .build()?;
                (
                    Some(producer.clone()),
                    Arc::new(OttlaProducer { producer, waits_for_space: !options.no_wait }),
                )
            }
            Client::Other(producer) => (None, producer.clone()),
        };
        let (stop, stopped) = watch::channel(false);
        let mut tasks = JoinSet::new();
        let (leaves, missed) = match options.how {
            // Count the deliveries to the live brokers exactly: await all of them, and keep the rate fixed.
            Fault::KillOne => (None, MissedTickBehavior::Burst),
            Fault::Kill | Fault::Stop | Fault::Swallow => {
                (ottla.is_some().then_some(LEAVES_ONE_OF), MissedTickBehavior::Skip)
            }
        };
        for partition in 0..PARTITIONS {
            let (deliveries, delivering) = mpsc::unbounded_channel();
            let offering = Offering {
                partition,
                pause: Duration::from_secs(PARTITIONS as u64) / options.offered(),
                leaves,
                missed,
                cancels: ottla.is_some(),
                producer: producer.clone(),
                reports: reports.clone(),
                deliveries,
            };
            tasks.spawn_on(offering.run(stopped.clone()), runtime.handle());
            tasks.spawn_on(settle(partition, reports.clone(), delivering), runtime.handle());
        }
        Ok(Self { ottla, stop, tasks })
    }

    /// Stops offering records, closes the producer, and waits for the outcomes. The judge finds those that do
    /// not arrive in time.
    ///
    /// # Errors
    /// A task has panicked.
    pub async fn stop(mut self, options: &Options) -> Result<()> {
        self.stop.send_replace(true);
        let limit = options.delivery_timeout + options.request_timeout + CLOSE_GRACE;
        if let Some(producer) = &self.ottla {
            producer.close(limit).await;
        }
        while let Ok(Some(ended)) = timeout(limit, self.tasks.join_next()).await {
            ended.doing("offering records")?;
        }
        Ok(())
    }
}

/// Offers records to one partition.
struct Offering {
    partition: i32,
    /// The time between two records.
    pause: Duration,
    leaves: Option<u64>,
    /// What to do about records that were due while an earlier one waited for space.
    missed: MissedTickBehavior,
    /// Whether the end of the load cancels an offer that waits for space.
    cancels: bool,
    producer: Arc<dyn Producer>,
    reports: Arc<Reports>,
    deliveries: mpsc::UnboundedSender<(RecordId, Delivery)>,
}

impl Offering {
    async fn run(self, mut stopped: watch::Receiver<bool>) {
        let mut ticks = interval(self.pause);
        ticks.set_missed_tick_behavior(self.missed);
        for number in 0.. {
            let id = RecordId { partition: self.partition, number };
            tokio::select! {
                biased;
                _ = stopped.wait_for(|stopped| *stopped) => return,
                _ = ticks.tick() => {}
            }
            tokio::select! {
                biased;
                () = self.offer(id) => {}
                // The current call is cancelled, so its record must not be in any log.
                _ = stopped.wait_for(|stopped| *stopped), if self.cancels => return self.reports.ledger.note(id, Outcome::Rejected),
            }
        }
    }

    async fn offer(&self, id: RecordId) {
        self.reports.offered.fetch_add(1, Relaxed);
        let Some(delivery) = self.producer.offer(id.partition, value(id)).await else {
            self.reports.ledger.note(id, Outcome::Rejected);
            return;
        };
        self.reports.accepted.fetch_add(1, Relaxed);
        if self.leaves.is_some_and(|one_of| id.number.is_multiple_of(one_of)) {
            // Store this first, because dropping the delivery may report a failure.
            self.reports.ledger.note(id, Outcome::Left);
            drop(delivery);
        } else if self.deliveries.send((id, delivery)).is_err() {
            self.reports.ledger.note(id, Outcome::Unsaid);
        }
    }
}

/// Awaits the deliveries of a partition, in order.
async fn settle(
    partition: i32,
    reports: Arc<Reports>,
    mut delivering: mpsc::UnboundedReceiver<(RecordId, Delivery)>,
) {
    while let Some((id, delivery)) = delivering.recv().await {
        let outcome = delivery.await;
        match outcome {
            Outcome::Delivered(_) => reports.delivered(partition),
            _ => _ = reports.failed.fetch_add(1, Relaxed),
        }
        reports.ledger.note(id, outcome);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_identified_by_its_value() {
        let id = RecordId { partition: 11, number: 1 << 40 };
        let mut bytes = value(id).to_vec();
        assert_eq!((bytes.len(), id_of(&bytes)), (VALUE_BYTES, Some(id)));
        assert_eq!(id_of(&bytes[16..]), None, "the value is incomplete");
        bytes[5000] ^= 1;
        assert_eq!(id_of(&bytes), None, "the value was changed");
        assert_eq!(id_of(b"short"), None);
    }
}
