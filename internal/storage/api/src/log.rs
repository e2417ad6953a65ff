//! Partition logs: appends that return tickets, and reads that return pieces.
//!
//! Every implementation keeps these invariants:
//! - The offsets of a log are dense, until compaction removes records.
//! - A record can be read only once it is durable.
//! - A ticket reports success only once its batch is durable.
//! - The high watermark never goes back.
//! - A batch and its [view batch](Produced::order_view) become durable together.

use std::{
    any::Any,
    fmt,
    future::Future,
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_records::{
    BatchHeader, BatchMut, LeaderEpoch, LogId, Offset, ProducerEpoch, Sequence, TimestampMs,
};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

use crate::{
    ARRIVALS_PER_RETENTION, AbortedSearch, BuiltIn, BuiltInHolds, Compaction, DeletionNotes, DiskFile,
    LogMemory, LogTraffic, OpenTransaction, Tiering, Tiers,
};

const UNLIMITED: Offset = Offset(i64::MAX);

/// The settings of a topic that its logs use.
#[derive(Clone, Debug, PartialEq)]
pub struct LogSettings {
    /// The topic and the partition, for messages. Empty if they are unknown.
    pub name: Arc<str>,
    /// `segment.bytes`: a segment is closed before it would grow beyond this size.
    pub segment_bytes: u32,
    /// `segment.ms`: a segment whose first record is older than this is closed at the next append. The age is
    /// based on record timestamps.
    pub segment_age: Duration,
    /// `index.interval.bytes`: the distance between two entries of the offset index.
    pub index_interval_bytes: u32,
    /// `retention.bytes`: the oldest segments are deleted if the remaining ones still hold at least this many
    /// bytes. `None` means no limit.
    pub retention_bytes: Option<u64>,
    /// `retention.ms`: segments whose newest record is older than this are deleted. `None` means no limit.
    pub retention_age: Option<Duration>,
    pub built_in: BuiltIn,
    /// Retention and compaction keep the records from this offset on, because the broker has yet to pass them on. [`Log::release_before`] moves it.
    pub kept_from: Option<Offset>,
    /// Whether old records may be deleted to keep the disk from filling up: `cleanup.policy` has `delete`.
    pub is_expendable: bool,
    /// Set if `cleanup.policy` has `compact`, and [in the view](Self::for_view) of such a topic.
    pub compaction: Option<Compaction>,
    /// Set if `remote.storage.enable` is true. A compacted log is never tiered.
    pub tiering: Option<Tiering>,
}

impl LogSettings {
    /// Lets the log of a view apply the tombstones of its topic, which has this compaction. A round needs all segments on the
    /// disk, so a tiered view keeps its records.
    pub fn for_view(self, of_topic: Option<Compaction>) -> Self {
        Self { compaction: of_topic.filter(|_| self.tiering.is_none()).map(Compaction::of_view), ..self }
    }

    /// The offset before which `retention.ms` may delete records.
    pub fn expirable_end(&self, notes: &DeletionNotes) -> Offset {
        let BuiltInHolds { young, awaited } = notes.built_in_holds();
        if self.built_in.retention { young.min(awaited) } else { UNLIMITED }
    }

    /// The same if space is so short that readers cannot have their records.
    pub fn expirable_end_without_readers(&self, notes: &DeletionNotes) -> Offset {
        if self.built_in.retention { notes.built_in_holds().young } else { UNLIMITED }
    }

    /// The offset before which compaction may remove tombstones.
    pub fn tombstones_end(&self, notes: &DeletionNotes) -> Offset {
        if self.built_in.tombstones { notes.built_in_holds().awaited } else { UNLIMITED }
    }

    /// How much later than its timestamp says a record may expire, because arrivals are not exact.
    pub fn arrival_delay(&self) -> Duration {
        self.retention_age.filter(|_| self.built_in.retention).unwrap_or_default() / ARRIVALS_PER_RETENTION
    }

    /// The offset before which compaction may remove records.
    pub fn cleanable_end(&self, last_stable: Offset) -> Offset {
        self.kept_from.map_or(last_stable, |kept| kept.min(last_stable))
    }
}

impl Default for LogSettings {
    /// Kafka's defaults, except that nothing is deleted. A recovered log has these settings until its topic is
    /// known.
    fn default() -> Self {
        Self {
            name: Arc::default(),
            segment_bytes: 1 << 30,
            segment_age: Duration::from_secs(7 * 24 * 3600),
            index_interval_bytes: 4096,
            retention_bytes: None,
            retention_age: None,
            built_in: BuiltIn::default(),
            kept_from: None,
            is_expendable: false,
            compaction: None,
            tiering: None,
        }
    }
}

impl LogSettings {
    /// The settings that limit what the log keeps, for messages.
    pub fn retention_names(&self) -> &'static str {
        match (self.retention_age, self.retention_bytes) {
            (Some(_), Some(_)) => "retention.ms or retention.bytes",
            (None, Some(_)) => "retention.bytes",
            (_, None) => "retention.ms",
        }
    }
}

