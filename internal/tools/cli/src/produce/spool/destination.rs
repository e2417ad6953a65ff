//! Writes lines to the topic, and retries for as long as it takes.
//!
//! Only one batch is pending at a time, so a refusal cannot change the order. The producer's time limit is as long as
//! possible, because brokers detect a repeated batch only while the producer keeps its sequence numbers.

use std::{
    cell::Cell,
    mem,
    sync::mpsc,
    time::{Duration, Instant},
};

use futures_util::FutureExt;
use ottla_client::{
    Error, ErrorKind, Kafka, Producer, Record, Window, Written,
    admin::{ConfigResource, PartitionDescription, TopicDescription},
};

use super::{
    backlog::Backlog,
    frame::{LINE_BYTES_MAX, Line},
    warning::{self, Warning},
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result, in_words},
    lookup,
    slow_transfers::SlowTransfers,
};

/// The header of a record that counts missing lines.
const DROPPED: &str = "ottla-dropped";
const BATCH_LINES_MAX: usize = 5000;
const LONGEST: Duration = Duration::from_millis(i32::MAX as u64);
/// How long a batch may be pending before the command looks for the cause.
const PATIENCE: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long lines wait for a partition without a leader. Leaving it can repeat a batch.
const LEADERLESS_MAX: Duration = Duration::from_secs(120);

/// The options that apply to all records.
pub struct Layout {
    /// A record without a value.
    pub fixed: Record,
    pub compression: Option<String>,
    pub request_bytes_max: usize,
}

pub struct Destination<'a> {
    /// The lines that the cluster has confirmed.
    pub written: usize,
    /// The lines that are too large for the topic.
    pub refused: usize,
    /// Whether a batch was sent a moment ago, and has no outcome yet.
    is_pending: &'a Cell<bool>,
    context: &'a Context,
    layout: Layout,
    own: &'a Backlog,
    client: Client,
    on_failure: mpsc::Sender<(Record, Error)>,
    failed: mpsc::Receiver<(Record, Error)>,
    /// Chooses the partition if the flags name neither a partition nor a key.
    seed: usize,
    partition: Option<i32>,
    batch_bytes: usize,
    /// Fits the batches to the link.
    window: Window,
    leaderless_since: Option<Instant>,
    outage: Warning,
    has_warned: bool,
    loss: Warning,
}

struct Client {
    kafka: Kafka,
    producer: Producer,
}

impl Layout {
    /// The longest line that fits into a record.
    pub fn line_bytes_max(&self) -> Result<usize> {
        // The record that counts dropped lines must fit.
        let bytes = self.batch_bytes().checked_sub(self.record_overhead()).filter(|it| *it >= 200);
        bytes.ok_or_else(|| {
            Failure::usage("max.request.size leaves no space for a line beside the key and the headers")
        })
    }

    /// Leaves space for the headers of the batch.
    fn batch_bytes(&self) -> usize {
        self.request_bytes_max.saturating_sub(700).min(LINE_BYTES_MAX)
    }

    fn record_overhead(&self) -> usize {
        let bytes = |it: &Option<bytes::Bytes>| it.as_ref().map_or(0, |it| it.len());
        let headers = self.fixed.headers.iter().map(|it| 10 + it.name.len() + bytes(&it.value));
        30 + bytes(&self.fixed.key) + headers.sum::<usize>()
    }
}

impl<'a> Destination<'a> {
    /// Checks the settings, and does not connect yet.
    pub fn new(
        context: &'a Context,
        layout: Layout,
        seed: usize,
        own: &'a Backlog,
        is_pending: &'a Cell<bool>,
    ) -> Result<Self> {
        let (on_failure, failed) = mpsc::channel();
        Ok(Self {
            written: 0,
            refused: 0,
            is_pending,
            client: Client::new(context, &layout, on_failure.clone())?,
            on_failure,
            failed,
            seed,
            partition: layout.fixed.partition,
            batch_bytes: layout.batch_bytes(),
            window: Window::default(),
            context,
            layout,
            own,
            leaderless_since: None,
            outage: Warning::default(),
            has_warned: false,
            loss: Warning::default(),
        })
    }

