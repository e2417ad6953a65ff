//! The sink's thread. It takes events out of the queue, and ensures that each gets an outcome.
//!
//! A [`CircuitBreaker`] tracks whether Kafka works. While it works, events go to the producer as fast as
//! possible, and the producer only reports those that fail ([`Undelivered::failed`]).
//!
//! While Kafka does not work, only one event at a time is sent, as a probe. The others wait in the queue,
//! because Kafka may come back at any time. If the queue gets so full that it would soon refuse new events,
//! the oldest ones are moved to the fallback. Those that the fallback does not accept are lost.
//!
//! The circuit starts in the failed state. So a missing topic or permission affects only one event at a time.
//!
//! If only some partitions fail, Kafka counts as working. Their events wait in the producer. If it has no space for
//! more of them, they go to the fallback at once, because they would delay all events behind them in the queue.

mod gaps;
mod silence;
mod undelivered;

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use ottla_client::{
    Error, ErrorKind, Kafka, Producer, Record, Written,
    error::Reason,
    producer::{Delivery, Header, RecordMetadata, SendError},
};
use tokio::time::{sleep, sleep_until, timeout};
use tracing::Level;

use self::{
    gaps::Gaps,
    silence::Silence,
    undelivered::{TARGET, Undelivered, is_refused_because_of_another, level_value, now},
};
use crate::{
    circuit_breaker::CircuitBreaker, clock, fallback::Outlet, queue::Taken, shared_sink::SharedSink,
};

/// The header with the level of the event.
const LEVEL_HEADER: &str = "level";
/// The optional header with the target of the event.
const TARGET_HEADER: &str = "target";
/// How long to pause after Kafka has failed: at first, and at most.
const REST: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));
/// How often to check for other work while waiting for Kafka.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How long Kafka may accept nothing before events leave the queue: if it is half full, and if it is nearly
/// full.
const PATIENCE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(200));
/// How often to check whether Kafka acknowledges events.
const SILENCE_LOOKED_AT_EVERY: Duration = Duration::from_secs(5);

/// Settings of the sink's thread.
pub(crate) struct Settings {
    pub(crate) topic: Arc<str>,
    /// Headers of every record, besides level and target.
    pub(crate) headers: Vec<(Arc<str>, Bytes)>,
    /// How long the first event waits for others.
    pub(crate) linger: Duration,
    /// Whether the user has set the delivery timeout.
    pub(crate) has_deadline: bool,
}

/// See the module documentation.
pub(crate) struct Sender {
    shared: Arc<SharedSink>,
    producer: Producer,
    /// Sends records again that were refused because of other records. It never gets new events, because they
    /// could be invalid as well.
    again: Producer,
    undelivered: Arc<Undelivered>,
    settings: Settings,
    level_header: Arc<str>,
    target_header: Arc<str>,
    kafka: Kafka,
    circuit: CircuitBreaker,
    probe: Option<Probe>,
    /// Since when Kafka has accepted nothing.
    stuck: Option<Instant>,
    gaps: Gaps,
}

/// An event that was sent to find out whether Kafka works.
struct Probe {
    delivery: Delivery,
    /// Whether the sink still has the event, and can retry it if it fails.
    is_in_hand: bool,
}

impl Sender {
    /// # Errors
    /// The same as [`ottla_client::producer::ProducerBuilder::build`].
    pub(crate) fn new(
        shared: Arc<SharedSink>,
        kafka: &Kafka,
        outlet: Outlet,
        settings: Settings,
    ) -> Result<Self, Error> {
        let undelivered = Arc::new(Undelivered::new(shared.clone(), outlet));
        let producer = |is_repeated| {
            let told = undelivered.clone();
            let builder = kafka.producer().extend_delivery_timeout(!settings.has_deadline);
            builder.on_failure(move |record, error| told.failed(record, error, is_repeated)).build()
        };
        let (producer, again) = (producer(false)?, producer(true)?);
        Ok(Self {
            shared,
            producer,
            again,
            undelivered,
            settings,
            level_header: LEVEL_HEADER.into(),
            target_header: TARGET_HEADER.into(),
            kafka: kafka.clone(),
            circuit: CircuitBreaker::open(REST.0, REST.1, now()),
            probe: None,
            stuck: None,
            gaps: Gaps::default(),
        })
    }

    /// Processes events until the queue is closed and empty.
    pub(crate) async fn run(mut self) {
        let silence =
            tell_of_silence(self.kafka.clone(), self.undelivered.clone(), self.settings.topic.clone());
        let silence = tokio::spawn(silence);
        self.take_events().await;
        self.end().await;
        silence.abort();
    }

