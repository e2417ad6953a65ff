//! The reader threads that may wait for the bucket. They repeat the reads for which another reader thread has met a remote file.
//!
//! A search mostly waits, and needs little memory. So each read first runs as a small one, beside many others. If it needs more
//! than [`SMALL_READ_BYTES`] at once, it runs again as a large one. Both kinds share the same memory. Threads start on demand.

use std::{
    collections::VecDeque,
    io,
    ops::Range,
    sync::{Arc, Weak},
    thread::JoinHandle,
};

use ottla_budget::Untaken;
use ottla_records::Offset;
use ottla_storage::{IoPermission, ReadRequest};
use ottla_storage_files::{
    faults::Faults,
    segment::{FIRST_WINDOW, Part},
};

use super::{
    content::SegmentError,
    readers::{Readers, Request},
    seek::{FoundBatch, Seek},
    segment_range::COPY_MAX,
};
use crate::{
    log::LocalLog,
    segment::{Segment, SegmentFiles},
};

/// The longest buffer of a small read. A search holds two: a window of the segment, and a batch.
const SMALL_READ_BYTES: usize = 96 << 10;
const SMALL_COST: usize = 2 * SMALL_READ_BYTES;
/// A preparation reads only headers.
const PREPARATION_COST: usize = 2 * FIRST_WINDOW;
const LARGE_COST: usize = COPY_MAX as usize;
const LARGE_READS_MAX: usize = 8;
const THREADS_MAX: usize = 32;
/// No read is prepared while this many wait.
const QUEUED_MAX: usize = 64;
/// The most batches that stay known after a preparation has found them.
const SOUGHT_MAX: usize = 128;

/// The way to the bucket.
pub(crate) trait RemoteLink: Send + Sync {
    /// Loads a range of a segment's batches in the background, as soon as the cache has room.
    fn announce(&self, segment: &Segment, range: Range<u64>);
}

#[derive(Default)]
pub(super) struct RemoteQueue {
    /// Each with the memory that it needs.
    requests: VecDeque<(Request, usize)>,
    threads: usize,
    running: usize,
    running_bytes: usize,
    /// The cache may have lost the index again when the prepared read comes.
    sought: VecDeque<(Weak<Segment>, Offset, FoundBatch)>,
}

/// The state that the threads share.
struct RemoteThreads {
    small: Readers,
    large: Readers,
    memory_bytes: usize,
    untaken: Arc<Untaken>,
    faults: Faults,
}

impl Readers {
    /// Starts the first thread. It ends after all others.
    pub(crate) fn spawn_remote(
        &self,
        link: Arc<dyn RemoteLink>,
        memory_bytes: usize,
        faults: &Faults,
    ) -> io::Result<JoinHandle<()>> {
        let mut files = self.files.permit(Some(IoPermission::ReadBucket));
        // Reads from the bucket need no pacing. This scheduler never sees a commit.
        files.scheduler = Arc::default();
        // Nothing limits the reads of sealed files, so they count as large.
        let mut segments_only = SegmentFiles::clone(&files);
        segments_only.sealed = self.files.sealed.clone();
        let large = Self { files: Arc::new(files), link: Some(link), ..self.clone() };
        let small =
            Self { files: Arc::new(segments_only), remote_read_max: SMALL_READ_BYTES, ..large.clone() };
        let memory_bytes = memory_bytes.clamp(LARGE_COST + SMALL_COST, LARGE_READS_MAX * LARGE_COST);
        let untaken = Untaken::new(memory_bytes / 2);
        let faults = faults.clone();
        self.queue.lock().remote.threads = 1;
        Arc::new(RemoteThreads { small, large, memory_bytes, untaken, faults }).spawn()
    }

    /// Searches a remote segment and loads its batches in advance, so that the reads of many partitions wait for the bucket together.
    pub(crate) fn prepare_remote(&self, log: &LocalLog, request: ReadRequest) {
        let found = log.view(|view| {
            let segment = view.segment_with(request.offset).filter(|it| it.is_remote())?;
            Some((segment.clone(), view.end_of(segment)?))
        });
        if let Some((segment, end)) = found
            && self.queue.lock().remote.requests.len() < QUEUED_MAX
        {
            self.queue_with_cost(
                PREPARATION_COST,
                Box::new(move |readers, _| {
                    // The read itself reports any error.
                    let _ = readers.prepare(&segment, end, request);
                    true
                }),
            );
        }
    }

