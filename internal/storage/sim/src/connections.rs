//! The connections of an incarnation to the database.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_storage_cluster::{
    meta::{Lost, Parcel},
    objects::IncarnationId,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The connections of an incarnation, as both sides see them.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    pub(crate) incarnation: IncarnationId,
    pub(crate) hints: Notify,
    /// The parcels on their way to the broker.
    pub(crate) parcels: Mutex<Vec<Parcel>>,
    pub(crate) arrivals: Notify,
    /// Whether the broker has closed them. Calls on their way may still take effect.
    pub(crate) is_closed: AtomicBool,
    /// Whether the server knows that they are closed.
    pub(crate) is_noticed: AtomicBool,
    /// Whether the server has ended them.
    pub(crate) is_terminated: AtomicBool,
    pub(crate) ending: Notify,
}

impl Connections {
    pub(crate) fn deliver(&self, parcel: Parcel) {
        self.parcels.lock().push(parcel);
        self.arrivals.notify_one();
    }

    pub(crate) fn close(&self, is_noticed: bool) {
        if !self.is_closed.swap(true, Ordering::SeqCst) {
            self.is_noticed.store(is_noticed, Ordering::SeqCst);
        }
        self.ending.notify_waiters();
    }

    pub(crate) fn terminate(&self) {
        self.is_terminated.store(true, Ordering::SeqCst);
        self.ending.notify_waiters();
    }

    /// Whether the server takes them to be open.
    pub(crate) fn is_visible(&self) -> bool {
        !self.is_noticed.load(Ordering::SeqCst)
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.is_closed.load(Ordering::SeqCst) && !self.is_terminated.load(Ordering::SeqCst)
    }
}

pub(crate) fn closed() -> Lost {
    Lost("the connection is closed".into())
}