    async fn take_events(&mut self) {
        loop {
            self.flush_if_wanted();
            self.send_again().await;
            let gap_at = self.gap_at();
            tokio::select! {
                () = self.shared.queue.something() => {}
                settled = settled(&mut self.probe) => {
                    self.probe_settled(settled);
                    continue;
                }
                () = at(gap_at) => {
                    self.tell_of_gaps();
                    continue;
                }
                () = self.undelivered.refused().something() => continue,
            }
            tokio::select! {
                () = self.shared.queue.a_whole_chunk() => {}
                () = sleep(self.settings.linger) => {}
            }
            match self.shared.queue.take() {
                Some(chunk) => {
                    for event in chunk.events() {
                        self.hand_over(&event).await;
                    }
                    self.shared.queue.done(chunk);
                }
                None if self.shared.queue.closing().is_some() => return,
                None => {}
            }
            // The client runs on the same thread, so let it work.
            tokio::task::yield_now().await;
        }
    }

    /// Handles an event until it has an outcome or is being sent.
    async fn hand_over(&mut self, event: &Taken) {
        loop {
            if let Some(error) = self.undelivered.trouble() {
                self.kafka_failed(&error);
            }
            let is_done = if self.circuit.is_closed() {
                self.send(event).await
            } else {
                self.wait_for_kafka(event).await
            };
            if is_done {
                return;
            }
        }
    }

    /// Passes an event to the producer, and waits a moment if it has no space. Returns whether the event is handled.
    async fn send(&mut self, event: &Taken) -> bool {
        let rejected = match self.producer.try_send(self.record(event)) {
            Ok(delivery) => {
                // A failure is reported through `on_failure`.
                drop(delivery);
                self.stuck = None;
                return true;
            }
            Err(rejected) => rejected,
        };
        if rejected.kind() != ErrorKind::Backpressure {
            return self.rejected(event, rejected.error());
        }
        if rejected.error().reason() == Some(Reason::PartitionUnavailable) {
            self.warn_of_partitions();
            self.undelivered.divert(event.level, &event.value);
            return true;
        }
        let since = *self.stuck.get_or_insert_with(now);
        if self.is_to_go(since) {
            self.undelivered.divert(event.level, &event.value);
            return true;
        }
        let sent = timeout(LOOK_EVERY, self.producer.enqueue(rejected.into_record())).await;
        match sent {
            Ok(Ok(delivery)) => {
                drop(delivery);
                self.stuck = None;
                true
            }
            Ok(Err(rejected)) if rejected.kind() != ErrorKind::Backpressure => {
                self.rejected(event, rejected.error())
            }
            _ => false,
        }
    }

    /// Retries records that were refused because of others.
    async fn send_again(&self) {
        let refused = self.undelivered.refused();
        while let Some(record) = refused.pop() {
            let since = now();
            let mut sent = pin!(self.again.enqueue(record.clone()));
            let is_sent = loop {
                tokio::select! {
                    biased;
                    // A later failure is reported through `on_failure`.
                    sent = &mut sent => break sent.is_ok(),
                    () = sleep(LOOK_EVERY) => {}
                }
                if self.is_to_go(since) {
                    break false;
                }
            };
            if !is_sent {
                self.undelivered.divert_record(&record);
            }
            refused.progress().end();
        }
    }

    /// While Kafka does not work: sends the event as a probe, or waits for the current probe. Returns whether
    /// the event is handled.
    async fn wait_for_kafka(&mut self, event: &Taken) -> bool {
        let since = *self.stuck.get_or_insert_with(now);
        // Whether this event is the probe.
        let mut is_probe = false;
        loop {
            if self.probe.is_none() && self.circuit.allows(now()) {
                match self.producer.try_send(self.record_of_its_own(event)) {
                    Ok(delivery) => {
                        self.undelivered.probes().begin();
                        self.probe = Some(Probe { delivery, is_in_hand: true });
                        is_probe = true;
                    }
                    Err(rejected) => {
                        if self.rejected(event, rejected.error()) {
                            return true;
                        }
                    }
                }
            }
            // A probe for a partition that has failed could wait for minutes.
            if self.probe.is_some() && self.producer.is_partly_available(&self.settings.topic) {
                self.kafka_works();
                if let Some(probe) = &mut self.probe {
                    probe.is_in_hand = false;
                }
                return is_probe;
            }
            if self.is_to_go(since) {
                match &mut self.probe {
                    // The probe may still be delivered.
                    Some(probe) if is_probe => probe.is_in_hand = false,
                    _ => self.undelivered.divert(event.level, &event.value),
                }
                return true;
            }
            tokio::select! {
                settled = settled(&mut self.probe) => {
                    let has_ended = self.probe_settled(settled);
                    if is_probe && has_ended {
                        return true;
                    }
                    if self.circuit.is_closed() {
                        return false;
                    }
                    is_probe = false;
                }
                () = sleep(LOOK_EVERY) => {}
            }
        }
    }

