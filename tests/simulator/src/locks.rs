//! Makes the locks of `parking_lot` independent of their addresses, which differ between runs.
//!
//! Whenever a timer has expired, `parking_lot` hands a lock directly to a waiting thread. The timers are in a table, where the lock's
//! address chooses one. They start at the time at which the table last grew, and it grows with the number of threads.

use std::{sync::Barrier, thread, time::Duration};

use parking_lot::{Condvar, Mutex};

use crate::calls;

/// With this many threads, the table grows enough for 170.
const THREADS: usize = 86;

/// Grows the table while the clock is set ahead, so that no timer expires during the run.
pub(crate) fn stop_fairness_timers() {
    let all_are_counted = Barrier::new(THREADS);
    let count_thread = || {
        // A thread counts from its first wait to its end.
        Condvar::new().wait_for(&mut Mutex::new(()).lock(), Duration::ZERO);
        all_are_counted.wait();
    };
    calls::with_clock_ahead(|| {
        thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(count_thread);
            }
        });
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_a_lock_does_not_change_a_run() {
        crate::check_seed_repeats(3, |_| {
            let locks = [const { Mutex::new(()) }; 1009];
            let lock = &locks[std::process::id() as usize % locks.len()];
            let contend = || {
                for _ in 0..50 {
                    let _held = lock.lock();
                    thread::park_timeout(Duration::from_micros(500));
                }
            };
            thread::scope(|scope| {
                for _ in 0..8 {
                    scope.spawn(contend);
                }
            });
        });
    }
}
