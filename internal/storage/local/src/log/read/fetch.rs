//! Reads a log: from the arena, from the WAL, or from segments.
//!
//! Bytes in memory are returned at once. A few reader threads do all other reads, so that no network thread
//! waits for the disk. They check every batch that they load. If a batch is damaged, only that batch is refused;
//! the batches before it are returned. This file finds the first batch, and [`segment_range`](super::segment_range) reads from there on.
//!
//! When they have no reads to do, reader threads also rebuild damaged indexes.

use std::{io, sync::Arc, thread::JoinHandle};

use ottla_budget::{UNTAKEN_BYTES_PER_READER, Untaken};
use ottla_records::{BatchHeader, Offset, batch::HEADER_SIZE};
use ottla_storage::{
    BoxFuture, DiskFile, Log, LogBounds, LogSettings, PartialRead, Read, ReadError, ReadOrigin, ReadPiece,
    ReadRequest, read_ahead::guessed_bytes,
};
use ottla_storage_files::{
    disk::unless_missing,
    faults::Faults,
    segment::{FIRST_WINDOW, Part},
};
use tokio::sync::oneshot;

use super::{
    content::{SegmentError, require},
    read_ahead::ReadAhead,
    readers::{Readers, Request},
    retry::{Attempt, AttemptError, retry},
    seek::Seek,
    segment_range::{COPY_MAX, RangeRead},
    tail,
};
use crate::{
    log::{
        LocalLog,
        view::{Location, LogView},
    },
    segment::{Segment, rebuild_closed},
};

/// The most empty batches that one read skips.
const EMPTY_BATCHES_MAX: usize = 10_000;

/// Work for a reader thread.
enum Job {
    Answer(Request),
    Ahead(ReadAhead),
    SealedAhead(u64),
    Rebuild(Arc<Segment>, LogSettings),
}

impl LocalLog {
    /// Lets a reader thread do `read`, and returns the result.
    pub(crate) fn on_reader_thread<T: Send + 'static>(
        self: Arc<Self>,
        read: impl Fn(&Readers, &Self) -> Attempt<T, ReadError> + Send + 'static,
    ) -> BoxFuture<Result<T, ReadError>> {
        self.copy_on_reader_thread(read, |_| 0)
    }

    /// The same for a read whose memory nobody has reserved. `copied` gives the size of its result.
    pub(crate) fn copy_on_reader_thread<T: Send + 'static>(
        self: Arc<Self>,
        read: impl Fn(&Readers, &Self) -> Attempt<T, ReadError> + Send + 'static,
        copied: fn(&T) -> usize,
    ) -> BoxFuture<Result<T, ReadError>> {
        Box::pin(async move { self.readers.clone().ask(move |readers| read(readers, &self), copied).await })
    }
}

impl Readers {
    /// Starts a reader thread.
    pub(crate) fn spawn(self: &Arc<Self>, number: usize, faults: &Faults) -> io::Result<JoinHandle<()>> {
        let readers = self.clone();
        let others = self.clone();
        faults.spawn(&format!("reader-{number}"), move || readers.run(), move || others.abandon())
    }

    fn run(&self) {
        let untaken = Untaken::new(UNTAKEN_BYTES_PER_READER);
        loop {
            untaken.pause_thread();
            let job = {
                let mut queue = self.queue.lock();
                loop {
                    if let Some(request) = queue.requests.pop_front() {
                        break Job::Answer(request);
                    }
                    if queue.stopped {
                        return;
                    }
                    if let Some(work) = queue.windows.next_work() {
                        break Job::Ahead(work);
                    }
                    if let Some(sequence) = queue.sealed_ahead.pop_front() {
                        break Job::SealedAhead(sequence);
                    }
                    if let Some((segment, settings)) = queue.rebuilds.pop_front() {
                        break Job::Rebuild(segment, settings);
                    }
                    self.wake.wait(&mut queue);
                }
            };
            match job {
                Job::Answer(mut request) => {
                    if !request(self, &untaken) {
                        self.queue_remote(request);
                    }
                }
                Job::Ahead(work) => self.read_ahead(work),
                Job::SealedAhead(sequence) => self.read_sealed_ahead(sequence),
                Job::Rebuild(segment, settings) => self.rebuild(&segment, &settings),
            }
        }
    }

