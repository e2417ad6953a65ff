//! Sends records and counts their outcomes, without keeping anything for each record.

use std::{
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use ottla_client::{
    Error, ErrorKind, Kafka, Producer, Record, Written,
    producer::{ProducerBuilder, Rejected, Transaction},
};
use ottla_text::amounts::counted;

use super::mistakes;
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    slow_transfers::SlowTransfers,
    table::{Table, row},
    terminal,
};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// How long records may be pending before the user gets a warning, and after a signal.
const PATIENCE: Duration = Duration::from_secs(5);

/// Takes the records.
#[derive(Clone, Copy)]
pub enum Sink<'a> {
    /// Each record is written on its own.
    Producer(&'a Producer),
    /// The caller commits or aborts all records.
    Transaction(&'a Transaction<'a>),
}

/// Calls a method that both kinds of sink have.
macro_rules! either {
    ($sink:expr, $($call:tt)*) => {
        match $sink {
            Sink::Producer(producer) => producer.$($call)*,
            Sink::Transaction(transaction) => transaction.$($call)*,
        }
    };
}

/// A producer, and the counts of its records.
pub struct Sender<'a> {
    /// Ends the wait for the cluster.
    pub interrupt: Interrupt,
    /// Whether to draw the progress line.
    pub shows_progress: bool,
    kafka: Kafka,
    transfers: SlowTransfers,
    sink: Sink<'a>,
    offered: usize,
    has_checked_schedule: bool,
    failures: Arc<Failures>,
    shown_at: Instant,
    delivered: u64,
    /// When the cluster last kept up. `None` after the warning.
    advanced_at: Option<Instant>,
}

/// The outcomes of all records.
pub struct Outcomes {
    /// Confirmed by the cluster.
    pub written: usize,
    /// Refused, or never sent.
    pub not_written: usize,
    /// Sent, but neither confirmed nor refused.
    pub maybe_written: usize,
    /// The first failure that [`Sender::send`] has not returned.
    pub first_error: Option<Error>,
}

/// Counts the records that fail.
#[derive(Default)]
pub struct Failures {
    not_written: AtomicUsize,
    maybe_written: AtomicUsize,
    first: OnceLock<Error>,
}

impl Failures {
    /// A builder for a producer that reports here.
    pub fn producer(self: &Arc<Self>, kafka: &Kafka) -> ProducerBuilder {
        let shared = self.clone();
        kafka.producer().on_failure(move |_, error| {
            let count = if error.written() == Some(Written::No) {
                &shared.not_written
            } else {
                &shared.maybe_written
            };
            count.fetch_add(1, Relaxed);
            shared.first.get_or_init(|| error);
        })
    }
}

impl<'a> Sender<'a> {
    /// Listens for signals. The producer of the sink must come from `failures`.
    pub fn new(kafka: Kafka, sink: Sink<'a>, failures: Arc<Failures>) -> Result<Self> {
        Ok(Self {
            interrupt: Interrupt::listen()?,
            shows_progress: false,
            sink,
            transfers: SlowTransfers::of(&kafka),
            kafka,
            offered: 0,
            has_checked_schedule: false,
            failures,
            shown_at: Instant::now(),
            delivered: 0,
            advanced_at: Some(Instant::now()),
        })
    }

    /// Queues a record. Waits only if the client's memory is full.
    pub async fn send(&mut self, record: Record) -> Result {
        if !self.has_checked_schedule
            && let Some(header) = mistakes::delay_header(&record)
        {
            self.has_checked_schedule = true;
            mistakes::warn_unless_scheduled(&self.kafka.admin(), &record.topic, header).await;
        }
        self.offered += 1;
        let queued = match either!(self.sink, try_send(record)) {
            Ok(_) => Ok(()),
            Err(full) if full.kind() == ErrorKind::Backpressure => {
                Box::pin(self.wait_and_send(full.into_record())).await
            }
            Err(rejected) => Err(rejection(rejected)),
        };
        if queued.is_err() {
            self.failures.not_written.fetch_add(1, Relaxed);
        }
        queued
    }

