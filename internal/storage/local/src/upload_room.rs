//! Slows producers down to the speed of the bucket, with `durability = "bucket"`.
//!
//! A producer that waits for no answer could otherwise build a backlog, behind which all others would time out.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct UploadRoom {
    /// The length of the batches that no upload has taken yet.
    waiting_bytes: AtomicU64,
    bytes_max: AtomicU64,
    emptied: Notify,
}

impl UploadRoom {
    pub(crate) fn set_limit(&self, bytes: u64) {
        self.bytes_max.store(bytes, SeqCst);
    }

    pub(crate) fn add(&self, bytes: u64) {
        self.waiting_bytes.fetch_add(bytes, SeqCst);
    }

    /// An upload has taken all batches.
    pub(crate) fn empty(&self) {
        self.waiting_bytes.store(0, SeqCst);
        self.emptied.notify_waiters();
    }

    pub(crate) fn waiting_bytes(&self) -> u64 {
        self.waiting_bytes.load(SeqCst)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.waiting_bytes() > self.bytes_max.load(SeqCst)
    }

    /// Waits for the next upload, unless there is room.
    pub(crate) async fn wait(&self) {
        let emptied = self.emptied.notified();
        if self.is_full() {
            emptied.await;
        }
    }
}
