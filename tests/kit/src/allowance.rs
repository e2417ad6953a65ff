//! The limits of a rented disk. As in a cgroup, writes are quick until they have used up a slice of time, and then wait for the next.

use std::{collections::HashMap, time::Duration};

use ottla_storage::{Clock, SystemClock};

const SLICES_PER_SECOND: u32 = 10;
/// The most bytes of one operation.
const OPERATION_BYTES: usize = 256 << 10;
/// The time of a write that need not wait.
const LATENCY: Duration = Duration::from_micros(200);

#[derive(Default)]
pub(crate) struct Allowance {
    clock: SystemClock,
    operations_max: usize,
    bytes_max: usize,
    /// The start of the latest slice that has writes, and their sums.
    slice: Duration,
    operations: usize,
    bytes: usize,
    /// The bytes in the page cache that are not written yet, by inode.
    pub(crate) dirty: HashMap<usize, usize>,
}

impl Allowance {
    pub(crate) fn per_second(operations: usize, bytes: usize) -> Self {
        let slices = SLICES_PER_SECOND as usize;
        Self { operations_max: operations / slices, bytes_max: bytes / slices, ..Self::default() }
    }

    /// Queues a write behind all earlier ones, and returns how long it takes.
    pub(crate) fn write(&mut self, len: usize) -> Duration {
        let now = self.clock.monotonic();
        for at in (0..len).step_by(OPERATION_BYTES) {
            let next = self.slice + Duration::from_secs(1) / SLICES_PER_SECOND;
            if now >= next || self.operations >= self.operations_max || self.bytes >= self.bytes_max {
                self.slice = next.max(now);
                self.operations = 0;
                self.bytes = 0;
            }
            self.operations += 1;
            self.bytes += OPERATION_BYTES.min(len - at);
        }
        self.slice.saturating_sub(now) + LATENCY
    }

    /// Writes the dirty bytes of one file, or of all.
    pub(crate) fn write_back(&mut self, inode: Option<usize>) -> Duration {
        let lens = match inode {
            Some(inode) => Vec::from_iter(self.dirty.remove(&inode)),
            None => Vec::from_iter(self.dirty.drain().map(|(_, len)| len)),
        };
        lens.into_iter().map(|len| self.write(len)).max().unwrap_or_default()
    }
}