    /// Whether a queued record has failed.
    pub fn has_failed(&self) -> bool {
        self.failures.first.get().is_some()
    }

    /// Updates the progress line if that is due, and warns once of each outage.
    pub fn show_progress(&mut self) {
        if self.shown_at.elapsed() < PROGRESS_INTERVAL {
            return;
        }
        self.shown_at = Instant::now();
        let metrics = self.kafka.metrics().producer;
        let pending =
            metrics.records_accepted.saturating_sub(metrics.records_delivered + metrics.records_failed);
        if self.transfers.have_moved() || pending == 0 || metrics.records_delivered > self.delivered {
            self.delivered = metrics.records_delivered;
            self.advanced_at = Some(self.shown_at);
        } else if self.advanced_at.take_if(|at| at.elapsed() > PATIENCE).is_some() {
            terminal::note(
                "The cluster does not confirm the records. Still trying; Ctrl-C gives up, and `ottla doctor` looks for the cause.",
            );
        }
        if self.shows_progress {
            terminal::progress(&format!("Records: {} written, {pending} pending", self.delivered));
        }
    }

    /// Waits until the queued records have their outcomes. Only a signal makes it fail.
    pub async fn flush(&mut self) -> Result {
        while !self.interrupt.has_arrived() {
            if either!(self.sink, flush(PROGRESS_INTERVAL).await).is_ok() {
                return Ok(());
            }
            self.show_progress();
        }
        Err(interrupted())
    }

    /// Waits for the outcomes of the queued records, and counts them.
    pub async fn finish(mut self) -> Outcomes {
        let _ = self.flush().await;
        if let Sink::Producer(producer) = self.sink {
            producer.close(PATIENCE).await;
        }
        let not_written = self.failures.not_written.load(Relaxed);
        let maybe_written = self.failures.maybe_written.load(Relaxed);
        let written = self.offered - not_written - maybe_written;
        Outcomes { written, not_written, maybe_written, first_error: self.failures.first.get().cloned() }
    }

    async fn wait_and_send(&mut self, record: Record) -> Result {
        let sink = self.sink;
        let mut queued = pin!(async move { either!(sink, enqueue(record).await) });
        loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, &mut queued).await {
                Ok(queued) => return queued.map(drop).map_err(rejection),
                Err(_) if self.interrupt.has_arrived() => return Err(interrupted()),
                Err(_) => self.show_progress(),
            }
        }
    }
}

impl Outcomes {
    /// Prints the report.
    pub fn print(&self, topic: &str, context: &Context) -> Result {
        let Self { written, not_written, maybe_written, .. } = *self;
        let columns = &["topic", "written", "not_written", "maybe_written"];
        context.print_changes(
            &Table::of(columns, [row![topic, written, not_written, maybe_written]]),
            |row| {
                let mut text = format!("Wrote {} to {}", counted(written, "record"), row[0]);
                for (count, outcome) in
                    [(not_written, "not written"), (maybe_written, "maybe written (sent, but not confirmed)")]
                {
                    text.extend((count > 0).then(|| format!("; {count} {outcome}")));
                }
                text + "."
            },
        )
    }
}

/// A signal has left some of the input unsent.
pub fn interrupted() -> Failure {
    Failure::new(Exit::Interrupted, "interrupted; the input from here on was not sent")
}

fn rejection(rejected: Rejected) -> Failure {
    match rejected.kind() {
        ErrorKind::InvalidRecord => Failure::usage(rejected.error()).hint(super::LARGER_RECORDS),
        ErrorKind::Backpressure => Failure::new(Exit::Unreachable, "the cluster takes no more records")
            .hint("`ottla doctor` looks for the cause, and --timeout allows more time."),
        _ => rejected.error().clone().into(),
    }
}
