//! The reader threads that may wait for the bucket. They repeat the reads for which another reader thread has met a remote file.

use std::{io, sync::Arc, thread::JoinHandle};

use ottla_budget::{UNTAKEN_BYTES_PER_READER, Untaken};
use ottla_records::Offset;
use ottla_storage::IoPermission;
use ottla_storage_files::{faults::Faults, segment::Part};

use super::{
    readers::{Readers, Request},
    seek::Seek,
};
use crate::log::LocalLog;

/// No read is prepared while this many wait.
const QUEUED_MAX: usize = 8;

impl Readers {
    pub(crate) fn spawn_remote(self: &Arc<Self>, faults: &Faults) -> io::Result<JoinHandle<()>> {
        let mut files = self.files.permit(Some(IoPermission::ReadBucket));
        // Reads from the bucket need no pacing. This scheduler never sees a commit.
        files.scheduler = Arc::default();
        let readers = Self { files: Arc::new(files), ..Self::clone(self) };
        let others = self.clone();
        faults.spawn("remote-reader", move || readers.run_remote(), move || others.abandon())
    }

    fn run_remote(&self) {
        let untaken = Untaken::new(UNTAKEN_BYTES_PER_READER / 4);
        loop {
            untaken.pause_thread();
            let mut queue = self.queue.lock();
            self.wake_remote
                .wait_while(&mut queue, |queue| queue.remote_requests.is_empty() && !queue.stopped);
            let Some(mut request) = queue.remote_requests.pop_front() else { return };
            drop(queue);
            request(self, &untaken);
        }
    }

    /// Searches a remote segment in advance, so that the first reads of many partitions wait for the bucket together.
    pub(crate) fn prepare_remote(&self, log: &LocalLog, offset: Offset) {
        let segment = log.view(|view| view.segment_with(offset).filter(|it| it.is_remote()).cloned());
        if let Some(segment) = segment.filter(|it| it.checked().position_of(offset).is_none())
            && self.queue.lock().remote_requests.len() < QUEUED_MAX
        {
            self.queue_remote(Box::new(move |readers, _| {
                // The read itself reports any error.
                if let (Ok(log), Ok(index)) =
                    (&readers.open_log(&segment), readers.index(&segment, Part::Index))
                {
                    let _ = Seek::waiting(log, index.as_ref()).seek(offset, segment.len());
                }
                true
            }));
        }
    }

    /// After the stop, the request is dropped, which answers it with an error.
    pub(super) fn queue_remote(&self, request: Request) {
        let mut queue = self.queue.lock();
        if !queue.stopped {
            queue.remote_requests.push_back(request);
            self.wake_remote.notify_one();
        }
    }
}
