//! Wakes the WAL thread when other threads have work for it.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, Thread},
    time::Duration,
};

/// Wakes the WAL thread if it sleeps. Costs almost nothing if it does not.
#[derive(Debug, Default)]
pub(crate) struct Wakeup {
    asleep: AtomicBool,
    thread: OnceLock<Thread>,
}

impl Wakeup {
    /// Signals that there is work.
    pub(crate) fn wake(&self) {
        if self.asleep.swap(false, Ordering::SeqCst)
            && let Some(thread) = self.thread.get()
        {
            thread.unpark();
        }
    }

    /// Sleeps until [`wake`](Self::wake) is called, unless `has_work` returns `true`. Only one thread may
    /// call this.
    pub(crate) fn sleep_unless(&self, has_work: impl Fn() -> bool) {
        self.park_unless(has_work, thread::park);
    }

    /// Like [`sleep_unless`](Self::sleep_unless), for at most this much real time.
    pub(crate) fn pause_unless(&self, time: Duration, has_work: impl Fn() -> bool) {
        self.park_unless(has_work, || thread::park_timeout(time));
    }

    fn park_unless(&self, has_work: impl Fn() -> bool, park: impl FnOnce()) {
        self.thread.get_or_init(thread::current);
        self.asleep.store(true, Ordering::SeqCst);
        if !has_work() {
            park();
        }
        self.asleep.store(false, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_bell_that_rings_before_the_sleep_is_heard() {
        let wakeup = Arc::new(Wakeup::default());
        let work = Arc::new(AtomicBool::new(false));
        let ringer = {
            let wakeup = wakeup.clone();
            let work = work.clone();
            thread::spawn(move || {
                work.store(true, Ordering::SeqCst);
                wakeup.wake();
            })
        };
        while !work.load(Ordering::SeqCst) {
            wakeup.sleep_unless(|| work.load(Ordering::SeqCst));
        }
        ringer.join().unwrap();
    }
}
