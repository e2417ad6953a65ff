//! A partition's log on this machine: its state in memory, and the lock around that state.

mod cache_allowance;
mod damage;
mod epochs;
mod invariants;
mod lease;
mod read;
mod state;
mod unsorted_rest;
mod view;

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{
    AbortedSearch, BoxFuture, EpochEnd, FoundRecord, Log, LogBounds, LogMemory, LogSettings, LogTraffic,
    OpenTransaction, Read, ReadError, ReadOrigin, ReadPiece, ReadRequest, Tiering, Tiers, TimeQuery,
    Watchers,
};
use parking_lot::{Mutex, MutexGuard};

pub(crate) use self::{
    cache_allowance::CacheAllowance,
    damage::{DamagedFile, DamagedRange, ENTRIES_MAX, KnownDamage, WAL_FILES, wal_file_name},
    invariants::check_offsets,
    lease::{Lease, Padding, WriteLock},
    read::{
        CopyRead, LogFile, Readers, RemoteLink, fill_run, load, note_flushed_damage, open_run, read_batch,
        read_blocks,
    },
    unsorted_rest::UnsortedRest,
    view::{Location, LogEnd, TAIL_ENTRY_COST, TailEntry},
};
pub use self::{epochs::Epochs, read::read_sealed, view::LogView};
use self::{lease::SegmentLocks, state::LogState};
use crate::segment::Segment;

/// About how much memory the name of a log and its entries in the tables of the store take.
const LISTED_BYTES: usize = 96;
/// About how much memory a segment takes, with its part of the checkpoint.
const SEGMENT_BYTES: usize = 512;
/// The same for a tiered log, with the entries for the files in the bucket.
const TIERED_SEGMENT_BYTES: usize = 1024;

/// A log on local disk.
pub struct LocalLog {
    id: LogId,
    pub(crate) state: LogState,
    settings: Mutex<LogSettings>,
    /// Whether the topic's settings are known.
    has_settings: AtomicBool,
    /// One bit for each appender that watches the high watermark.
    watchers: Watchers,
    /// Whether the log is in the flusher's queue.
    queued: AtomicBool,
    deleted: AtomicBool,
    /// The base offset and the file of the unsorted batch that was read last. A consumer's next lookup begins there.
    last_sealed: Mutex<(Offset, u64)>,
    /// The length of the batches of at least a block that wait for their commit.
    pub(crate) uncommitted_bytes: AtomicUsize,
    locks: SegmentLocks,
    readers: Arc<Readers>,
    traffic: LogTraffic,
}

impl LocalLog {
    pub(crate) fn new(id: LogId, view: LogView, settings: LogSettings, readers: Arc<Readers>) -> Self {
        Self {
            id,
            state: LogState::new(id, view),
            settings: Mutex::new(settings),
            has_settings: AtomicBool::new(false),
            watchers: Watchers::default(),
            queued: AtomicBool::new(false),
            deleted: AtomicBool::new(false),
            last_sealed: Mutex::new((Offset::ZERO, 0)),
            uncommitted_bytes: AtomicUsize::new(0),
            locks: SegmentLocks::default(),
            traffic: LogTraffic::default(),
            readers,
        }
    }

    /// Reads the state under its lock. `read` must be short and must not wait.
    pub(crate) fn view<T>(&self, read: impl FnOnce(&LogView) -> T) -> T {
        self.state.read(read)
    }

    /// The offset after the last batch on the disk. Readers may not see that far yet.
    pub(crate) fn stored_end(&self) -> Offset {
        self.view(|view| view.high_watermark)
    }

    /// The segment that begins at this offset.
    pub(crate) fn segment_at(&self, base: Offset) -> Option<Arc<Segment>> {
        self.view(|view| {
            Some(view.segments[view.segments.binary_search_by_key(&base, |it| it.base()).ok()?].clone())
        })
    }

    pub(crate) fn known_damage(&self) -> &KnownDamage {
        &self.readers.damage
    }

    /// The current settings.
    pub(crate) fn settings(&self) -> LogSettings {
        self.settings.lock().clone()
    }

    pub(crate) fn tiering(&self) -> Option<Tiering> {
        self.settings.lock().tiering
    }

    /// Whether the topic is compacted.
    pub(crate) fn is_compacted(&self) -> bool {
        self.settings.lock().compaction.is_some()
    }

    /// Whether the topic's settings are known.
    pub(crate) fn has_settings(&self) -> bool {
        self.has_settings.load(Ordering::Acquire)
    }

    /// One bit for each appender that watches the high watermark.
    pub(crate) fn watchers(&self) -> u64 {
        self.watchers.bits()
    }

    /// Marks the log as deleted.
    pub(crate) fn delete(&self) {
        self.deleted.store(true, Ordering::SeqCst);
    }

    /// Counts a write to its segments, and returns whether that should go through the page cache. A consumer that waits for
    /// this log must not read from the disk because another log has used up the [allowance](cache_allowance).
    pub(crate) fn caches_write(&self, bytes: u64) -> bool {
        self.readers.allowance.spend(bytes, self.readers.clock.monotonic()) || self.watchers() != 0
    }

    /// The allowance of the whole store.
    pub(crate) fn allowance(&self) -> &CacheAllowance {
        &self.readers.allowance
    }

    /// Refills the allowance after a read at `offset`. A consumer that keeps up with a flood reads from the arena, and gains
    /// nothing from cached commits.
    fn count_read(&self, offset: Offset, read: &Read) {
        if read.bytes() > 0 && !self.view(|view| view.follows_postponed(offset)) {
            self.readers.allowance.refill(read.bytes() as u64);
        }
    }

