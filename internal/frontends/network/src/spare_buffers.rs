//! Keeps large buffers for the next frames. The allocator returns them to the system, and a new one costs a page fault for
//! each 4 KiB.

use std::{mem, sync::Arc, time::Duration};

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::{runtime::Handle, time::sleep};

/// The allocator reuses smaller buffers by itself.
const CAPACITY_MIN: usize = 2_000_000;
/// The buffers are freed if none has returned for this long.
const IDLE: Duration = Duration::from_secs(10);

/// Empty buffers that nobody uses.
#[derive(Clone, Debug, Default)]
pub(crate) struct SpareBuffers(Arc<Mutex<Spares>>);

#[derive(Debug, Default)]
struct Spares {
    /// The oldest first.
    buffers: Vec<BytesMut>,
    was_used: bool,
    has_timer: bool,
}

impl SpareBuffers {
    /// Whether a buffer of this size is worth keeping.
    pub(crate) fn keeps(capacity: usize) -> bool {
        capacity >= CAPACITY_MIN
    }

    /// The size of a buffer for `len` bytes. Frames of a similar size get the same, which is at most an eighth more.
    pub(crate) fn capacity_for(len: usize) -> usize {
        if Self::keeps(len) { len.next_multiple_of(len.next_power_of_two() / 16) } else { len }
    }

    /// The size of all buffers, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.lock().bytes()
    }

    /// Takes a buffer of this size, if there is one. Frees others until they fit into `space`.
    pub(crate) fn take(&self, capacity: usize, space: usize) -> Option<BytesMut> {
        let mut spares = self.0.lock();
        let mut excess = Vec::new();
        let at = spares.buffers.iter().rposition(|buffer| buffer.capacity() == capacity);
        let taken = at.map(|at| spares.buffers.remove(at));
        while spares.bytes() > space {
            excess.push(spares.buffers.remove(0));
        }
        // Freeing takes long, so it happens without the lock.
        drop(spares);
        taken
    }

    /// Keeps a buffer.
    pub(crate) fn put(&self, buffer: BytesMut) {
        let Ok(runtime) = Handle::try_current() else { return };
        let mut spares = self.0.lock();
        spares.buffers.push(buffer);
        spares.was_used = true;
        if !mem::replace(&mut spares.has_timer, true) {
            runtime.spawn(self.clone().free_when_idle());
        }
    }

    async fn free_when_idle(self) {
        while mem::take(&mut self.0.lock().was_used) {
            sleep(IDLE).await;
        }
        let idle = mem::take(&mut *self.0.lock());
        drop(idle);
    }
}

impl Spares {
    fn bytes(&self) -> usize {
        self.buffers.iter().map(BytesMut::capacity).sum()
    }
}
