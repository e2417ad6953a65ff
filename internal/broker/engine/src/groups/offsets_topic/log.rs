//! The log of `__consumer_offsets`. No storage knows it, so it must never be passed to one for a change.
//!
//! A position before the log start is valid here. It comes from an earlier leader, and its reader continues at the start.

use std::{
    env, fmt,
    future::ready,
    process, ptr,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{
    AbortedSearch, BoxFuture, EpochEnd, FoundRecord, Log, LogBounds, LogMemory, LogSettings, LogTraffic,
    OpenTransaction, Read, ReadError, ReadOrigin, ReadPiece, ReadRequest, Shard, TimeQuery,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::{task::spawn_blocking, time::Instant};

use super::{
    extent::Extent,
    published::{CACHE_BYTES, FileError, Published, Selection},
};
use crate::{Env, metadata::internal_topics::OFFSETS_LOG};

/// A read builds its batches before its caller counts their memory, so it must be small.
const READ_BYTES_MAX: usize = 256 << 10;

pub(crate) struct OffsetsLog {
    env: Weak<Env>,
    extent: Mutex<Option<Extent>>,
    /// Only blocking threads use the records.
    published: Arc<tokio::sync::Mutex<Option<Published>>>,
    /// The epoch of the last scan, and the earliest time for the next one. A running scan holds the lock.
    pub(super) next_scan: Arc<tokio::sync::Mutex<Option<(LeaderEpoch, Instant)>>>,
    /// When a client last asked for records.
    pub(super) read_at: Mutex<Option<Instant>>,
    traffic: LogTraffic,
}

impl OffsetsLog {
    pub(crate) fn new(env: &Arc<Env>) -> Self {
        Self {
            env: Arc::downgrade(env),
            extent: Mutex::default(),
            published: Arc::default(),
            next_scan: Arc::default(),
            read_at: Mutex::default(),
            traffic: LogTraffic::default(),
        }
    }

    /// The offsets of the current epoch, if this broker leads the log.
    pub(super) fn extent(&self) -> Result<MappedMutexGuard<'_, Extent>, ReadError> {
        let epoch = self.env.upgrade().and_then(|env| env.ownership.epoch(Shard::of_log(OFFSETS_LOG)));
        // The records stay without an epoch, because a late lease may be renewed in the same one.
        let epoch = epoch.ok_or(ReadError::Moved)?;
        let mut extent = self.extent.lock();
        extent.take_if(|it| it.epoch < epoch);
        Ok(MutexGuard::map(extent, |it| it.get_or_insert_with(|| Extent::new(epoch))))
    }

    /// Changes the offsets of an epoch, unless a later one has begun.
    pub(super) fn change_extent(&self, epoch: LeaderEpoch, change: impl FnOnce(&mut Extent)) {
        if let Some(extent) = self.extent.lock().as_mut().filter(|it| it.epoch == epoch) {
            change(extent);
        }
    }

    /// Works with the records of an epoch on a blocking thread, and then shows the new ones to readers.
    pub(super) async fn with_records<T: Send + 'static>(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        work: impl FnOnce(&mut Published, Extent) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let log = self.clone();
        let mut slot = self.published.clone().lock_owned().await;
        let extent = Some(*self.extent()?).filter(|it| it.epoch == epoch).ok_or(ReadError::Moved)?;
        let run = move || {
            let published = match &mut *slot {
                Some(published) if published.epoch == epoch => published,
                other => other.insert(log.create_file(extent)?),
            };
            let outcome = work(published, extent);
            log.change_extent(epoch, |it| it.advance(published.offsets.end));
            outcome
        };
        spawn_blocking(run).await.map_err(|_| ReadError::Moved)?.map_err(|error| {
            ReadError::Failed(
                format!("the topic needs a temporary file in the data directory or in TMPDIR: {error}")
                    .into(),
            )
        })
    }

    fn create_file(&self, extent: Extent) -> Result<Published, FileError> {
        // One process can run several brokers.
        let name =
            format!("ottla-offsets-{}-{:x}-{}", process::id(), ptr::from_ref(self).addr(), extent.epoch.0);
        let data_dir = self.env.upgrade().and_then(|env| env.data_dir());
        let created = data_dir.and_then(|dir| Published::create(&dir.join(&name), extent).ok());
        created.map_or_else(|| Published::create(&env::temp_dir().join(name), extent), Ok)
    }

    async fn build(self: Arc<Self>, request: ReadRequest) -> Result<Read, ReadError> {
        let extent = *self.extent()?;
        let offset = request.offset;
        let bounds = extent.bounds();
        if !(Offset::ZERO..=bounds.high_watermark).contains(&offset) {
            return Err(ReadError::OutOfRange { offset, bounds });
        }
        let end = request.end.min(extent.readable);
        let space = request.max_bytes.min(READ_BYTES_MAX);
        let (bytes, selection) = self
            .with_records(extent.epoch, move |it, _| it.batches(offset..end, space, request.at_least_one))
            .await?;
        let pieces = Vec::from_iter((!bytes.is_empty()).then_some(ReadPiece::Memory(bytes)));
        let more = selection.offsets.end < end;
        Ok(Read::new(bounds, pieces, more, ReadOrigin { offset, source: Some(Arc::new(selection)) }))
    }

    async fn build_again(
        self: Arc<Self>,
        origin: ReadOrigin,
        skip: usize,
        len: usize,
    ) -> Result<Bytes, ReadError> {
        let gone = || ReadError::Failed("compaction has removed the records".into());
        let selection = origin.source.and_then(|it| it.downcast::<Selection>().ok()).ok_or_else(gone)?;
        let epoch = self.extent()?.epoch;
        let offsets = selection.offsets.clone();
        let (bytes, again) =
            self.with_records(epoch, |it, _| it.batches(offsets, READ_BYTES_MAX, true)).await?;
        if again != *selection || skip >= bytes.len() {
            return Err(gone());
        }
        // A slice would hold more memory than the caller has reserved.
        Ok(Bytes::copy_from_slice(&bytes[skip..bytes.len().min(skip.saturating_add(len))]))
    }

    async fn find(self: Arc<Self>, wanted: TimeQuery) -> Result<Option<FoundRecord>, ReadError> {
        let Extent { epoch, start, readable, .. } = *self.extent()?;
        if start == readable {
            return Ok(None);
        }
        self.with_records(epoch, move |it, _| it.find(wanted, readable)).await
    }
}