pub fn deletion_notes(log: &dyn Log) -> &DeletionNotes {
    DeletionNotes::in_traffic(log.traffic())
}

/// Logs that a partition's records at these offsets were deleted, if there were any.
pub fn log_deletion(partition: &str, deleted: Range<Offset>, cause: &str) {
    if !deleted.is_empty() {
        let offsets = deleted.end.0 - deleted.start.0;
        tracing::info!(
            offsets,
            "{partition}: deleted the records before offset {}, because of {cause}",
            deleted.end
        );
    }
}

/// A record batch that has been checked and can be appended.
#[derive(Clone, Debug)]
pub struct Produced {
    /// The whole batch, as received.
    pub bytes: Bytes,
    pub header: BatchHeader,
    /// How to change its timestamps.
    pub stamp: Stamp,
    /// In an ordered topic, the log of its view. It gets a *view batch*: a copy without the sequence, because the
    /// sequences of different partitions would collide. A refused or duplicate batch gets no view batch.
    ///
    /// The view batches have the order in which the storage has placed their batches. The ticket completes when both are readable.
    pub order_view: Option<Arc<dyn Log>>,
}

impl Produced {
    /// Checks the size of the batch. It shares `limit` with its view batch.
    ///
    /// # Errors
    /// [`AppendError::TooLarge`].
    pub fn check_size(&self, limit: usize) -> Result<(), AppendError> {
        let bytes = self.bytes.len();
        let limit = if self.order_view.is_some() { limit / 2 } else { limit };
        if bytes > limit { Err(AppendError::TooLarge { bytes, limit }) } else { Ok(()) }
    }
}

/// How an append changes a batch's timestamps. It also assigns the offsets, except to a copy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Stamp {
    /// They stay as they are.
    Keep,
    /// All records get this time (`message.timestamp.type=LogAppendTime`).
    AppendTime(TimestampMs),
    /// The header gets this maximum timestamp, because it differs from the actual maximum of the records.
    MaxTimestamp(TimestampMs),
    /// The batch comes from another log, and keeps its timestamps and offsets. [`Copies`](crate::Copies) has the rule.
    Copy {
        /// Whether it is the first of its request. The others must follow a copy.
        is_first: bool,
    },
}

impl Stamp {
    /// The time of the append, if the records get it.
    pub fn append_time(self) -> Option<TimestampMs> {
        match self {
            Self::AppendTime(time) => Some(time),
            Self::Keep | Self::MaxTimestamp(_) | Self::Copy { .. } => None,
        }
    }

    /// Applies the change to a batch that has been checked.
    pub fn apply(self, batch: &mut BatchMut<'_>) {
        match self {
            Self::Keep | Self::Copy { .. } => {}
            Self::AppendTime(time) => batch.set_append_time(time),
            Self::MaxTimestamp(time) => batch.set_max_timestamp(time),
        }
    }
}

