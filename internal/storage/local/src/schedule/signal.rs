//! The waits of a background thread, which other threads can end.

use std::time::Duration;

use ottla_storage_files::faults::Stopping;
use parking_lot::{Condvar, Mutex};

#[derive(Debug, Default)]
pub(crate) struct Signal {
    flags: Mutex<Flags>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Flags {
    has_work: bool,
    is_stopped: bool,
}

impl Signal {
    pub(crate) fn wake(&self) {
        self.flags.lock().has_work = true;
        self.changed.notify_all();
    }

    pub(crate) fn stop(&self) {
        self.flags.lock().is_stopped = true;
        self.changed.notify_all();
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.flags.lock().is_stopped
    }

    pub(crate) fn sleep(&self, time: Duration) -> Result<(), Stopping> {
        let mut flags = self.flags.lock();
        self.changed.wait_while_for(&mut flags, |flags| !flags.is_stopped, time);
        if flags.is_stopped { Err(Stopping) } else { Ok(()) }
    }

    /// Returns `false` after the stop.
    pub(crate) fn wait_for_work(&self, at_most: Duration) -> bool {
        let mut flags = self.flags.lock();
        self.changed.wait_while_for(&mut flags, |flags| !flags.is_stopped && !flags.has_work, at_most);
        flags.has_work = false;
        !flags.is_stopped
    }
}
