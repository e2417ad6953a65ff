//! Limits the records that a reader thread has copied, and that their callers have not taken yet.
//!
//! Only the caller counts records against the memory budget. Without this limit, a thread would copy records for every
//! waiting consumer while the network threads are busy.

use std::{
    collections::VecDeque,
    convert::Infallible,
    sync::mpsc::{self, Receiver, Sender, TryRecvError},
    time::{Duration, Instant},
};

/// A thread pauses while its untaken results have more bytes than this.
const BYTES_MAX: usize = 2 << 20;
/// An older result no longer counts, so that a caller who does not poll its read cannot stop the others.
const AGE_MAX: Duration = Duration::from_secs(1);
/// What a result counts at least. This limits the length of the list.
const RESULT_BYTES_MIN: usize = 16 << 10;

/// The caller drops this when it takes its result.
pub(super) type Receipt = Sender<Infallible>;

/// The results of one thread, the oldest first.
#[derive(Default)]
pub(super) struct Untaken {
    results: VecDeque<Entry>,
    bytes: usize,
}

struct Entry {
    bytes: usize,
    expires_at: Instant,
    taken: Receiver<Infallible>,
}

#[expect(
    clippy::disallowed_methods,
    reason = "a result must expire even while the clock of a test stands still"
)]
impl Untaken {
    pub(super) fn add(&mut self, bytes: usize) -> Receipt {
        let ((receipt, taken), bytes) = (mpsc::channel(), bytes.max(RESULT_BYTES_MIN));
        self.results.push_back(Entry { bytes, expires_at: Instant::now() + AGE_MAX, taken });
        self.bytes += bytes;
        receipt
    }

    /// Blocks until the thread may read again.
    pub(super) fn wait_for_room(&mut self) {
        while self.bytes > BYTES_MAX {
            self.results.retain(|it| it.taken.try_recv() == Err(TryRecvError::Empty));
            self.bytes = self.results.iter().map(|it| it.bytes).sum();
            if self.bytes > BYTES_MAX
                && let Some(oldest) = self.results.pop_front()
            {
                let _ =
                    oldest.taken.recv_timeout(oldest.expires_at.saturating_duration_since(Instant::now()));
            }
        }
    }
}