/// The result of a successful, durable append.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Appended {
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The log start offset at that time.
    pub log_start: Offset,
    /// The time of the append, if the batch has it.
    pub append_time: Option<TimestampMs>,
    /// Whether the batch was already in the log, because an idempotent producer sent it again.
    pub duplicate: bool,
}

/// The reasons why a batch was not appended. The log then contains no part of it, except for
/// [`Failed`](Self::Failed), [`Moved`](Self::Moved) and [`NotCopied`](Self::NotCopied): in those cases it is unknown.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum AppendError {
    /// The batch of an idempotent producer does not follow its previous batch.
    #[error("producer {producer} sent sequence {got}, but {expected} was expected")]
    OutOfOrderSequence { producer: i64, expected: Sequence, got: Sequence },
    /// A copy does not continue the log.
    #[error("the batch at offset {offset} does not continue the partition, which ends at {end}")]
    Misplaced {
        /// The first offset of the batch.
        offset: Offset,
        end: Offset,
    },
    /// A newer instance of the producer has written to this log.
    #[error("producer {producer} sent epoch {got}, but epoch {current} has written here")]
    StaleProducerEpoch {
        producer: i64,
        /// The newest epoch that has written.
        current: ProducerEpoch,
        got: ProducerEpoch,
    },
    /// The batch is not transactional, but its producer has an open transaction in this log.
    #[error("the producer has an open transaction, so its batches must be transactional")]
    InTransaction,
    /// The batch is transactional, but no open transaction of its producer has this log.
    #[error("the partition was not added to the transaction, or the transaction has ended")]
    NotInTransaction,
    /// The batch has not reached the log's leader. It can be sent again, even without idempotence.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The log's leader has changed, or does not answer.
    #[error("this broker does not lead the partition")]
    Moved,
    /// The batch is on the disk, but its upload has failed (`durability = "bucket"`). It becomes visible with the next upload, unless
    /// another machine takes over first.
    #[error("the upload to the bucket has failed; the records may still be stored")]
    NotCopied(Appended),
    /// The batch would have to wait for a bucket that does not answer.
    #[error("the bucket does not take uploads at the moment")]
    Unavailable,
    /// The disk is full. Writes succeed again as soon as there is free space.
    #[error("the disk of the data directory is full")]
    DiskFull,
    /// Writes succeed again when the topic's readers have caught up.
    #[error(
        "the disk has reached log.retention.disk.percent, and a group or a queue has not read the topic's records yet"
    )]
    Backlog,
    /// Writes succeed again when the provider or the operator allows them.
    #[error("the cluster's database is read-only, perhaps because its disk is almost full")]
    ReadOnly,
    /// Writes succeed again if the topic stays. The log may have the batch.
    #[error("the topic is being deleted or emptied; the records may be stored")]
    Closed,
    #[error("the partition has been deleted")]
    Deleted,
    /// The batch is too large for the store.
    #[error("a batch of {bytes} bytes is too large: memory.budget limits batches to {limit} bytes")]
    TooLarge {
        bytes: usize,
        /// The maximum size.
        limit: usize,
    },
    /// The store has stopped. It is unknown whether the batch is durable.
    #[error("storage has stopped: {0}")]
    Failed(Arc<str>),
}

/// The first and last offsets that a reader can see.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LogBounds {
    /// The first readable offset.
    pub log_start: Offset,
    /// The offset after the last durable record.
    pub high_watermark: Offset,
    /// The first offset of the oldest open transaction, or else the high watermark. Never before the log start.
    pub last_stable: Offset,
    /// The leader epoch of the last record; [`LeaderEpoch::NONE`] if the log never had one.
    pub leader_epoch: LeaderEpoch,
}

