//! The log of `__consumer_offsets`. No storage knows it, so it must never be passed to one for a change.
//!
//! A position before the log start is valid here. It comes from an earlier leader, and its reader continues at the start.

use std::{
    fmt,
    future::ready,
    ops::Range,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use ottla_records::{BuildError, LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{
    AbortedSearch, BoxFuture, EpochEnd, FoundRecord, Log, LogBounds, LogMemory, LogSettings, LogTraffic,
    OpenTransaction, Read, ReadError, ReadOrigin, ReadPiece, ReadRequest, Shard, Storage, TimeQuery,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::{task::yield_now, time::Instant};

use super::published::Published;
use crate::{internal::OFFSETS_LOG, settings::BrokerSettings};

/// A read builds its batches on a network thread, so it must be short.
const READ_BYTES_MAX: usize = 256 << 10;

pub(crate) struct OffsetsLog {
    storage: Weak<dyn Storage>,
    bytes_max: usize,
    published: Mutex<Option<Published>>,
    /// The epoch of the last scan, and the earliest time for the next one. A running scan holds the lock.
    pub(super) next_scan: Arc<tokio::sync::Mutex<Option<(LeaderEpoch, Instant)>>>,
    traffic: LogTraffic,
}

/// The records of a read. They give the same bytes again unless compaction has removed one.
struct Selection {
    offsets: Range<Offset>,
    records: usize,
}

impl OffsetsLog {
    pub(crate) fn new(storage: &Arc<dyn Storage>, settings: &BrokerSettings) -> Self {
        Self {
            storage: Arc::downgrade(storage),
            // Offsets and groups are two kinds of stored state.
            bytes_max: 2 * settings.memory_shares().stored,
            published: Mutex::default(),
            next_scan: Arc::default(),
            traffic: LogTraffic::default(),
        }
    }

    /// The records of the current epoch, if this broker leads the log. Drops those of an earlier epoch.
    pub(super) fn published(&self) -> Result<MappedMutexGuard<'_, Published>, ReadError> {
        let epoch = self.storage.upgrade().and_then(|storage| match storage.cluster() {
            Some(cluster) => cluster.epoch(Shard::of_log(OFFSETS_LOG)),
            None => Some(storage.leader_epoch()),
        });
        // The records stay without an epoch, because a late lease may be renewed in the same one.
        let epoch = epoch.ok_or(ReadError::Moved)?;
        let mut published = self.published.lock();
        published.take_if(|it| it.epoch < epoch);
        Ok(MutexGuard::map(published, |it| it.get_or_insert_with(|| Published::new(epoch, self.bytes_max))))
    }

    fn build(&self, request: ReadRequest) -> Result<Read, ReadError> {
        let published = self.published()?;
        let (offset, bounds) = (request.offset, published.bounds());
        if !(Offset::ZERO..=bounds.high_watermark).contains(&offset) {
            return Err(ReadError::OutOfRange { offset, bounds });
        }
        let end = request.end.clamp(offset, bounds.high_watermark);
        let offsets =
            published.select(offset..end, request.max_bytes.min(READ_BYTES_MAX), request.at_least_one);
        let (bytes, records) = published.batches(offsets.clone()).map_err(failed)?;
        Ok(Read {
            bounds,
            pieces: Vec::from_iter((records > 0).then_some(ReadPiece::Memory(bytes))),
            more: offsets.end < end,
            origin: ReadOrigin { offset, source: Some(Arc::new(Selection { offsets, records })) },
        })
    }

    fn build_again(&self, origin: ReadOrigin, skip: usize, len: usize) -> Result<Bytes, ReadError> {
        let gone = || ReadError::Failed("compaction has removed the records".into());
        let selection = origin.source.and_then(|it| it.downcast::<Selection>().ok()).ok_or_else(gone)?;
        let published = self.published()?;
        let (bytes, records) = published.batches(selection.offsets.clone()).map_err(failed)?;
        if records != selection.records || skip >= bytes.len() {
            return Err(gone());
        }
        // A slice would hold more memory than the caller has reserved.
        Ok(Bytes::copy_from_slice(&bytes[skip..bytes.len().min(skip.saturating_add(len))]))
    }
}

fn failed(error: BuildError) -> ReadError {
    ReadError::Failed(error.to_string().into())
}

impl Log for OffsetsLog {
    fn id(&self) -> LogId {
        OFFSETS_LOG
    }

    fn name(&self) -> Arc<str> {
        "__consumer_offsets-0".into()
    }

    fn bounds(&self) -> LogBounds {
        let (none, leader_epoch) = (Offset(-1), LeaderEpoch::NONE);
        let moved = LogBounds { log_start: none, high_watermark: none, last_stable: none, leader_epoch };
        self.published().map_or(moved, |it| it.bounds())
    }

    /// Tools add up the sizes of logs to find the used disk space.
    fn size(&self) -> u64 {
        0
    }

    fn traffic(&self) -> &LogTraffic {
        &self.traffic
    }

    fn memory(&self) -> LogMemory {
        LogMemory { state: self.published.lock().as_ref().map_or(0, Published::bytes), records: 0 }
    }

    fn read_now(&self, _: ReadRequest) -> Result<Option<Read>, ReadError> {
        Ok(None)
    }

    fn read(self: Arc<Self>, request: ReadRequest) -> BoxFuture<Result<Read, ReadError>> {
        Box::pin(async move {
            // One request can name the partition many times.
            yield_now().await;
            self.build(request)
        })
    }

    fn read_again(
        self: Arc<Self>,
        origin: ReadOrigin,
        skip: u64,
        len: usize,
    ) -> BoxFuture<Result<Bytes, ReadError>> {
        Box::pin(ready(self.build_again(origin, skip as usize, len)))
    }

    fn end_of_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        let published = self.published().ok().filter(|it| epoch <= it.epoch)?;
        let bounds = published.bounds();
        let end_offset = if epoch == published.epoch { bounds.high_watermark } else { bounds.log_start };
        Some(EpochEnd { epoch, end_offset })
    }

    fn find_by_time(self: Arc<Self>, wanted: TimeQuery) -> BoxFuture<Result<Option<FoundRecord>, ReadError>> {
        Box::pin(ready(self.published().map(|it| it.find(wanted))))
    }

    fn segments(self: Arc<Self>) -> BoxFuture<Result<Vec<(Offset, TimestampMs)>, ReadError>> {
        let only = |it: &Published| Some((it.bounds().log_start, it.find(TimeQuery::Greatest)?.timestamp));
        Box::pin(ready(self.published().map(|it| Vec::from_iter(only(&it)))))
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

    /// Readers poll instead, see [`REFRESH_INTERVAL`](super::REFRESH_INTERVAL).
    fn watch(&self, _: usize) {}

    fn unwatch(&self, _: usize) {}

    fn set_settings(&self, _: LogSettings) {}
}

impl fmt::Debug for OffsetsLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OffsetsLog").finish_non_exhaustive()
    }
}
