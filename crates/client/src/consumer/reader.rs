//! [`Consumer`]: the public interface for reading partitions.

use std::{
    collections::BTreeSet,
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use futures_util::{future::BoxFuture, stream::Stream};
use ottla_protocol::ErrorCode;
use tokio::time::Instant;

use super::{
    chunk::{Chunk, OpenError, Opener},
    control::Control,
    driver::{Driver, End, SharedConsumer},
    event::Event,
    partition::{Item, Key, Partition, StartAt, Watermarks},
    record::{Record, Records},
    state::ConsumerState,
    stored::StoredBatches,
};
use crate::{
    budget::Reservation,
    config::ConsumerConfig,
    error::{Error, ErrorKind},
    jitter::Jitter,
    kafka::Kafka,
    logging::OncePerMinute,
    metrics::Lags,
};

/// When [`Consumer::recv_batch`] has decompressed this many bytes, it stops opening batches.
const DECOMPRESSED_MAX: usize = 1 << 20;

/// Reads partitions that you assign.
///
/// A consumer has a single reader, because its methods take `&mut self`. So reading a record needs no lock. Other
/// tasks use a [`handle`](Self::handle).
/// Records are fetched in advance, as far as the memory budget allows. The records of a partition are in
/// order. Partitions take turns in the order in which their records arrived.
///
/// # Errors
///
/// The client retries whatever can succeed later, and [`recv`](Self::recv) keeps waiting. If a person must probably act,
/// as with a missing topic or permission, the client logs a warning, and [`next_event`](Self::next_event) returns
/// [`Event::Retrying`]. The following errors are returned once, in order with the partition's records. Other partitions
/// continue.
///
/// | kind | what happened | what happens next |
/// |---|---|---|
/// | `OffsetOutOfRange` | the position is not, or no longer, in the log, or the topic or the cluster is a new one | the partition stops until [`seek`](Self::seek), for example to [`Error::offset`] |
/// | `DataCorruption` | a batch is damaged | the partition stops until [`seek`](Self::seek) |
/// | `Config` | a batch is larger than the memory budget | the partition stops until [`seek`](Self::seek) |
/// | `UnsupportedVersion` | a batch has a compression that this build does not support | the partition stops until [`seek`](Self::seek) |
/// | `Closed` | the runtime that the client ran on has ended | the consumer stops |
///
/// # Dropping
///
/// Dropping the consumer does not block, and leaves no task and no connection behind. Dropping the future of
/// a call loses no record.
pub struct Consumer {
    pub(super) kafka: Kafka,
    pub(super) config: Arc<ConsumerConfig>,
    /// Identifies the consumer's connections.
    pub(super) number: u64,
    shared: Arc<SharedConsumer>,
    pub(super) control: Arc<Control>,
    opener: Opener,
    /// The data that is being read.
    chunk: Option<Box<Chunk>>,
    /// A pending reservation for a large batch, and the reserved memory.
    claiming: Option<BoxFuture<'static, Reservation>>,
    granted: Option<Reservation>,
    /// An error to return after the records before it, and the generation of their data.
    found: Option<(Key, u64, Error)>,
    /// Whether the stream has returned its last item.
    is_over: bool,
    retry_log: OncePerMinute,
}

impl Consumer {
    pub(super) fn new(kafka: Kafka, config: Arc<ConsumerConfig>) -> Result<Self, Error> {
        let number = next_number();
        let consuming = Arc::new(kafka.budget().consuming());
        let opener = Opener::new(consuming.clone(), kafka.counters().clone(), config.check_crcs);
        let shared =
            SharedConsumer::new(ConsumerState::new(config.clone(), kafka.config().clone(), Jitter::new()));
        let lags: Arc<dyn Lags> = shared.clone();
        kafka.counters().watch(Arc::downgrade(&lags));
        let driver = Driver { kafka: kafka.clone(), shared: shared.clone(), consuming, number };
        kafka.running()?.drivers.add(driver.run(End(shared.clone())))?;
        Ok(Self {
            control: Arc::new(Control::new(kafka.clone(), config.clone(), shared.clone())),
            kafka,
            config,
            number,
            shared,
            opener,
            chunk: None,
            claiming: None,
            granted: None,
            found: None,
            is_over: false,
            retry_log: OncePerMinute::default(),
        })
    }

    /// Starts reading partitions, in addition to those that are already assigned. If a partition is already
    /// assigned, it continues at the new position.
    ///
    /// This does not wait for the cluster. If the cluster does not know a partition for 5 seconds,
    /// the client reports [`Event::Retrying`].
    pub fn assign<N: Into<Arc<str>>>(&mut self, partitions: impl IntoIterator<Item = (N, i32, StartAt)>) {
        let now = Instant::now();
        for (topic, partition, start) in partitions {
            let key = Key { topic: topic.into(), partition };
            self.let_go(&key);
            self.shared.state.lock().start(&key, start, now);
        }
        self.shared.changed.notify_one();
    }

    /// Assigns all current partitions of a topic, like [`assign`](Self::assign). Returns their number; they
    /// are numbered from 0.
    ///
    /// If you drop the future, either all partitions are assigned or none.
    ///
    /// # Errors
    /// - `UnknownTopic`: the topic does not exist.
    /// - `Timeout`: no broker responded within [`call_timeout`](crate::KafkaBuilder::call_timeout).
    pub async fn assign_topic(&mut self, topic: impl Into<Arc<str>>, start: StartAt) -> Result<i32, Error> {
        let topic = topic.into();
        let about = |error: Error| error.about(&topic, None);
        let described = self.kafka.admin().describe_topics([topic.to_string()]).await.map_err(about)?;
        let described = described.into_iter().map(|(_, described)| described).next();
        let described = described
            .unwrap_or_else(|| {
                Err(Error::new(ErrorKind::UnknownTopic, format!("topic {topic} does not exist")))
            })
            .map_err(about)?;
        let partitions: Vec<i32> = described.partitions.iter().map(|it| it.partition).collect();
        let count = i32::try_from(partitions.len()).unwrap_or(i32::MAX);
        self.assign(partitions.into_iter().map(|partition| (topic.clone(), partition, start)));
        Ok(count)
    }

    /// Stops reading partitions, and drops their fetched records.
    pub fn unassign<'a>(&mut self, partitions: impl IntoIterator<Item = (&'a str, i32)>) {
        for (topic, partition) in partitions {
            let key = Key { topic: topic.into(), partition };
            self.let_go(&key);
            self.shared.state.lock().remove(&key);
        }
        self.shared.changed.notify_one();
    }

    /// The assigned partitions.
    pub fn assignment(&self) -> Vec<(Arc<str>, i32)> {
        self.control.assignment()
    }

    /// Continues an assigned partition at another position, and drops its fetched records.
    ///
    /// If the log was truncated or replaced before the offset, and you have not received that error yet, you get the error
    /// instead, or `offset_reset` applies.
    ///
    /// # Errors
    /// `UnknownTopic`: the partition is not assigned.
    pub fn seek(&mut self, topic: &str, partition: i32, to: StartAt) -> Result<(), Error> {
        self.control.seek(topic, partition, to).map(|()| self.follow_control())
    }

    /// Returns and fetches no more records of a partition until [`resume`](Self::resume). Records that were
    /// already fetched are kept, unless their memory is needed.
    ///
    /// # Errors
    /// `UnknownTopic`: the partition is not assigned.
    pub fn pause(&mut self, topic: &str, partition: i32) -> Result<(), Error> {
        self.control.pause(topic, partition).map(|()| self.follow_control())
    }

    /// Continues a paused partition.
    ///
    /// # Errors
    /// `UnknownTopic`: the partition is not assigned.
    pub fn resume(&mut self, topic: &str, partition: i32) -> Result<(), Error> {
        self.control.resume(topic, partition)
    }

    /// The offset of the next record that the caller will get from a partition. `None` if the partition is
    /// not assigned, or while its position is being looked up.
    pub fn position(&self, topic: &str, partition: i32) -> Option<i64> {
        let is_it = |key: &Key| *key.topic == *topic && key.partition == partition;
        let is_outdated = |chunk: &Chunk| {
            self.control.has_changes()
                && self.shared.state.lock().is_outdated(chunk.key(), chunk.generation())
        };
        match &self.chunk {
            Some(chunk) if is_it(chunk.key()) && !is_outdated(chunk) => Some(chunk.position().offset),
            _ => self.of(topic, partition, Partition::reader_position)?,
        }
    }

    /// The offsets of a partition as last reported by a broker. `None` if the partition is not assigned, or
    /// before the first response.
    pub fn watermarks(&self, topic: &str, partition: i32) -> Option<Watermarks> {
        self.of(topic, partition, |partition| partition.watermarks)?
    }

    /// The number of offsets between the position and the end of a partition. `None` while either is unknown.
    pub fn lag(&self, topic: &str, partition: i32) -> Option<i64> {
        Some(self.watermarks(topic, partition)?.high.saturating_sub(self.position(topic, partition)?).max(0))
    }

    /// The error of a partition that its broker could not read in the last fetch. The consumer keeps trying, so check this
    /// before you conclude that there are no more records. Paused partitions do not count.
    pub fn storage_error(&self) -> Option<Error> {
        let (topic, partition) = self.assignment().into_iter().find(|(topic, partition)| {
            self.of(topic, *partition, |it| it.is_unreadable && !it.is_paused) == Some(true)
        })?;
        let doing = format!("fetching partition {partition} of topic {topic}");
        Some(Error::refused(ErrorCode::KAFKA_STORAGE_ERROR, &doing, None).about(&topic, Some(partition)))
    }

    /// Returns the next record of any partition. Waits until there is one, without a time limit.
    ///
    /// If you drop the future, no record is lost.
    ///
    /// # Errors
    /// See [`Consumer`].
    pub async fn recv(&mut self) -> Result<Record, Error> {
        if let Some(record) = self.next_record() {
            return Ok(record);
        }
        poll_fn(|context| self.poll_recv(context)).await
    }

    /// Returns the next records, all from one partition. Waits until there is at least one, without a time
    /// limit.
    ///
    /// It returns all that has arrived for the partition, up to [the limits](crate::guide::consuming#batches). So batches
    /// grow if the program falls behind.
    ///
    /// If you drop the future, no record is lost.
    ///
    /// # Errors
    /// See [`Consumer`].
    pub async fn recv_batch(&mut self) -> Result<Records, Error> {
        poll_fn(|context| self.poll_recv_batch(context, Responses::Many)).await
    }

    /// Returns the next record if one has been fetched already.
    ///
    /// # Errors
    /// See [`Consumer`].
    pub fn try_recv(&mut self) -> Result<Option<Record>, Error> {
        if_ready(|context| self.poll_recv(context))
    }

    /// Like [`recv`](Self::recv), but returns `None` after the timeout. It needs no runtime.
    ///
    /// # Errors
    /// See [`Consumer`].
    pub async fn recv_timeout(&mut self, timeout: Duration) -> Result<Option<Record>, Error> {
        within(self.kafka.clone(), timeout, self.recv()).await
    }

    /// Like [`recv`](Self::recv), but also returns the events between the records.
    ///
    /// # Errors
    /// See [`Consumer`].
    pub async fn next_event(&mut self) -> Result<Event, Error> {
        poll_fn(|context| self.poll_event(context)).await
    }

    /// Returns the next batches as they are stored. Do not mix it with the other ways to receive. After an error, assign its
    /// partition again. If you drop the future, nothing is lost.
    #[doc(hidden)]
    pub async fn recv_stored(&mut self) -> Result<StoredBatches, Error> {
        loop {
            self.follow_control();
            if let Some(mut chunk) = self.chunk.take() {
                let taken = chunk.take_stored(&self.opener);
                if let Some(stored) =
                    taken.map_err(|error| error.about(&chunk.key().topic, Some(chunk.key().partition)))?
                {
                    self.chunk = Some(chunk);
                    return Ok(stored);
                }
            }
            let next = poll_fn(|context| {
                self.follow_control();
                let next = self.poll_chunk(context);
                self.or_wait(next, context)
            });
            match next.await? {
                Some(Event::Retrying(error)) => return Err(error),
                Some(Event::EndOfPartition { topic, partition, offset }) => {
                    return Ok(StoredBatches {
                        partition: (topic, partition),
                        batches: Vec::new(),
                        next_offset: offset,
                        _charge: None,
                    });
                }
                _ => {}
            }
        }
    }

    /// Starts reading a partition. `prepare` runs before its first request.
    pub(super) fn assign_with(&mut self, key: &Key, start: StartAt, prepare: impl FnOnce(&mut Partition)) {
        self.let_go(key);
        let mut state = self.shared.state.lock();
        state.start(key, start, Instant::now());
        if let Some(partition) = state.partitions.get_mut(key) {
            prepare(partition);
        }
        self.shared.changed.notify_one();
    }

    /// Holds the records of a partition back, or releases them. Fetching continues.
    pub(super) fn hold(&mut self, key: &Key, is_held: bool) {
        let reading = self.take_chunk(key);
        let mut state = self.shared.state.lock();
        let reading = reading.filter(|chunk| !state.is_outdated(key, chunk.generation()));
        state.hold(key, is_held, reading);
        drop(state);
        self.shared.changed.notify_one();
    }

    /// Applies pauses and seeks to the data that is being read.
    #[inline]
    fn follow_control(&mut self) {
        if self.control.has_changes() {
            self.apply_changes();
        }
    }

    #[cold]
    fn apply_changes(&mut self) {
        let mut state = self.shared.state.lock();
        self.control.clear_changes(&state);
        self.found.take_if(|(key, generation, _)| state.is_outdated(key, *generation));
        let Some(chunk) = &self.chunk else { return };
        let key = chunk.key().clone();
        if !state.is_outdated(&key, chunk.generation()) {
            if !state.partitions.get(&key).is_some_and(|partition| partition.is_paused) {
                return;
            }
            state.pause(&key, self.chunk.take());
        }
        drop(state);
        self.close_chunk();
        self.shared.changed.notify_one();
    }

    /// If the result is not ready, a call of a handle also wakes the task.
    fn or_wait<T>(&self, polled: Poll<T>, context: &Context<'_>) -> Poll<T> {
        if polled.is_pending() {
            self.control.wait(context.waker());
        }
        polled
    }

    /// Takes the data that is being read, if it belongs to this partition.
    fn take_chunk(&mut self, key: &Key) -> Option<Box<Chunk>> {
        let chunk = self.chunk.take_if(|chunk| chunk.key() == key)?;
        self.end_claim();
        Some(chunk)
    }

    pub(super) fn of<T>(&self, topic: &str, partition: i32, look: impl FnOnce(&Partition) -> T) -> Option<T> {
        self.control.of(topic, partition, look)
    }

    /// Drops the data that is being read, if it belongs to this partition.
    fn let_go(&mut self, key: &Key) {
        self.take_chunk(key);
        self.found = self.found.take().filter(|(of, ..)| of != key);
    }

    fn close_chunk(&mut self) {
        self.chunk = None;
        self.end_claim();
    }

    fn end_claim(&mut self) {
        self.granted = None;
        if self.claiming.take().is_some() {
            self.set_claiming(false);
        }
    }

    fn set_claiming(&self, is_claiming: bool) {
        self.shared.state.lock().is_claiming = is_claiming;
        self.shared.changed.notify_one();
    }

    /// The next record of the open batch.
    #[inline]
    pub(super) fn next_record(&mut self) -> Option<Record> {
        self.follow_control();
        self.chunk.as_mut()?.next_record()
    }

    fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Result<Record, Error>> {
        loop {
            if let Some(record) = self.next_record() {
                return Poll::Ready(Ok(record));
            }
            ready!(self.poll_opened(context))?;
        }
    }

    pub(super) fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Result<Event, Error>> {
        loop {
            if let Some(record) = self.next_record() {
                return Poll::Ready(Ok(Event::Record(record)));
            }
            if let Some(event) = ready!(self.poll_opened(context))? {
                return Poll::Ready(Ok(event));
            }
        }
    }

    pub(super) fn poll_recv_batch(
        &mut self,
        context: &mut Context<'_>,
        responses: Responses,
    ) -> Poll<Result<Records, Error>> {
        loop {
            self.follow_control();
            if let Some(records) = self.take_open(responses) {
                return Poll::Ready(Ok(records));
            }
            ready!(self.poll_opened(context))?;
        }
    }

    /// The records that are available without waiting, from the partition that is being read.
    fn take_open(&mut self, responses: Responses) -> Option<Records> {
        let mut wanted = usize::try_from(self.config.max_batch_records).unwrap_or(usize::MAX);
        let chunk = self.chunk.as_mut()?;
        let first = chunk.take_open(wanted)?;
        let key = chunk.key().clone();
        let mut decompressed = first.own_bytes;
        let mut next_offset = chunk.position().offset;
        let mut taken = Taken { chunks: 1, chunk_bytes: chunk.size(), response_bytes: chunk.response_size() };
        wanted -= first.left;
        let mut batches = vec![first];
        while wanted > 0 && decompressed < DECOMPRESSED_MAX {
            // If a batch needs more memory or is damaged, the next call handles it.
            let Some(chunk) = &mut self.chunk else { break };
            let is_open = chunk.open_next(&mut self.opener, &mut self.granted);
            let open = chunk.take_open(wanted);
            if let Err(OpenError::Bad(error)) = is_open {
                self.stop_reading(error);
                break;
            }
            next_offset = chunk.position().offset;
            if let Some(open) = open {
                decompressed += open.own_bytes;
                wanted -= open.left;
                batches.push(open);
            } else if is_open.is_err() || responses == Responses::One || !self.take_following(&mut taken) {
                break;
            }
        }
        if taken.chunks > 1 && self.chunk.as_ref().is_some_and(|chunk| !chunk.is_read()) {
            // The rest goes back to its queue. Otherwise this partition's turn might never end.
            self.hold(&key, false);
        }
        Some(Records::new(key.topic, key.partition, batches, next_offset))
    }

    /// Replaces a chunk that was read to its end by the next one of its partition, if that has arrived.
    ///
    /// The chunks together stay within the limits of one response. They also leave most of the consumer's memory free,
    /// because the client cannot take it back while the program keeps the records.
    fn take_following(&mut self, taken: &mut Taken) -> bool {
        let Some(read) = &self.chunk else { return false };
        let responses_max = self.config.fetch_max_bytes.min(self.opener.consuming().share() / 4);
        let fits = |next: &Chunk| {
            taken.chunk_bytes + next.size() <= self.config.max_partition_fetch_bytes
                && taken.response_bytes + next.response_size() <= responses_max
        };
        let is_wanted = |item: &Item| matches!(item, Item::Chunk(next) if next.follows(read) && fits(next));
        let following = self.shared.state.lock().take_of(read.key(), is_wanted);
        let Some((Item::Chunk(next), goes_on)) = following else { return false };
        if goes_on {
            self.shared.changed.notify_one();
        }
        taken.chunks += 1;
        taken.chunk_bytes += next.size();
        taken.response_bytes += next.response_size();
        self.chunk.insert(next).report_position();
        true
    }

    /// Like [`poll_open`](Self::poll_open), but counts returned errors in the metrics.
    fn poll_opened(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Event>, Error>> {
        let opened = self.poll_open(context);
        let opened = ready!(self.or_wait(opened, context));
        if let Err(error) | Ok(Some(Event::Retrying(error))) = &opened {
            self.kafka.counters().told(error.kind());
        }
        Poll::Ready(opened)
    }

    /// Opens the next batch with visible records, of any partition, unless an event comes first.
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Event>, Error>> {
        loop {
            if let Some((key, _, error)) = self.found.take() {
                return Poll::Ready(Err(error.about(&key.topic, Some(key.partition))));
            }
            if let Some(claiming) = &mut self.claiming {
                self.granted = Some(ready!(claiming.as_mut().poll(context)));
                self.claiming = None;
                self.set_claiming(false);
            }
            let Some(chunk) = &mut self.chunk else {
                match ready!(self.poll_chunk(context))? {
                    None => continue,
                    event => return Poll::Ready(Ok(event)),
                }
            };
            // A chunk can come back from its queue in the middle of a batch, for example after a pause.
            if chunk.has_open_records() {
                return Poll::Ready(Ok(None));
            }
            match chunk.open_next(&mut self.opener, &mut self.granted) {
                Ok(true) => return Poll::Ready(Ok(None)),
                Ok(false) => {
                    chunk.report_position();
                    self.close_chunk();
                }
                Err(OpenError::NeedsSpace(bytes)) => self.claim(bytes),
                Err(OpenError::Bad(error)) => self.stop_reading(error),
            }
        }
    }

    /// Stops reading the current data because of an error. The error is returned after the records before it.
    fn stop_reading(&mut self, error: Error) {
        if let Some(chunk) = self.chunk.take() {
            let mut state = self.shared.state.lock();
            state.stop_reading(chunk.key(), chunk.generation(), chunk.position().offset);
            self.found = Some((chunk.key().clone(), chunk.generation(), error));
        }
        self.end_claim();
    }

    /// Reserves memory for a large batch. Drops all data that was fetched in advance: it would only be read
    /// after this batch, so waiting for its memory would be a deadlock.
    fn claim(&mut self, bytes: usize) {
        let mut state = self.shared.state.lock();
        state.is_claiming = true;
        state.drop_ahead(|_| true);
        drop(state);
        let consuming = self.opener.consuming().clone();
        self.claiming = Some(Box::pin(async move { consuming.claim(bytes).await }));
    }

    /// Gets the next data, event or error of any partition.
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Event>, Error>> {
        let mut state = self.shared.state.lock();
        let Some((Key { topic, partition }, item, goes_on)) = state.take() else {
            if state.has_ended {
                let what = "the runtime that the client ran on has ended";
                return Poll::Ready(Err(Error::new(ErrorKind::Closed, what)));
            }
            state.set_reader(context.waker());
            if state.is_short_of_space {
                self.shared.changed.notify_one();
            }
            return Poll::Pending;
        };
        drop(state);
        if goes_on {
            self.shared.changed.notify_one();
        }
        Poll::Ready(match item {
            Item::Chunk(chunk) => {
                self.chunk.insert(chunk).report_position();
                Ok(None)
            }
            Item::End(offset) => Ok(Some(Event::EndOfPartition { topic, partition, offset })),
            Item::Retrying(error) => {
                let warn = || tracing::warn!(topic = &*topic, partition, %error, "cannot read; retrying");
                self.retry_log.say(Instant::now(), warn);
                Ok(Some(Event::Retrying(error.about(&topic, Some(partition)))))
            }
            Item::Reset(error) => Ok(Some(Event::Reset(error.about(&topic, Some(partition))))),
            Item::Failed(error) => Err(error.about(&topic, Some(partition))),
        })
    }
}