    /// Waits until a broker knows the topic, and fits the batches to its limit. If the user may not read that, the
    /// producer splits refused batches, which is slower.
    pub async fn connect(&mut self) {
        const LIMIT: &str = "max.message.bytes";
        while !self.examine().await {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let topic = ConfigResource::topic(&*self.layout.fixed.topic);
        let described = self.client.kafka.admin().describe_named_configs([topic], &[LIMIT]).await;
        if let Ok([(_, Ok(settings))]) = described.as_deref()
            && let Some(limit) = settings.get(LIMIT).and_then(|it| it.value.as_deref()?.parse().ok())
        {
            self.batch_bytes = self.layout.batch_bytes().min(limit);
        }
    }

    /// A function that accepts the lines of one batch.
    pub fn batch_limit(&self) -> impl FnMut(&Line) -> bool + use<> {
        let bytes_max = self.batch_bytes.min(self.window.bytes());
        let overhead = self.layout.record_overhead();
        // Until the producer knows the topic, it needs much more memory for a record.
        let lines_max = if self.written == 0 { 1 } else { BATCH_LINES_MAX };
        let mut lines = 0;
        let mut bytes = 0;
        move |line| {
            lines += 1;
            bytes = bytes + overhead + line.text.len();
            lines <= lines_max && bytes <= bytes_max
        }
    }

    /// Returns when each line is written, or reported as dropped.
    pub async fn send(&mut self, lines: Vec<Line>) {
        let count = lines.len();
        let fixed = self.layout.fixed.clone();
        let bytes =
            lines.iter().map(|it| it.text.len()).sum::<usize>() + count * self.layout.record_overhead();
        let began = Instant::now();
        let mut records = lines.into_iter().map(|it| fixed.clone().value(it.text).timestamp(it.read_at_ms));
        let refused = self.deliver(&mut records).await;
        self.window.observe(bytes, began.elapsed());
        self.report_dropped(refused as u64, "they are larger than the topic's max.message.bytes").await;
        self.written += count - refused;
        self.refused += refused;
    }

    /// Says in the topic how many lines are missing, if any.
    pub async fn report_dropped(&mut self, count: u64, reason: &str) {
        if count > 0 {
            let text = format!(
                r#"{{"level":"warn","msg":"ottla produce dropped lines","dropped":{count},"reason":"{reason}"}}"#
            );
            let record = self.layout.fixed.clone().value(text).header(DROPPED, count.to_string());
            self.deliver(&mut [record].into_iter()).await;
            self.loss.print(format_args!("lines were dropped, because {reason}; the topic says how many"));
        }
    }

    /// Returns the number of lines that are too large. Any other refusal concerns all lines, so they wait for a remedy.
    async fn deliver(&mut self, records: &mut dyn Iterator<Item = Record>) -> usize {
        let mut failed = self.attempt(records).await;
        let mut too_large = 0;
        let mut has_new_times = false;
        loop {
            let count = failed.len();
            // The producer has split the batch into single records, unless it may be written.
            failed.retain(|(record, error)| {
                let is_too_large =
                    matches!(error.code_name(), Some("MESSAGE_TOO_LARGE" | "RECORD_LIST_TOO_LARGE"));
                !(is_too_large && error.written() == Some(Written::No))
                    || record.headers.iter().any(|it| &*it.name == DROPPED)
            });
            too_large += count - failed.len();
            let Some((_, error)) = failed.first() else { break };
            // The lines are too old for the topic, or the clock was wrong.
            let has_bad_time = failed.iter().any(|(_, error)| error.code_name() == Some("INVALID_TIMESTAMP"));
            if !has_bad_time || mem::replace(&mut has_new_times, true) {
                self.warn(&in_words(error));
                tokio::time::sleep(RETRY_PAUSE).await;
                self.connect().await;
            }
            let again = |(record, _): (Record, _)| Record {
                timestamp: record.timestamp.filter(|_| !has_bad_time),
                ..record
            };
            failed = self.attempt(&mut failed.into_iter().map(again)).await;
        }
        self.leaderless_since = None;
        if mem::take(&mut self.has_warned) {
            warning::note("The cluster takes the lines again.");
        }
        too_large
    }

    /// Sends records, and returns those that have failed, in order.
    async fn attempt(&mut self, records: &mut dyn Iterator<Item = Record>) -> Vec<(Record, Error)> {
        let mut failed = Vec::new();
        let partition = self.partition;
        while let Some(record) = records.next() {
            if let Err(rejected) = self.client.producer.try_send(Record { partition, ..record }) {
                let error = rejected.error().clone();
                failed.extend(
                    [rejected.into_record()].into_iter().chain(&mut *records).map(|it| (it, error.clone())),
                );
            }
        }
        let producer = self.client.producer.clone();
        self.is_pending.set(true);
        let mut transfers = SlowTransfers::of(&self.client.kafka);
        while producer.flush(PATIENCE).await.is_err() {
            if transfers.have_moved() {
                continue;
            }
            self.is_pending.set(false);
            tokio::select! {
                biased;
                _ = producer.flush(LONGEST) => {}
                _ = self.examine() => self.warn("the cluster does not confirm them; `ottla doctor` looks for the cause"),
            }
        }
        self.is_pending.set(false);
        self.failed.try_iter().chain(failed).collect()
    }

    /// Asks for the topic, and replaces a partition or a client that cannot work. Returns whether the topic is usable.
    async fn examine(&mut self) -> bool {
        let fixed = &self.layout.fixed;
        let may_choose = fixed.partition.is_none() && fixed.key.is_none();
        let described = self.describe_or_create().await;
        let is_shut_out = described.as_ref().is_err_and(|error| error.kind() == ErrorKind::Auth);
        let topic = described.flatten().map_err(|error| {
            if error.kind() != ErrorKind::UnknownTopic {
                return error.into();
            }
            Failure::new(
                Exit::NotFound,
                format!("there is no topic {}; use `ottla topic create`", fixed.topic),
            )
        });
        match topic.and_then(|it| lookup::partitions(&it, fixed.partition.as_slice()).map(|_| it)) {
            Ok(topic) if may_choose => self.choose_partition(&topic.partitions),
            Ok(_) => {}
            Err(failure) => {
                self.leaderless_since = None;
                self.warn(&failure.message);
                // A new client reads renewed certificates, and accepts a cluster that was set up again.
                if is_shut_out {
                    self.replace_client();
                }
                return false;
            }
        }
        true
    }

    /// The outer error is that of the request, and the inner one that of the topic.
    async fn describe_or_create(&self) -> Result<Result<TopicDescription, Error>, Error> {
        let kafka = &self.client.kafka;
        let names = [self.layout.fixed.topic.to_string()];
        let describe = async || kafka.admin().describe_topics(&names).await.map(|mut it| it.remove(0).1);
        match describe().await? {
            Err(error) if error.kind() == ErrorKind::UnknownTopic => {
                // The settings of the client or of the brokers may forbid the creation.
                let _ = tokio::time::timeout(RETRY_PAUSE, lookup::auto_create(kafka, &names)).await;
                describe().await
            }
            topic => Ok(topic),
        }
    }

    /// Keeps all lines in one partition, because Kafka has no order across partitions.
    fn choose_partition(&mut self, all: &[PartitionDescription]) {
        if let Some(current) = all.iter().find(|it| Some(it.partition) == self.partition) {
            self.leaderless_since =
                current.leader.is_none().then(|| self.leaderless_since.unwrap_or_else(Instant::now));
            let Some(since) = self.leaderless_since else { return };
            self.warn(&format!("partition {} has no leader", current.partition));
            if since.elapsed() < LEADERLESS_MAX && !self.own.is_short_of_space() {
                return;
            }
        }
        let (before, from) = all.split_at(self.seed % all.len().max(1));
        let led = from.iter().chain(before).find(|it| it.leader.is_some());
        if let Some(next) = led.or(from.first().filter(|_| self.partition.is_none()))
            && self.partition.replace(next.partition).is_some()
        {
            self.leaderless_since = None;
            self.replace_client();
        }
    }

    /// The pending records of the old client fail.
    fn replace_client(&mut self) {
        match Client::new(self.context, &self.layout, self.on_failure.clone()) {
            // The first poll starts the closing, and `attempt` waits for the outcomes.
            Ok(client) => {
                _ = mem::replace(&mut self.client, client).producer.close(Duration::ZERO).now_or_never()
            }
            Err(failure) => self.warn(&failure.message),
        }
    }

    fn warn(&mut self, cause: &str) {
        self.has_warned |= self.outage.print(format_args!("the lines wait in the spool: {cause}"));
    }
}

impl Client {
    fn new(context: &Context, layout: &Layout, failed: mpsc::Sender<(Record, Error)>) -> Result<Self> {
        // With a spool, `--timeout` limits only the end of the command.
        let mut chosen = vec![("default.api.timeout.ms", "4000"), ("acks", "all")];
        chosen.extend(layout.compression.as_deref().map(|it| ("compression.type", it)));
        let defaults = [("fetch.max.bytes", "1"), ("batch.size", "0"), ("allow.auto.create.topics", "true")];
        let kafka = context.client(&defaults, &chosen)?;
        let builder = kafka.producer().batch_size(layout.request_bytes_max);
        // Only `flush` sends a batch.
        let builder = builder.linger(LONGEST / 2).delivery_timeout(LONGEST);
        let producer = builder.on_failure(move |record, error| drop(failed.send((record, error)))).build()?;
        Ok(Self { kafka, producer })
    }
}
