//! Messages from the background work of a member to its reader, and the reader's sign of life.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{
    consumer::{partition::Key, progress::Progress},
    error::Error,
};

/// A message to the reader.
pub(super) enum Notice {
    /// Start reading these partitions.
    Assign(Vec<(Key, Arc<Progress>)>),
    /// Stop reading these partitions, and then drop the sender.
    Revoke(Vec<Key>, oneshot::Sender<()>),
    /// All partitions are lost.
    Lost,
    /// The member keeps trying.
    Retrying(Error),
    /// The member has ended.
    Ended(Error),
}

/// The messages that wait. For each record, the reader only touches the two flags.
#[derive(Default)]
pub(super) struct Mailbox {
    notices: Mutex<VecDeque<Notice>>,
    has_notices: AtomicBool,
    has_received: AtomicBool,
    reader: Mutex<Option<Waker>>,
}

impl Mailbox {
    pub(super) fn send(&self, notice: Notice) {
        let mut notices = self.notices.lock();
        // Outdated messages are dropped, so a reader that is away finds only a few.
        match notice {
            Notice::Lost => notices.retain(|it| matches!(it, Notice::Retrying(_) | Notice::Ended(_))),
            Notice::Retrying(_) => notices.retain(|it| !matches!(it, Notice::Retrying(_))),
            _ => {}
        }
        notices.push_back(notice);
        self.has_notices.store(true, Ordering::Release);
        drop(notices);
        self.wake();
    }

    #[inline]
    pub(super) fn has_notices(&self) -> bool {
        self.has_notices.load(Ordering::Acquire)
    }

    pub(super) fn take(&self) -> Option<Notice> {
        if !self.has_notices() {
            return None;
        }
        let mut notices = self.notices.lock();
        self.has_notices.store(notices.len() > 1, Ordering::Release);
        notices.pop_front()
    }

    /// Wakes the reader when there is a message.
    pub(super) fn wait(&self, reader: &Waker) {
        *self.reader.lock() = Some(reader.clone());
        if self.has_notices() {
            self.wake();
        }
    }

    /// Notes that the program asks for records.
    #[inline]
    pub(super) fn note_receiving(&self) {
        self.has_received.store(true, Ordering::Relaxed);
    }

    /// Whether the program has asked for records since the last call. This wakes a waiting reader, which then asks again.
    /// A future that was dropped does not.
    pub(super) fn has_received(&self) -> bool {
        let has_received = self.has_received.swap(false, Ordering::Relaxed);
        self.wake();
        has_received
    }

    fn wake(&self) {
        let reader = self.reader.lock().take();
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}