    pub(crate) fn rebuild(&self, segment: &Arc<Segment>, settings: &LogSettings) {
        let log = segment.log();
        let base = segment.base();
        let Some(_names) = segment.hold_names().filter(|_| !segment.is_remote()) else { return };
        match self.open_log(segment).and_then(|file| rebuild_closed(&self.files, segment, &file, settings)) {
            Ok(rebuilt) => {
                segment.set_index_lens(&rebuilt);
                // No condition: nothing is lost, and a lower index.interval.bytes causes this too.
                tracing::warn!(log = log.0, segment = base.0, "an index was missing or damaged; rebuilt it");
            }
            // Retention or a deletion has already removed the segment.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // No condition: reads still work. A full disk and damaged batches have their own conditions.
            Err(error) => tracing::warn!(
                log = log.0,
                segment = base.0,
                "an index is missing or damaged, and rebuilding it failed: {error}; reads do without it \
                 until the next start"
            ),
        }
    }

    /// Queues a read, and waits for its result.
    async fn ask<T: Send + 'static>(
        &self,
        read: impl Fn(&Self) -> Attempt<T, ReadError> + Send + 'static,
        copied: fn(&T) -> usize,
    ) -> Result<T, ReadError> {
        let (answer, result) = oneshot::channel();
        let mut answer = Some(answer);
        let request = move |readers: &Self, untaken: &Arc<Untaken>| {
            // Skip the read if nobody waits for it any more.
            if answer.as_ref().is_some_and(|answer| !answer.is_closed()) {
                let result = match read(readers) {
                    Err(AttemptError::NeedsBucket) if !readers.is_unrestricted() => return false,
                    result => result.map_err(ReadError::from),
                };
                let bytes = result.as_ref().map_or(0, copied);
                let _ = answer
                    .take()
                    .map(|answer| answer.send((result, (bytes > 0).then(|| untaken.add(bytes)))));
            }
            true
        };
        {
            let mut queue = self.queue.lock();
            if queue.stopped {
                return Err(ReadError::Failed("the store was shut down".into()));
            }
            queue.requests.push_back(Box::new(request));
        }
        self.wake.notify_one();
        let (result, _receipt) =
            result.await.map_err(|_| ReadError::Failed("the store was shut down".into()))?;
        result
    }

    /// Reads only what is in memory, or in trusted ranges of segments. `None` if the read would wait.
    pub(crate) fn read_now(
        &self,
        log: &LocalLog,
        mut request: ReadRequest,
    ) -> Result<Option<Read>, ReadError> {
        let read = match self.look_up(log, &mut request)? {
            Lookup::Read(read) => Ok(Some(read)),
            Lookup::Wal => Ok(None),
            Lookup::Segment(location) => match self.read_segment(log, &location, request, false) {
                Ok(read) => Ok(Some(read)),
                Err(SegmentError::WouldWait) => Ok(None),
                Err(error) => Err(self.failure(&location.segment, request.offset, error)),
            },
        };
        Ok(read?.filter(|read| after_empty_batch(read, request).is_none()))
    }

    /// Reads, and waits for the disk if necessary.
    pub(crate) fn read_blocking(&self, log: &LocalLog, mut request: ReadRequest) -> Attempt<Read, ReadError> {
        let mut read = self.read_once(log, request)?;
        for _ in 0..EMPTY_BATCHES_MAX {
            let Some(next) = after_empty_batch(&read, request) else { break };
            request.offset = next;
            read = self.read_once(log, request)?;
        }
        Ok(read)
    }

    fn read_once(&self, log: &LocalLog, mut request: ReadRequest) -> Attempt<Read, ReadError> {
        retry("the segment at this offset is missing", || match self.look_up(log, &mut request)? {
            Lookup::Read(read) => Ok(read),
            Lookup::Wal => tail::for_consumer(request.offset, tail::read(self, log, request)),
            Lookup::Segment(location) => match self.read_segment(log, &location, request, true) {
                Ok(read) => Ok(read),
                Err(SegmentError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
                    self.suspect(&location.segment);
                    Err(AttemptError::Moved)
                }
                // A deleted remote file gives another error.
                Err(SegmentError::Io(_)) if request.offset < log.bounds().log_start => {
                    Err(AttemptError::Moved)
                }
                Err(error) => Err(self.failure(&location.segment, request.offset, error)),
            },
        })
    }

    /// Reads from memory if possible. Otherwise returns where the records are. Moves the request past the empty ends of
    /// cleaned segments.
    fn look_up(&self, log: &LocalLog, request: &mut ReadRequest) -> Result<Lookup, ReadError> {
        if log.is_deleted() {
            return Err(ReadError::Deleted);
        }
        log.view(|view| {
            let bounds = view.bounds();
            if request.offset < bounds.log_start || request.offset > bounds.high_watermark {
                return Err(ReadError::OutOfRange { offset: request.offset, bounds });
            }
            // The log may have later batches that readers must not see yet.
            request.end = request.end.min(bounds.high_watermark);
            request.offset = view.skip_removed(request.offset, request.end);
            let location = if request.offset < request.end {
                view.location(request.offset)
            } else {
                Some(Location::End)
            };
            match location {
                Some(Location::End) => {
                    Ok(Lookup::Read(Read::new(bounds, Vec::new(), false, request.offset.into())))
                }
                Some(Location::Sealed(_)) => Ok(Lookup::Wal),
                Some(Location::Tail(first)) => Ok(from_tail(view, first, *request, bounds)),
                Some(Location::Segment(at)) => {
                    let segment = view.segments[at].clone();
                    let end = view.segment_end(at);
                    // Some clients handle empty batches badly, so they get one only if nothing else follows.
                    let (end, len) = match segment.cleaned() {
                        Some(it) if request.offset < it.records_end && it.records_end < end => {
                            let written = it.digest.map_or(0, |digest| digest.len).max(segment.len());
                            (it.records_end, segment.len().min(written.saturating_sub(HEADER_SIZE as u64)))
                        }
                        _ => (end, segment.len()),
                    };
                    Ok(Lookup::Segment(SegmentLocation {
                        len,
                        segment,
                        end,
                        is_last: end == view.flushed_end,
                        bounds,
                    }))
                }
                None => Err(ReadError::Damaged {
                    offset: request.offset,
                    detail: format!("no segment of log {} holds this offset", log.id()).into(),
                }),
            }
        })
    }

    /// Reads from a segment, starting with the batch that holds the requested offset.
    fn read_segment(
        &self,
        log: &LocalLog,
        location: &SegmentLocation,
        request: ReadRequest,
        may_wait: bool,
    ) -> Result<Read, SegmentError> {
        let &SegmentLocation { ref segment, len, end, is_last, bounds } = location;
        if request.max_bytes == 0 && !request.at_least_one && segment.is_remote() {
            return Ok(Read::new(bounds, Vec::new(), true, request.offset.into()));
        }
        // A search in a remote index takes several requests, so a consumer continues where its last read has ended.
        let continued = if segment.is_remote() {
            require(self.may_wait_for_bucket())?;
            let continued = segment.checked().position_of(request.offset);
            // Without a search, a long read has nothing to do as a small one.
            require(continued.is_none() || request.max_bytes <= self.remote_read_max)?;
            continued
        } else {
            None
        };
        let (file, index) = if may_wait {
            (self.files.of(segment, Part::Log)?, self.index(segment, Part::Index)?)
        } else {
            // Opening a file may wait for the disk.
            let opened = |part| self.files.opened_of(segment, part).ok_or(SegmentError::WouldWait);
            (opened(Part::Log)?, Some(opened(Part::Index)?))
        };
        let file = self.log_file(segment, file, COPY_MAX.min(request.max_bytes as u64) + FIRST_WINDOW as u64);
        let interval = log.settings().index_interval_bytes.into();
        let seek = Seek { log: &file, index: index.as_ref(), may_wait, interval };
        if let Some(at) = continued {
            file.inner.start_reading(at, guessed_bytes(request.max_bytes))?;
        }
        let find = |at, offset| {
            self.sought(segment, offset, len).map_or_else(|| seek.seek_from(at, offset, len), Ok)
        };
        let found = find(continued, request.offset);
        if index.is_none() || segment.index_is_wrong() || found.as_ref().is_ok_and(|s| s.index_is_wrong) {
            self.want_rebuild(log, segment);
        }
        let mut found = found?;
        let len = match (request.end < end).then(|| find(None, request.end)) {
            None => len,
            Some(Err(SegmentError::Damaged { at, .. })) if at > found.at => at,
            Some(stop) => stop?.at,
        };
        let RangeRead { piece, more, continues_at } =
            match self.read_from(log, &file, found, len, request, may_wait) {
                // The header of a damaged batch may claim offsets that belong to other batches.
                Err(SegmentError::Damaged { at, what, .. }) if may_wait => {
                    found = seek.seek_past(at, what, request.offset)?;
                    self.read_from(log, &file, found, len, request, may_wait)?
                }
                read => read?,
            };
        let file = matches!(piece, Some(ReadPiece::File(_))).then_some(file.inner);
        let source =
            SegmentOrigin { segment: segment.clone(), at: found.at, base: found.header.base_offset, file };
        let origin = ReadOrigin { offset: request.offset, source: Some(Arc::new(source)) };
        let has_later = end < bounds.high_watermark.min(request.end);
        // A client cannot tell where the segments end, and expects the newest records in the same response.
        let continues_at = continues_at.or((!more && has_later && is_last).then_some(end));
        Ok(Read::new(bounds, Vec::from_iter(piece), more || has_later, origin).continued_at(continues_at))
    }

    /// An index of a segment; `None` if it is missing. Without it, the segment is read from its beginning.
    pub(super) fn index(&self, segment: &Segment, part: Part) -> io::Result<Option<Arc<dyn DiskFile>>> {
        unless_missing(self.files.of(segment, part))
    }
}

