//! The remover's work queue, and the space that it will free.

use std::{
    collections::{HashMap, VecDeque},
    io,
    sync::Arc,
};

use ottla_records::LogId;
use ottla_storage::{BLOCK, DiskFile};
use parking_lot::{Condvar, Mutex};

use crate::{log::LocalLog, segment::Segment, wal::FileName};

/// Limits the wait for space, because a reader may keep a removed file open for long.
pub(crate) const SPACE_PAUSES: usize = 500;

/// The remover's work queue, and its results.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    pub(crate) state: Mutex<RemovalsState>,
    pub(crate) wake: Condvar,
}

#[derive(Debug, Default)]
pub(crate) struct RemovalsState {
    pub(crate) logs: VecDeque<Arc<LocalLog>>,
    /// Each with its [`disk_bytes`].
    pub(crate) segments: VecDeque<(Arc<Segment>, u64)>,
    /// Sealed files and directories that no checkpoint lists, with their lengths.
    pub(crate) sealed: VecDeque<(FileName, u64)>,
    /// Whether they wait for a [`SealedPin`].
    pub(crate) is_sealed_pinned: bool,
    sealed_pins: usize,
    /// Files that have lost their names, with their lengths.
    pub(crate) files: Vec<(Arc<dyn DiskFile>, u64)>,
    /// For each log, the length of the segment that a cleaner is writing. It will replace at least as many bytes, or be discarded.
    copy_bytes: HashMap<LogId, u64>,
    /// The length of the queued segments and files in bytes.
    pub(crate) queued_bytes: u64,
    /// Bytes of removed files that still occupy disk space.
    pub(crate) unfreed_bytes: u64,
    pub(crate) gone: Vec<LogId>,
    /// Whether the disk is full. Then all space is freed at once, whatever this costs.
    pub(crate) hurry: bool,
    pub(crate) stop: bool,
}

/// Delays the removal of sealed files until it is dropped, or until the remover must hurry.
pub(crate) struct SealedPin(Arc<Removals>);

impl Drop for SealedPin {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.sealed_pins -= 1;
        state.is_sealed_pinned &= state.sealed_pins > 0;
        self.0.wake.notify_one();
    }
}

impl Removals {
    pub(crate) fn pin_sealed(self: &Arc<Self>) -> SealedPin {
        let mut state = self.state.lock();
        state.sealed_pins += 1;
        state.is_sealed_pinned = !state.hurry;
        SealedPin(self.clone())
    }

    /// Queues a deleted log whose files must be removed. Nothing may be appended to it any more.
    pub(crate) fn remove_log(&self, log: Arc<LocalLog>) {
        self.state.lock().logs.push_back(log);
        self.wake.notify_one();
    }

    /// Queues segments whose files must be removed. No reader may be able to find them any more.
    pub(crate) fn remove_segments(&self, segments: Vec<Arc<Segment>>) {
        let mut state = self.state.lock();
        for segment in segments {
            let bytes = disk_bytes(&segment);
            state.queued_bytes += bytes;
            state.segments.push_back((segment, bytes));
        }
        self.wake.notify_one();
    }

    /// Queues released sealed files and their directories.
    pub(crate) fn remove_sealed(&self, files: Vec<(FileName, u64)>) {
        let mut state = self.state.lock();
        for (name, len) in files {
            state.queued_bytes += len;
            state.sealed.push_back((name, len));
            self.wake.notify_one();
        }
    }

    /// Queues files that have lost their names, so that their space is freed.
    pub(crate) fn free(&self, files: impl Iterator<Item = Arc<dyn DiskFile>>) {
        let files = Vec::from_iter(files.map(|file| (file.clone(), file.len().unwrap_or(0))));
        let mut state = self.state.lock();
        state.queued_bytes += files.iter().map(|(_, len)| len).sum::<u64>();
        state.files.extend(files);
        self.wake.notify_one();
    }

    /// Sets the length of the segment that a cleaner is writing for a log.
    pub(crate) fn set_copy_bytes(&self, log: LogId, bytes: u64) {
        let copies = &mut self.state.lock().copy_bytes;
        match bytes {
            0 => copies.remove(&log),
            _ => copies.insert(log, bytes),
        };
    }

    /// How many of the used bytes of the disk will soon be free: removed segments, and the cleaner's copy.
    pub(crate) fn temporary_bytes(&self) -> u64 {
        let state = self.state.lock();
        state.queued_bytes + state.unfreed_bytes + state.copy_bytes.values().sum::<u64>()
    }

    /// How many of these bytes belong to files that still have their names in `wal/`.
    pub(crate) fn sealed_bytes(&self) -> u64 {
        self.state.lock().sealed.iter().map(|(_, len)| len).sum()
    }

    /// Whether the disk has enough free bytes. If only removed files are in the way, hurries the remover, and waits for at
    /// most [`SPACE_PAUSES`] calls of `pause`. `space` returns the free bytes and the size; `wanted` gets the size.
    pub(crate) fn make_space<E: From<io::Error>>(
        &self,
        wanted: impl Fn(u64) -> u64,
        mut pause: impl FnMut() -> Result<(), E>,
        space: impl Fn() -> io::Result<(u64, u64)>,
    ) -> Result<bool, E> {
        // In this order, bytes that are freed meanwhile are not missed.
        let unfreed = self.unfreed_bytes();
        let (mut free, size) = space()?;
        let wanted = wanted(size);
        let pauses = if free.saturating_add(unfreed) >= wanted { SPACE_PAUSES } else { 0 };
        for _ in 0..pauses {
            if free >= wanted {
                break;
            }
            self.hurry();
            pause()?;
            free = space()?.0;
        }
        Ok(free >= wanted)
    }

    /// How many bytes of removed segments still occupy disk space.
    fn unfreed_bytes(&self) -> u64 {
        let state = self.state.lock();
        state.queued_bytes + state.unfreed_bytes
    }

    /// Returns the deleted logs whose removal became durable since the last call.
    pub(crate) fn take_gone(&self) -> Vec<LogId> {
        std::mem::take(&mut self.state.lock().gone)
    }

    /// Makes the remover free all space at once.
    pub(crate) fn hurry(&self) {
        let mut state = self.state.lock();
        state.hurry = true;
        state.is_sealed_pinned = false;
        self.wake.notify_one();
    }

    pub(crate) fn is_urgent(&self) -> bool {
        let state = self.state.lock();
        state.hurry || state.stop
    }

    /// Stops the remover. The next start removes what is left.
    pub(crate) fn stop(&self) {
        self.state.lock().stop = true;
        self.wake.notify_one();
    }
}

/// About how much space the files of a segment take.
pub(crate) fn disk_bytes(segment: &Segment) -> u64 {
    if segment.is_remote() {
        return 0;
    }
    [segment.stored_len(), segment.index_len(), segment.time_index_len()]
        .iter()
        .map(|len| len.next_multiple_of(BLOCK as u64))
        .sum()
}