    /// Where the next batch will probably begin in the active segment.
    pub(crate) fn expected_position(&self) -> u64 {
        let committed = self.view(|view| view.active.map_or(0, |active| active.len) + view.unflushed_bytes());
        committed.wrapping_add(self.uncommitted_bytes.load(Ordering::Relaxed) as u64)
    }

    /// Marks the log as queued for the flusher. Returns `false` if it already was.
    pub(crate) fn queue(&self) -> bool {
        !self.queued.load(Ordering::Relaxed) && !self.queued.swap(true, Ordering::AcqRel)
    }

    /// Marks the log as taken from the flusher's queue.
    pub(crate) fn unqueue(&self) {
        self.queued.store(false, Ordering::Release);
    }
}

impl fmt::Debug for LocalLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalLog").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Log for LocalLog {
    fn id(&self) -> LogId {
        self.id
    }

    fn bounds(&self) -> LogBounds {
        self.view(LogView::bounds)
    }

    fn name(&self) -> Arc<str> {
        let name = self.settings.lock().name.clone();
        if name.is_empty() { format!("log {}", self.id.0).into() } else { name }
    }

    fn size(&self) -> u64 {
        self.view(|view| view.size())
    }

    fn local_size(&self) -> u64 {
        self.view(|view| view.local_segment_bytes() + view.unflushed_bytes())
    }

    fn tiers(&self) -> Option<Tiers> {
        let is_tiered = self.tiering().is_some();
        Some(self.view(|view| view.tiers(is_tiered)))
    }

    fn traffic(&self) -> &LogTraffic {
        &self.traffic
    }

    fn memory(&self) -> LogMemory {
        let segment_bytes = if self.tiering().is_some() { TIERED_SEGMENT_BYTES } else { SEGMENT_BYTES };
        self.view(|view| {
            let lists = view.tail.capacity() * TAIL_ENTRY_COST + view.segments.len() * segment_bytes;
            let first = view.tail.partition_point(|entry| entry.next <= view.postponed_end);
            let records = view.tail.range(first..).flat_map(|entry| &entry.bytes).map(Bytes::len).sum();
            LogMemory { state: size_of::<Self>() + LISTED_BYTES + lists, records }
        })
    }

    fn read_now(&self, request: ReadRequest) -> Result<Option<Read>, ReadError> {
        Ok(self.readers.read_now(self, request)?.inspect(|read| self.count_read(request.offset, read)))
    }

    fn read(self: Arc<Self>, request: ReadRequest) -> BoxFuture<Result<Read, ReadError>> {
        let copied = |read: &Read| {
            read.pieces.iter().filter(|it| matches!(it, ReadPiece::Memory(_))).map(ReadPiece::len).sum()
        };
        let read = move |readers: &Readers, log: &Self| {
            readers.read_blocking(log, request).inspect(|read| log.count_read(request.offset, read))
        };
        self.copy_on_reader_thread(read, copied)
    }

    fn prepare_read(&self, request: ReadRequest) {
        self.readers.prepare_remote(self, request);
    }

    fn read_again(
        self: Arc<Self>,
        origin: ReadOrigin,
        skip: u64,
        len: usize,
    ) -> BoxFuture<Result<Bytes, ReadError>> {
        self.on_reader_thread(move |readers, log| readers.read_again_blocking(log, origin.clone(), skip, len))
    }

    fn release_files(&self, origin: &mut ReadOrigin) {
        read::release_files(origin);
    }

    fn end_of_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        self.view(|view| view.epochs.end_of(epoch, view.bounds().high_watermark))
    }

    fn find_by_time(self: Arc<Self>, wanted: TimeQuery) -> BoxFuture<Result<Option<FoundRecord>, ReadError>> {
        self.on_reader_thread(move |readers, log| readers.find_by_time(log, wanted))
    }

    fn segments(self: Arc<Self>) -> BoxFuture<Result<Vec<(Offset, TimestampMs)>, ReadError>> {
        self.on_reader_thread(move |readers, log| readers.segments(log))
    }

    fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.view(|view| view.transactions.open.iter().collect())
    }

    fn find_aborted(
        self: Arc<Self>,
        mut search: AbortedSearch,
    ) -> BoxFuture<Result<AbortedSearch, ReadError>> {
        let indexes = self.view(|view| view.search_aborted(&mut search));
        if indexes.is_empty() {
            return Box::pin(async { Ok(search) });
        }
        self.on_reader_thread(move |readers, log| readers.find_aborted(log, &indexes, search.clone()))
    }

    fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::SeqCst)
    }

    fn watch(&self, appender: usize) {
        self.watchers.add(appender);
    }

    fn unwatch(&self, appender: usize) {
        self.watchers.remove(appender);
    }

    fn release_before(&self, offset: Offset) {
        self.settings.lock().kept_from.iter_mut().for_each(|it| *it = offset);
    }

    fn set_settings(&self, settings: LogSettings) {
        *self.settings.lock() = settings;
        self.has_settings.store(true, Ordering::Release);
    }
}

/// The logs of a store.
#[derive(Clone, Default)]
pub(crate) struct Logs(Arc<Mutex<HashMap<LogId, Arc<LocalLog>>>>);

impl Logs {
    pub(crate) fn lock(&self) -> MutexGuard<'_, HashMap<LogId, Arc<LocalLog>>> {
        self.0.lock()
    }

    /// Includes the deleted logs whose files are not removed yet.
    pub(crate) fn all(&self) -> Vec<Arc<LocalLog>> {
        self.lock().values().cloned().collect()
    }

    /// The log with this id, unless it is deleted.
    pub(crate) fn live(&self, id: LogId) -> Option<Arc<LocalLog>> {
        self.lock().get(&id).filter(|log| !log.is_deleted()).cloned()
    }
}