/// A request to read from a log.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    /// The first offset to read. The whole batch that contains it is returned, or the next one after a gap.
    pub offset: Offset,
    /// The maximum number of bytes to return. The last batch may be cut off.
    pub max_bytes: usize,
    /// Whether to return the whole first batch even if it is larger than `max_bytes`.
    pub at_least_one: bool,
    /// The start of a batch at which the read stops, as if the log ended there.
    pub end: Offset,
}

impl ReadRequest {
    /// Reads up to the high watermark, and returns at least one batch.
    pub fn new(offset: Offset, max_bytes: usize) -> Self {
        Self { offset, max_bytes, at_least_one: true, end: Offset(i64::MAX) }
    }
}

/// A part of a file that can be sent unchanged.
#[derive(Clone, Debug)]
pub struct FileRange {
    /// The file. As long as this is held, the bytes remain available, even if the file is deleted.
    pub file: Arc<dyn DiskFile>,
    /// The position where the range begins.
    pub at: u64,
    pub len: u32,
}

/// Consecutive bytes of a log.
#[derive(Clone, Debug)]
pub enum ReadPiece {
    Memory(Bytes),
    /// A range of a file whose pages are in memory and whose batches have been checked.
    File(FileRange),
}

impl ReadPiece {
    /// The length in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(range) => range.len as usize,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Fills a buffer with the bytes of consecutive pieces, after the first `skip`. This blocks while it reads from files.
    pub fn copy(pieces: &[Self], mut skip: usize, mut buffer: &mut [u8]) -> Result<(), ReadError> {
        for piece in pieces {
            let at = skip.min(piece.len());
            let len = (piece.len() - at).min(buffer.len());
            let part;
            ((part, buffer), skip) = (buffer.split_at_mut(len), skip - at);
            match piece {
                _ if len == 0 => {}
                Self::Memory(piece) => part.copy_from_slice(&piece[at..at + len]),
                Self::File(range) => match range.file.read_at(part, range.at + at as u64) {
                    Ok(read) if read == len => {}
                    Ok(_) => return Err(ReadError::Failed("a segment ends too early".into())),
                    Err(error) => return Err(ReadError::Failed(error.to_string().into())),
                },
            }
        }
        Ok(())
    }
}

/// Where a read began, for [`Log::read_again`].
#[derive(Clone, Debug)]
pub struct ReadOrigin {
    /// The offset that led to the first batch.
    pub offset: Offset,
    /// Keeps the bytes available if compaction replaces them. Only the log knows its type.
    pub source: Option<Arc<dyn Any + Send + Sync>>,
}

impl From<Offset> for ReadOrigin {
    fn from(offset: Offset) -> Self {
        Self { offset, source: None }
    }
}

/// The result of a read.
#[derive(Clone, Debug)]
pub struct Read {
    /// The bounds of the log at that time.
    pub bounds: LogBounds,
    /// Consecutive record batches. Empty at the high watermark.
    pub pieces: Vec<ReadPiece>,
    /// Whether there are more records before the end. This may also be true if there are none. A
    /// reader that only waits for new records while this is false misses nothing.
    pub more: bool,
    /// Where the pieces begin.
    pub origin: ReadOrigin,
    /// See [`PartialRead`].
    continues_at: Option<Offset>,
}

/// A storage may end a read early, to limit its memory or its time, or because the next records are in another place.
pub trait PartialRead {
    /// Set if the pieces end with a whole batch, and a read from this offset should fill the rest of the requested bytes.
    fn continues_at(&self) -> Option<Offset>;

    fn continued_at(self, offset: Option<Offset>) -> Self;
}

impl PartialRead for Read {
    fn continues_at(&self) -> Option<Offset> {
        self.continues_at
    }

    fn continued_at(self, offset: Option<Offset>) -> Self {
        Self { continues_at: offset, ..self }
    }
}

impl Read {
    pub fn new(bounds: LogBounds, pieces: Vec<ReadPiece>, more: bool, origin: ReadOrigin) -> Self {
        Self { bounds, pieces, more, origin, continues_at: None }
    }

