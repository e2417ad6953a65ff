//! Counts the batches that appenders have announced to the WAL thread.

/// This many bytes are worth a commit of their own.
const URGENT_BYTES: usize = 128 << 10;

/// New batches. A *group* is what one thread has appended in one go, such as all batches of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Arrivals {
    pub(super) groups: usize,
    pub(super) batches: usize,
    bytes: usize,
}

impl Arrivals {
    /// Stands for batches whose groups are unknown. They never wait for others.
    pub(super) const UNGROUPED: Self = Self { groups: 0, batches: 0, bytes: URGENT_BYTES };

    /// Adds a batch to the only group.
    pub(super) fn add_batch(&mut self, bytes: usize) {
        *self = Self { groups: 1, batches: self.batches + 1, bytes: self.bytes + bytes };
    }

    pub(super) fn add(&mut self, more: Self) {
        self.groups += more.groups;
        self.batches += more.batches;
        self.bytes = self.bytes.saturating_add(more.bytes);
    }

    /// Whether they must not wait for further batches.
    pub(super) fn are_urgent(&self) -> bool {
        self.bytes >= URGENT_BYTES
    }

    /// Whether they end a pause that waits for this many batches.
    pub(super) fn end_pause(&self, awaited: usize) -> bool {
        self.batches >= awaited || self.are_urgent()
    }
}
