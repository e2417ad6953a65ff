//! A log as the engine sees it.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{
    AbortedSearch, BoxFuture, EpochEnd, FoundRecord, Log, LogBounds, LogMemory, LogSettings, LogTraffic,
    OpenTransaction, Read, ReadError, ReadOrigin, ReadRequest, TimeQuery, end_of_epoch,
};

use super::{
    Reader,
    follow::wire::Question,
    locate::{release_unread_bytes, runs_of},
};
use crate::{
    incarnation::Incarnation,
    runs::RUN_BYTES,
    state::{Content, Opened},
};

/// The bounds of a log that this broker neither leads nor follows.
const UNKNOWN: LogBounds = LogBounds {
    log_start: Offset(-1),
    high_watermark: Offset(-1),
    last_stable: Offset(-1),
    leader_epoch: LeaderEpoch::NONE,
};

#[derive(Clone)]
pub struct ClusterLog {
    pub(crate) reader: Arc<Reader>,
    pub(crate) opened: Arc<Opened>,
}

impl ClusterLog {
    /// Looks at the content under the storage's lock.
    pub(super) fn look<T>(&self, look: impl FnOnce(&Content) -> T) -> Result<T, ReadError> {
        if self.is_deleted() {
            return Err(ReadError::Deleted);
        }
        let state = self.reader.state.read();
        state.epoch(self.id()).ok_or(ReadError::Moved)?;
        Ok(look(state.logs.get(self.id()).unwrap_or(&Content::default())))
    }

    pub(super) fn incarnation(&self) -> Result<Arc<Incarnation>, ReadError> {
        self.reader.state.incarnation().ok_or(ReadError::Moved)
    }

    /// Runs work that needs the bucket or the database in a task of the storage.
    pub(super) fn run<T: Send + 'static, W>(
        &self,
        work: W,
    ) -> impl Future<Output = Result<T, ReadError>> + Send + use<T, W>
    where
        W: Future<Output = Result<T, ReadError>> + Send + 'static,
    {
        let result = self.reader.tasks.run(work);
        let reader = self.reader.clone();
        let id = self.id();
        async move {
            let result = result.await.unwrap_or(Err(ReadError::Moved));
            if let Err(ReadError::Damaged { offset, .. }) = &result {
                reader.suspects.add(id, *offset);
            }
            result
        }
    }
}

impl Log for ClusterLog {
    fn id(&self) -> LogId {
        self.opened.id
    }

    fn name(&self) -> Arc<str> {
        self.opened.settings.lock().name.clone()
    }

    fn bounds(&self) -> LogBounds {
        self.look(Content::bounds).or_else(|_| self.look_followed(|it| it.bounds)).unwrap_or(UNKNOWN)
    }

    fn size(&self) -> u64 {
        self.look(Content::size).unwrap_or(0)
    }

    fn traffic(&self) -> &LogTraffic {
        &self.opened.traffic
    }

    fn memory(&self) -> LogMemory {
        let content = self.look(|content| size_of::<Content>() + content.runs.len() * RUN_BYTES);
        LogMemory { state: size_of::<Opened>() + content.unwrap_or(0), records: 0 }
    }

    fn read_now(&self, request: ReadRequest) -> Result<Option<Read>, ReadError> {
        Ok(self.read_cached(request)?.map(release_unread_bytes))
    }

    fn read(self: Arc<Self>, request: ReadRequest) -> BoxFuture<Result<Read, ReadError>> {
        let log = self.clone();
        let reading = self.run(async move {
            let read = log.read_stored(request).await?;
            let bytes = runs_of(&read.origin).iter().map(|it| it.run.len as usize).sum();
            Ok((read, log.reader.untaken.add(bytes)))
        });
        Box::pin(async move { reading.await.map(|(read, _receipt)| release_unread_bytes(read)) })
    }

    fn prepare_read(&self, request: ReadRequest) {
        self.prepare(request);
    }

    fn read_again(
        self: Arc<Self>,
        origin: ReadOrigin,
        skip: u64,
        len: usize,
    ) -> BoxFuture<Result<Bytes, ReadError>> {
        let log = self.clone();
        Box::pin(self.run(async move { log.read_stored_again(origin, skip, len).await }))
    }

    fn end_of_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        let own = self.look(|content| end_of_epoch(&content.epochs, |it| *it, epoch, content.end));
        own.or_else(|_| self.look_followed(|it| it.end_of_epoch(epoch))).ok().flatten()
    }

    fn find_by_time(self: Arc<Self>, wanted: TimeQuery) -> BoxFuture<Result<Option<FoundRecord>, ReadError>> {
        let log = self.clone();
        Box::pin(self.run(async move {
            match wanted {
                _ if !log.is_followed() => log.search_time(wanted).await,
                TimeQuery::AtOrAfter(time) => log.ask_leader(Question::Time(Some(time))).await,
                TimeQuery::Greatest => log.ask_leader(Question::Time(None)).await,
            }
        }))
    }

    fn segments(self: Arc<Self>) -> BoxFuture<Result<Vec<(Offset, TimestampMs)>, ReadError>> {
        let log = self.clone();
        Box::pin(self.run(async move {
            if log.is_followed() {
                log.ask_leader(Question::Segments).await
            } else {
                log.list_segments().await
            }
        }))
    }

    fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.look(|content| content.open.iter().collect()).unwrap_or_default()
    }

    fn find_aborted(self: Arc<Self>, search: AbortedSearch) -> BoxFuture<Result<AbortedSearch, ReadError>> {
        Box::pin(async move {
            if self.is_followed() {
                self.find_followed_aborted(search).await
            } else {
                self.find_own_aborted(search).await
            }
        })
    }

    fn is_deleted(&self) -> bool {
        self.opened.is_deleted()
    }

    fn watch(&self, appender: usize) {
        self.opened.watchers.add(appender);
    }

    fn unwatch(&self, appender: usize) {
        self.opened.watchers.remove(appender);
    }

    fn release_before(&self, offset: Offset) {
        self.opened.settings.lock().kept_from.iter_mut().for_each(|it| *it = offset);
    }

    fn set_settings(&self, settings: LogSettings) {
        *self.opened.settings.lock() = settings;
    }
}

impl fmt::Debug for ClusterLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterLog").field("id", &self.id()).finish_non_exhaustive()
    }
}