    /// Copies the bytes that it shares with the storage. Call this before a job queues behind writers, which may hold the
    /// workers until the storage has memory for their batches.
    pub fn release_arena(&mut self) {
        for piece in &mut self.pieces {
            if let ReadPiece::Memory(bytes) = piece
                && !bytes.is_unique()
            {
                *bytes = Bytes::copy_from_slice(bytes);
            }
        }
    }

    /// The length of all pieces together, in bytes.
    pub fn bytes(&self) -> usize {
        self.pieces.iter().map(ReadPiece::len).sum()
    }

    /// Up to `most` bytes of the pieces, in one buffer. This blocks while it reads from files.
    pub fn load(&self, most: usize) -> Result<Bytes, ReadError> {
        if let [ReadPiece::Memory(only)] = &self.pieces[..] {
            return Ok(only.slice(..only.len().min(most)));
        }
        let mut bytes = vec![0; self.bytes().min(most)];
        ReadPiece::copy(&self.pieces, 0, &mut bytes)?;
        Ok(bytes.into())
    }
}

/// The reasons why a read failed.
#[derive(Clone, Debug, Error)]
pub enum ReadError {
    /// The offset is before the log start or after the high watermark.
    #[error("offset {offset} is outside of [{}, {}]", bounds.log_start, bounds.high_watermark)]
    OutOfRange { offset: Offset, bounds: LogBounds },
    #[error("the log is damaged at offset {offset}: {detail}")]
    Damaged {
        /// The first offset that cannot be read.
        offset: Offset,
        /// The file, the position and the problem.
        detail: Arc<str>,
    },
    #[error("the partition has been deleted")]
    Deleted,
    /// This broker does not lead the log.
    #[error("this broker does not lead the partition")]
    Moved,
    #[error("reading failed: {0}")]
    Failed(Arc<str>),
}

/// The answer to OffsetForLeaderEpoch (KIP-320): the largest epoch that is not above the requested one, and
/// its end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct EpochEnd {
    pub epoch: LeaderEpoch,
    /// The offset after its last record.
    pub end_offset: Offset,
}

/// A search for a record by its timestamp.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TimeQuery {
    /// The first record whose timestamp is this or later.
    AtOrAfter(TimestampMs),
    /// The first of the records that have the greatest timestamp.
    Greatest,
}

/// A record that was found by its timestamp.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FoundRecord {
    pub offset: Offset,
    pub timestamp: TimestampMs,
    pub leader_epoch: LeaderEpoch,
}

/// A boxed future that borrows nothing.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The log of a partition, for readers on any thread.
pub trait Log: Any + fmt::Debug + Send + Sync {
    /// Its id. It is never used for another log.
    fn id(&self) -> LogId;

    /// Its topic and partition, for messages. Before its topic is opened, it is named by its id.
    fn name(&self) -> Arc<str>;

    /// Its current bounds. All offsets are -1 if this broker neither leads nor [follows](crate::Cluster::follow) it.
    fn bounds(&self) -> LogBounds;

    /// The length of its records in bytes.
    fn size(&self) -> u64;

    /// Where its records are. `None` unless the storage is a data directory.
    fn tiers(&self) -> Option<Tiers> {
        None
    }

    /// Its size without the segments that are only in a single broker's bucket.
    fn local_size(&self) -> u64 {
        self.size().saturating_sub(self.tiers().map_or(0, |tiers| tiers.remote_bytes))
    }

    fn traffic(&self) -> &LogTraffic;

    fn memory(&self) -> LogMemory;

    /// Reads data that is in memory, without waiting. Returns `None` if the disk is needed.
    fn read_now(&self, request: ReadRequest) -> Result<Option<Read>, ReadError>;

    /// Reads data, from disk if necessary.
    fn read(self: Arc<Self>, request: ReadRequest) -> BoxFuture<Result<Read, ReadError>>;

    /// Announces a read that will follow soon, so that a slow store can begin several at once.
    fn prepare_read(&self, _request: ReadRequest) {}