/// From how many responses to fetches a [`Records`] may come.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Responses {
    One,
    Many,
}

/// The chunks in a [`Records`]: their number, their size, and the size of their responses.
struct Taken {
    chunks: usize,
    chunk_bytes: usize,
    response_bytes: usize,
}

/// Polls once. `None` if the result is not ready.
pub(super) fn if_ready<T>(
    poll: impl FnOnce(&mut Context<'_>) -> Poll<Result<T, Error>>,
) -> Result<Option<T>, Error> {
    match poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(ready) => ready.map(Some),
        Poll::Pending => Ok(None),
    }
}

/// Waits for a result with the client's timer. `None` after the timeout.
pub(super) async fn within<T>(
    kafka: Kafka,
    timeout: Duration,
    result: impl Future<Output = Result<T, Error>>,
) -> Result<Option<T>, Error> {
    let runtime = &kafka.running()?.runtime;
    let timer = async {
        runtime.sleep_until(Instant::now().checked_add(timeout)?).await;
        Some(())
    };
    tokio::select! {
        biased;
        result = result => result.map(Some),
        Some(()) = timer => Ok(None),
    }
}

/// A stream of records. It only ends after an error of kind `Closed`.
impl Stream for Consumer {
    type Item = Result<Record, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let next = ready!(self.poll_recv(context));
        self.is_over = next.as_ref().is_err_and(|error| error.kind() == ErrorKind::Closed);
        Poll::Ready(Some(next))
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.shared.state.lock().is_closed = true;
        self.shared.changed.notify_one();
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topics: BTreeSet<Arc<str>> = self.assignment().into_iter().map(|(topic, _)| topic).collect();
        f.debug_struct("Consumer").field("topics", &topics).finish_non_exhaustive()
    }
}

/// A number that keeps the connections of a consumer apart from those of all others.
pub(super) fn next_number() -> u64 {
    static NUMBERS: AtomicU64 = AtomicU64::new(0);
    NUMBERS.fetch_add(1, Ordering::Relaxed)
}