    /// The batch with this offset, if a preparation has found it in the first `len` bytes of a remote segment.
    pub(super) fn sought(&self, segment: &Arc<Segment>, offset: Offset, len: u64) -> Option<FoundBatch> {
        let queue = segment.is_remote().then(|| self.queue.lock())?;
        let found =
            queue.remote.sought.iter().rfind(|it| it.0.as_ptr() == Arc::as_ptr(segment) && it.1 == offset);
        found.map(|it| it.2).filter(|it| it.at + it.header.length as u64 <= len)
    }

    pub(super) fn queue_remote(&self, request: Request) {
        self.queue_with_cost(SMALL_COST, request);
    }

    /// After the stop, the request is dropped, which answers it with an error.
    fn queue_with_cost(&self, cost: usize, request: Request) {
        let mut queue = self.queue.lock();
        if !queue.stopped {
            queue.remote.requests.push_back((request, cost));
            self.wake_remote.notify_one();
        }
    }

    /// `end` is the offset after the segment.
    fn prepare(&self, segment: &Arc<Segment>, end: Offset, request: ReadRequest) -> Result<(), SegmentError> {
        let file = self.open_log(segment)?;
        let index = self.index(segment, Part::Index)?;
        let len = segment.len();
        let seek = |offset| {
            if let Some(found) = self.sought(segment, offset, len) {
                return Ok(found.at);
            }
            let found = Seek::waiting(&file, index.as_ref()).seek(offset, len)?;
            let sought = &mut self.queue.lock().remote.sought;
            if sought.len() == SOUGHT_MAX {
                sought.pop_front();
            }
            sought.push_back((Arc::downgrade(segment), offset, found));
            Ok::<_, SegmentError>(found.at)
        };
        let continued = segment.checked().position_of(request.offset);
        let at = continued.map_or_else(|| seek(request.offset), Ok)?;
        let stop = if request.end < end { seek(request.end)? } else { len };
        if let Some(link) = &self.link {
            link.announce(segment, at..stop.min(at + COPY_MAX.min(request.max_bytes as u64)));
        }
        Ok(())
    }
}

impl RemoteThreads {
    fn spawn(self: &Arc<Self>) -> io::Result<JoinHandle<()>> {
        let this = self.clone();
        let others = self.large.clone();
        self.faults.spawn("remote-reader", move || this.run(), move || others.abandon())
    }

    fn run(self: &Arc<Self>) {
        let mut started = Vec::new();
        while let Some((mut request, cost)) = self.next_request() {
            if self.needs_thread() {
                // Without another thread, reads only wait longer.
                started.extend(
                    self.spawn().inspect_err(|_| self.large.queue.lock().remote.threads = THREADS_MAX),
                );
            }
            let is_done = request(if cost < LARGE_COST { &self.small } else { &self.large }, &self.untaken);
            let unfinished = (!is_done).then_some(request);
            let queue = &mut self.large.queue.lock().remote;
            // A panic of another thread resets the queue.
            queue.running = queue.running.saturating_sub(1);
            queue.running_bytes = queue.running_bytes.saturating_sub(cost);
            // This thread may pause before its next request.
            if !queue.requests.is_empty() {
                self.large.wake_remote.notify_one();
            }
            if let Some(request) = unfinished {
                // The cache still has the results of its search.
                queue.requests.push_front((request, LARGE_COST));
            }
        }
        for thread in started {
            let _ = thread.join();
        }
    }

    /// Waits until the first request may run. `None` after the stop.
    fn next_request(&self) -> Option<(Request, usize)> {
        self.untaken.pause_thread();
        let mut queue = self.large.queue.lock();
        let wake = &self.large.wake_remote;
        loop {
            let remote = &mut queue.remote;
            let free_bytes = self.memory_bytes - remote.running_bytes;
            if let Some(next) = remote.requests.pop_front_if(|(_, cost)| *cost <= free_bytes) {
                remote.running += 1;
                remote.running_bytes += next.1;
                if !remote.requests.is_empty() {
                    wake.notify_one();
                }
                return Some(next);
            } else if queue.stopped {
                // A running thread takes the rest of the queue.
                return None;
            }
            wake.wait(&mut queue);
        }
    }

    /// Counts a further thread if all are busy, and the memory allows another read.
    fn needs_thread(&self) -> bool {
        let queue = &mut self.large.queue.lock().remote;
        let is_needed =
            queue.running >= queue.threads && queue.threads < THREADS_MAX.min(self.memory_bytes / SMALL_COST);
        queue.threads += usize::from(is_needed);
        is_needed
    }
}