    /// Handles an event that the producer did not accept. Returns whether the event is handled, because it
    /// can never be accepted.
    fn rejected(&mut self, event: &Taken, error: &Error) -> bool {
        if error.kind() == ErrorKind::InvalidRecord {
            self.undelivered.divert(event.level, &event.value);
            return true;
        }
        self.kafka_failed(error);
        false
    }

    fn kafka_failed(&mut self, error: &Error) {
        if error.kind() == ErrorKind::Timeout && self.producer.is_partly_available(&self.settings.topic) {
            return self.warn_of_partitions();
        }
        self.circuit.failed(now());
        let topic = &self.settings.topic;
        let what = match error.kind() {
            ErrorKind::UnknownTopic => format!(
                "log events are waiting: the topic {topic} does not exist; create it or choose another"
            ),
            ErrorKind::Auth => {
                format!("log events are waiting: this client may not write to the topic {topic}: {error}")
            }
            _ => format!("log events are waiting: sending them to the topic {topic} failed: {error}"),
        };
        self.undelivered.warn(&what);
    }

    fn warn_of_partitions(&self) {
        let topic = &self.settings.topic;
        let what = "log events go to the fallback: Kafka takes none for some partitions of the topic";
        self.undelivered.warn(&format!("{what} {topic}"));
    }

    /// Processes the outcome of the probe. Returns whether its event is handled: it may be in Kafka, can never be
    /// accepted, or is no longer held by the sink.
    fn probe_settled(&mut self, settled: Result<RecordMetadata, SendError>) -> bool {
        let is_in_hand = self.probe.take().is_some_and(|probe| probe.is_in_hand);
        self.undelivered.probes().end();
        let Err(failed) = settled else {
            self.kafka_works();
            return true;
        };
        if is_refused_because_of_another(failed.record(), failed.error()) {
            self.kafka_works();
            self.undelivered.refused().push(failed.into_record(), false);
            return true;
        }
        let kind = failed.kind();
        let is_about_the_event = matches!(kind, ErrorKind::InvalidRecord | ErrorKind::Broker);
        // Another attempt would have new sequence numbers, so Kafka could not detect a duplicate.
        let may_be_written = failed.error().written() == Some(Written::Maybe);
        let is_given_up = is_about_the_event || may_be_written || !is_in_hand;
        if is_given_up {
            self.undelivered.divert_record(failed.record());
        }
        if kind == ErrorKind::InvalidRecord {
            self.kafka_works();
        } else {
            self.kafka_failed(failed.error());
        }
        is_given_up
    }

    fn kafka_works(&mut self) {
        self.circuit.worked();
        self.stuck = None;
    }

    /// Whether an event must leave the queue, because Kafka has accepted nothing since `since`.
    fn is_to_go(&self, since: Instant) -> bool {
        let now = now();
        if let Some(until) = self.shared.queue.closing() {
            return now >= until;
        }
        let waited = now.saturating_duration_since(since);
        let queue = &self.shared.queue;
        (waited >= PATIENCE.1 && queue.is_nearly_full() || waited >= PATIENCE.0 && queue.is_half_full())
            && self.undelivered.is_able(now)
    }

    /// Starts a flush of the producer if one was requested and all its events were passed on.
    fn flush_if_wanted(&self) {
        let Some(to) = self.shared.queue.begin_flush() else { return };
        let shared = self.shared.clone();
        let undelivered = self.undelivered.clone();
        let producer = self.producer.clone();
        let again = self.again.clone();
        let probes = undelivered.probes().begun();
        tokio::spawn(async move {
            // This ends at the latest when the producer ends.
            let _ = producer.flush(clock::LONG).await;
            // The sender handles a probe after the producer has reported its outcome.
            undelivered.probes().reaches(probes).await;
            // Refused records are sent again, and may be refused once more because of others.
            loop {
                let repeated = undelivered.refused().repeated();
                let begun = undelivered.refused().progress().begun();
                undelivered.refused().progress().reaches(begun).await;
                let _ = again.flush(clock::LONG).await;
                if undelivered.refused().repeated() == repeated {
                    break;
                }
            }
            shared.queue.flushed(to);
        });
    }

