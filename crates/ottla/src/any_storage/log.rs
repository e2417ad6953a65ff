//! A log of either storage.

use std::sync::Arc;

use bytes::Bytes;
use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{
    AbortedSearch, EpochEnd, FoundRecord, Log, LogBounds, LogMemory, LogSettings, LogTraffic,
    OpenTransaction, Read, ReadError, ReadOrigin, ReadRequest, TimeQuery,
};
use ottla_storage_cluster::ClusterLog;
use ottla_storage_local::LocalLog;

/// A log of one of the two storages.
#[derive(Debug)]
pub enum AnyLog {
    /// In a data directory.
    Local(Arc<LocalLog>),
    /// In a cluster.
    Cluster(Arc<ClusterLog>),
}

impl Log for AnyLog {
    fn id(&self) -> LogId {
        either!(self, it => it.id())
    }

    fn name(&self) -> Arc<str> {
        either!(self, it => it.name())
    }

    fn bounds(&self) -> LogBounds {
        either!(self, it => it.bounds())
    }

    fn size(&self) -> u64 {
        either!(self, it => it.size())
    }

    fn traffic(&self) -> &LogTraffic {
        either!(self, it => it.traffic())
    }

    fn memory(&self) -> LogMemory {
        either!(self, it => it.memory())
    }

    fn read_now(&self, request: ReadRequest) -> Result<Option<Read>, ReadError> {
        either!(self, it => it.read_now(request))
    }

    fn read(
        self: &Arc<Self>,
        request: ReadRequest,
    ) -> impl Future<Output = Result<Read, ReadError>> + Send + 'static {
        either_future!(self.as_ref(), it => it.read(request))
    }

    fn prepare_read(&self, request: ReadRequest) {
        either!(self, it => it.prepare_read(request));
    }

    fn read_again(
        self: &Arc<Self>,
        origin: ReadOrigin,
        skip: u64,
        len: usize,
    ) -> impl Future<Output = Result<Bytes, ReadError>> + Send + 'static {
        either_future!(self.as_ref(), it => it.read_again(origin, skip, len))
    }

    fn end_of_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        either!(self, it => it.end_of_epoch(epoch))
    }

    fn find_by_time(
        self: &Arc<Self>,
        wanted: TimeQuery,
    ) -> impl Future<Output = Result<Option<FoundRecord>, ReadError>> + Send + 'static {
        either_future!(self.as_ref(), it => it.find_by_time(wanted))
    }

    fn segments(
        self: &Arc<Self>,
    ) -> impl Future<Output = Result<Vec<(Offset, TimestampMs)>, ReadError>> + Send + 'static {
        either_future!(self.as_ref(), it => it.segments())
    }

    fn open_transactions(&self) -> Vec<OpenTransaction> {
        either!(self, it => it.open_transactions())
    }

    fn find_aborted(
        self: &Arc<Self>,
        search: AbortedSearch,
    ) -> impl Future<Output = Result<AbortedSearch, ReadError>> + Send + 'static {
        either_future!(self.as_ref(), it => it.find_aborted(search))
    }

    fn is_deleted(&self) -> bool {
        either!(self, it => it.is_deleted())
    }

    fn watch(&self, appender: usize) {
        either!(self, it => it.watch(appender));
    }

    fn unwatch(&self, appender: usize) {
        either!(self, it => it.unwatch(appender));
    }

    fn set_settings(&self, settings: LogSettings) {
        either!(self, it => it.set_settings(settings));
    }
}