impl Log for OffsetsLog {
    fn id(&self) -> LogId {
        OFFSETS_LOG
    }

    fn name(&self) -> Arc<str> {
        "__consumer_offsets-0".into()
    }

    fn bounds(&self) -> LogBounds {
        let none = Offset(-1);
        let leader_epoch = LeaderEpoch::NONE;
        let moved = LogBounds { log_start: none, high_watermark: none, last_stable: none, leader_epoch };
        self.extent().map_or(moved, |it| it.bounds())
    }

    /// Tools add up the sizes of logs to find the used disk space.
    fn size(&self) -> u64 {
        0
    }

    fn traffic(&self) -> &LogTraffic {
        &self.traffic
    }

    fn memory(&self) -> LogMemory {
        LogMemory { state: self.read_at.lock().map_or(0, |_| CACHE_BYTES), records: 0 }
    }

    fn read_now(&self, _: ReadRequest) -> Result<Option<Read>, ReadError> {
        Ok(None)
    }

    fn read(self: Arc<Self>, request: ReadRequest) -> BoxFuture<Result<Read, ReadError>> {
        Box::pin(self.build(request))
    }

    fn read_again(
        self: Arc<Self>,
        origin: ReadOrigin,
        skip: u64,
        len: usize,
    ) -> BoxFuture<Result<Bytes, ReadError>> {
        Box::pin(self.build_again(origin, skip as usize, len))
    }

    fn end_of_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        let extent = self.extent().ok().filter(|it| epoch <= it.epoch)?;
        let end_offset = if epoch == extent.epoch { extent.end } else { extent.start };
        Some(EpochEnd { epoch, end_offset })
    }

    fn find_by_time(self: Arc<Self>, wanted: TimeQuery) -> BoxFuture<Result<Option<FoundRecord>, ReadError>> {
        Box::pin(self.find(wanted))
    }

    fn segments(self: Arc<Self>) -> BoxFuture<Result<Vec<(Offset, TimestampMs)>, ReadError>> {
        Box::pin(async move {
            let start = self.extent()?.start;
            Ok(Vec::from_iter(self.find(TimeQuery::Greatest).await?.map(|it| (start, it.timestamp))))
        })
    }

    fn open_transactions(&self) -> Vec<OpenTransaction> {
        Vec::new()
    }

    fn find_aborted(self: Arc<Self>, search: AbortedSearch) -> BoxFuture<Result<AbortedSearch, ReadError>> {
        Box::pin(ready(Ok(search)))
    }

    fn is_deleted(&self) -> bool {
        false
    }

    /// Readers poll instead, see [`OFFSETS_TOPIC_SCAN`](crate::services::periodic::OFFSETS_TOPIC_SCAN).
    fn watch(&self, _: usize) {}

    fn unwatch(&self, _: usize) {}

    fn set_settings(&self, _: LogSettings) {}
}

impl fmt::Debug for OffsetsLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OffsetsLog").finish_non_exhaustive()
    }
}