    /// When to report missing events. Not while more are being lost.
    fn gap_at(&self) -> Option<Instant> {
        let queue = &self.shared.queue;
        let can_be_told = self.circuit.is_closed() && !queue.is_half_full();
        if can_be_told { self.gaps.due(&queue.counts(), now()) } else { None }
    }

    /// Sends a record that reports the number of missing events.
    fn tell_of_gaps(&mut self) {
        let counts = self.shared.queue.counts();
        let missing = self.gaps.told(&counts, now());
        let message = missing.to_string();
        let fields = [("dropped", missing.dropped.total()), ("lost", missing.lost.total())];
        let shared = self.shared.clone();
        shared.encoder.own(Level::WARN, TARGET, &message, &fields, clock::wall(), |entry| {
            shared.queue.count(|counts| counts.accepted.warn += 1);
            let event = Taken::copied(&entry);
            match self.producer.try_send(self.record(&event)) {
                Ok(delivery) => drop(delivery),
                Err(_) => self.undelivered.divert(Level::WARN, entry.value),
            }
        });
    }

    /// Ends the producers, so that all events get an outcome in the remaining time if possible.
    async fn end(&mut self) {
        if self.circuit.is_closed() {
            self.tell_of_gaps_if_any();
        }
        let until = self.shared.queue.closing().unwrap_or_else(now);
        self.producer.close(until.saturating_duration_since(now())).await;
        if self.probe.is_some() {
            let settled = settled(&mut self.probe).await;
            self.probe_settled(settled);
        }
        while self.undelivered.refused().is_any() && now() < until {
            self.send_again().await;
            let _ = self.again.flush(until.saturating_duration_since(now())).await;
        }
        self.again.close(Duration::ZERO).await;
        // The producer is closed, so the last refused records go to the fallback.
        self.send_again().await;
        // Nothing more is sent to Kafka, so this report goes to the fallback.
        self.tell_of_gaps_if_any();
    }

    fn tell_of_gaps_if_any(&mut self) {
        if self.gaps.due(&self.shared.queue.counts(), now()).is_some() {
            self.tell_of_gaps();
        }
    }

    fn record(&self, event: &Taken) -> Record {
        let mut headers = Vec::with_capacity(2 + self.settings.headers.len());
        headers.push(Header { name: self.level_header.clone(), value: Some(level_value(event.level)) });
        if let Some(target) = &event.target {
            headers.push(Header { name: self.target_header.clone(), value: Some(target.clone()) });
        }
        for (name, value) in &self.settings.headers {
            headers.push(Header { name: name.clone(), value: Some(value.clone()) });
        }
        Record {
            topic: self.settings.topic.clone(),
            partition: None,
            key: event.key.clone(),
            value: Some(event.value.clone()),
            headers,
            timestamp: Some(event.timestamp),
        }
    }

    /// A record that does not refer to the queue's memory, because it may wait for its topic for a long time.
    fn record_of_its_own(&self, event: &Taken) -> Record {
        self.record(&event.of_its_own())
    }
}

/// Warns if Kafka has acknowledged nothing for a while. Without this, there would be no warning before the
/// first delivery fails.
async fn tell_of_silence(kafka: Kafka, undelivered: Arc<Undelivered>, topic: Arc<str>) {
    let mut silence = Silence::new(now());
    loop {
        sleep(SILENCE_LOOKED_AT_EVERY).await;
        let producer = kafka.metrics().producer;
        let queued = producer.records_queued;
        if silence.goes_on(producer.records_delivered, queued, now()) {
            let what = "log events are waiting: Kafka has acknowledged none for some time";
            undelivered.warn(&format!("{what}; {queued} are being sent to the topic {topic}"));
        }
    }
}

/// Waits for the outcome of the probe. Waits forever if there is none.
async fn settled(probe: &mut Option<Probe>) -> Result<RecordMetadata, SendError> {
    match probe {
        Some(probe) => (&mut probe.delivery).await,
        None => std::future::pending().await,
    }
}

/// Waits until a point in time. Waits forever for `None`.
async fn at(when: Option<Instant>) {
    match when {
        Some(when) => sleep_until(when.into()).await,
        None => std::future::pending().await,
    }
}
