//! Limits the requests that readers wait for, so that a slow link can answer each of them in time.
//!
//! The limit follows the last answer: it is the number of such requests that would together take [`QUICK_ANSWER`].

use std::{sync::Arc, time::Duration};

use ottla_storage::read_ahead::QUICK_ANSWER;
use ottla_storage_files::disk::RemoteError;
use parking_lot::{Condvar, Mutex};

/// This many requests may run on any link.
const RUNNING_MIN: usize = 4;

#[derive(Default)]
pub(super) struct Turns {
    counts: Mutex<Counts>,
    changed: Condvar,
}

#[derive(Default)]
struct Counts {
    running: usize,
    running_max: usize,
    slow_failures: u64,
    last_failure: Option<RemoteError>,
}

/// The right to run one request.
pub(super) struct Turn(Arc<Turns>);

impl Turns {
    /// Fails if a running request runs out of time meanwhile. Otherwise each waiting one would add its own time limit.
    pub(super) fn wait(self: &Arc<Self>) -> Result<Turn, RemoteError> {
        let mut counts = self.counts.lock();
        let failures = counts.slow_failures;
        while counts.running >= counts.running_max.max(RUNNING_MIN) {
            self.changed.wait(&mut counts);
            if let Some(error) = counts.last_failure.as_ref().filter(|_| counts.slow_failures != failures) {
                return Err(error.clone());
            }
        }
        counts.running += 1;
        Ok(Turn(self.clone()))
    }
}

impl Turn {
    pub(super) fn finish(self, time: Duration, error: Option<&RemoteError>) {
        let mut counts = self.0.counts.lock();
        match error {
            None => {
                counts.running_max = (counts.running as f64 * QUICK_ANSWER.div_duration_f64(time)) as usize
            }
            Some(error @ RemoteError::Unavailable(_)) if time >= QUICK_ANSWER => {
                counts.running_max = 0;
                counts.last_failure = Some(error.clone());
                counts.slow_failures += 1;
            }
            Some(_) => {}
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.counts.lock().running -= 1;
        self.0.changed.notify_all();
    }
}