    /// Reads bytes again that an earlier read returned and that were dropped since. Returns up to `len`
    /// bytes, beginning `skip` bytes after its origin, and always at least one.
    ///
    /// # Errors
    /// See [`ReadError`]. Retention or compaction may have removed the bytes in the meantime.
    fn read_again(
        self: Arc<Self>,
        origin: ReadOrigin,
        skip: u64,
        len: usize,
    ) -> BoxFuture<Result<Bytes, ReadError>>;

    /// Makes an origin keep no deleted or replaced file open. [`read_again`](Self::read_again) then works only while the log still
    /// has the same bytes.
    fn release_files(&self, _origin: &mut ReadOrigin) {}

    /// Finds the largest known epoch that is not above this one, and its end. An epoch older than all known
    /// ones ended where the first known one began. `None` if no epoch is known, or if this one is newer than
    /// all known ones.
    fn end_of_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEnd>;

    /// Finds a record by its timestamp. `None` if there is no such record. Records without a timestamp are
    /// never found.
    fn find_by_time(self: Arc<Self>, wanted: TimeQuery) -> BoxFuture<Result<Option<FoundRecord>, ReadError>>;

    /// The first offset of each segment, oldest first, with the greatest timestamp in it. A segment without
    /// timestamps has the time of its last write. An empty log has no segments.
    fn segments(self: Arc<Self>) -> BoxFuture<Result<Vec<(Offset, TimestampMs)>, ReadError>>;

    /// The open transactions, sorted by producer id.
    fn open_transactions(&self) -> Vec<OpenTransaction>;

    /// Completes a search for aborted transactions. Its range must end at the last stable offset or earlier.
    fn find_aborted(self: Arc<Self>, search: AbortedSearch) -> BoxFuture<Result<AbortedSearch, ReadError>>;

    fn is_deleted(&self) -> bool;

    /// Reports each advance of the high watermark, a deletion and a move to the appender with this number. Events
    /// before this call are not reported, so the caller must check [`bounds`](Self::bounds) and
    /// [`is_deleted`](Self::is_deleted) afterwards.
    fn watch(&self, appender: usize);

    /// Ends a [`watch`](Self::watch).
    fn unwatch(&self, appender: usize);

    /// Replaces the settings, beginning with the next append.
    fn set_settings(&self, settings: LogSettings);

    /// Moves [`LogSettings::kept_from`], if that is set. A log without retention ignores this.
    fn release_before(&self, _offset: Offset) {}
}

impl dyn Log {
    /// Reads from memory if the data is there, and from disk otherwise.
    pub async fn read_now_or_later(self: &Arc<Self>, request: ReadRequest) -> Result<Read, ReadError> {
        match self.read_now(request)? {
            Some(read) => Ok(read),
            None => self.clone().read(request).await,
        }
    }

    /// Converts the log to the concrete type of its storage.
    ///
    /// # Panics
    /// If another kind of storage has opened the log.
    pub fn downcast<L: Log>(self: Arc<Self>) -> Arc<L> {
        let log: Arc<dyn Any + Send + Sync> = self;
        log.downcast().expect("a storage gets only logs that it has opened")
    }
}

/// The sending half of a [`Ticket`].
pub type TicketSender = oneshot::Sender<Result<Appended, AppendError>>;

/// The future result of an append. Tickets complete in the order of the appends.
#[derive(Debug)]
pub struct Ticket {
    receiver: oneshot::Receiver<Result<Appended, AppendError>>,
    /// See [`unless_closed`](Self::unless_closed).
    log: Option<Arc<dyn Log>>,
}

impl Ticket {
    /// A ticket and its sender. If the sender is dropped, the ticket returns [`AppendError::Failed`].
    pub fn new() -> (TicketSender, Self) {
        let (sender, receiver) = oneshot::channel();
        (sender, Self { receiver, log: None })
    }