/// Where to read instead, if a read starts with an empty batch and the log goes on. Some clients, such as KafkaJS, never get
/// past a response that has only empty batches.
fn after_empty_batch(read: &Read, request: ReadRequest) -> Option<Offset> {
    let Some(ReadPiece::Memory(bytes)) = read.pieces.first() else { return None };
    let next = BatchHeader::parse(bytes).ok().filter(|it| it.record_count == 0)?.next_offset();
    (next < read.bounds.high_watermark.min(request.end)).then_some(next)
}

/// The result of a lookup: the records, or where to read them.
enum Lookup {
    Read(Read),
    Wal,
    Segment(SegmentLocation),
}

/// The batch of a segment at which a read began.
pub(super) struct SegmentOrigin {
    pub(super) segment: Arc<Segment>,
    /// The position and the base offset of the batch.
    pub(super) at: u64,
    pub(super) base: Offset,
    /// The `.log` file, if the read returned a range of it. Those bytes stay available after a deletion.
    pub(super) file: Option<Arc<dyn DiskFile>>,
}

/// A segment and its log at one moment. The segment may grow afterwards.
struct SegmentLocation {
    segment: Arc<Segment>,
    /// Its length in bytes.
    len: u64,
    /// The offset after its last record.
    end: Offset,
    /// Whether the records after it are in no segment yet.
    is_last: bool,
    bounds: LogBounds,
}

fn from_tail(view: &LogView, first: usize, request: ReadRequest, bounds: LogBounds) -> Lookup {
    let mut pieces: Vec<ReadPiece> = Vec::new();
    let mut space = request.max_bytes;
    let mut next = first;
    for entry in view.tail.range(first..).take_while(|entry| entry.base < request.end) {
        let Some(bytes) = &entry.bytes else { break };
        // The first batch is returned whole whatever its size, if the request asks for at least one. It must
        // never be cut off: a consumer could not get past it.
        let is_first = pieces.is_empty();
        let take = if is_first && request.at_least_one { bytes.len() } else { bytes.len().min(space) };
        if take == 0 || (is_first && take < bytes.len()) {
            break;
        }
        pieces.push(ReadPiece::Memory(bytes.slice(..take)));
        space = space.saturating_sub(take);
        if take < bytes.len() {
            break;
        }
        next += 1;
        if space == 0 {
            break;
        }
    }
    match view.tail.get(first) {
        Some(entry) if pieces.is_empty() && entry.bytes.is_none() => Lookup::Wal,
        _ => {
            let more = view.tail.get(next).is_some_and(|entry| entry.base < request.end);
            Lookup::Read(Read::new(bounds, pieces, more, request.offset.into()))
        }
    }
}