    /// A ticket that succeeds at once, without an offset.
    pub fn nothing_appended() -> Self {
        let none = Offset(-1);
        Self::done(Ok(Appended { base_offset: none, log_start: none, append_time: None, duplicate: false }))
    }

    /// A ticket that has its result already.
    pub fn done(result: Result<Appended, AppendError>) -> Self {
        let (sender, ticket) = Self::new();
        let _ = sender.send(result);
        ticket
    }

    /// Makes the ticket fail while this log is [closed](DeletionNotes::close), even if the log has taken the batch. So a closed log
    /// already has each batch that will be acknowledged.
    pub fn unless_closed(self, log: Arc<dyn Log>) -> Self {
        Self { log: Some(log), ..self }
    }

    /// Whether [`now`](Self::now) would return a result.
    pub fn is_done(&self) -> bool {
        !self.receiver.is_empty()
    }

    /// The result, if it is known already.
    pub fn now(mut self) -> Option<Result<Appended, AppendError>> {
        let answer = self.receiver.try_recv().ok()?;
        Some(self.checked(answer))
    }

    fn checked(&self, answer: Result<Appended, AppendError>) -> Result<Appended, AppendError> {
        let is_closed = self.log.as_deref().is_some_and(|log| deletion_notes(log).is_closed());
        if is_closed { answer.and(Err(AppendError::Closed)) } else { answer }
    }
}

impl Future for Ticket {
    type Output = Result<Appended, AppendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(match ready!(Pin::new(&mut self.receiver).poll(context)) {
            Ok(answer) => self.checked(answer),
            Err(_) => Err(AppendError::Failed("it was shut down before the append was durable".into())),
        })
    }
}

/// The results of one commit for one thread.
#[derive(Debug, Default)]
pub struct Delivery {
    /// The tickets of this thread's appends, with their results.
    pub answers: Vec<(TicketSender, Result<Appended, AppendError>)>,
    /// The watched logs whose high watermark has advanced or which were deleted.
    pub advanced: Vec<LogId>,
}

/// Receives the [`Delivery`] of each commit that concerns a thread.
pub type DeliveryReceiver = mpsc::UnboundedReceiver<Delivery>;

/// When a broker passes a producer's batch on to the leader of its log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Relaying {
    /// The producer looks for the leader itself.
    Never,
    /// While the producer's metadata may be older than the last change of leader.
    AfterMove,
    /// The producer may take this broker for the leader of all partitions.
    Always,
    /// The same, and the broker itself repeats a batch whose outcome is unknown. The batch must have a sequence.
    UntilStored,
}

/// The interface through which a thread appends. Appends through one appender keep their order, except that a batch without a
/// producer id may overtake the first batch of a transaction.
#[async_trait]
pub trait Appender: Send + Sync {
    /// The number that identifies this appender to logs.
    fn number(&self) -> usize;

    /// Whether [`ready`](Self::ready) is known to return at once. Unlike that call, this one allocates nothing.
    fn is_ready(&self, _bytes: usize) -> bool {
        false
    }

    /// Waits until there is space for `bytes` more. This limit is soft: an append succeeds even without
    /// waiting.
    async fn ready(&self, bytes: usize);

    /// Appends a batch without waiting. The returned ticket completes when the batch is durable.
    fn append(&self, log: Arc<dyn Log>, batch: Produced) -> Ticket;

    /// Like [`append`](Self::append), but relays the batch if another broker leads the log.
    fn append_anywhere(&self, log: Arc<dyn Log>, batch: Produced) -> Ticket {
        self.append(log, batch)
    }

    /// Like [`append`](Self::append), but the batch waits briefly while its log moves to another broker.
    fn append_across_moves(&self, log: Arc<dyn Log>, batch: Produced, _relaying: Relaying) -> Ticket {
        self.append(log, batch)
    }

    /// A task for the appending thread. It wakes the storage when that thread has appended all requests that it has read,
    /// so that they share a commit. Without it, each append wakes the storage.
    fn wake_task(&self) -> Option<BoxFuture<()>> {
        None
    }
}
